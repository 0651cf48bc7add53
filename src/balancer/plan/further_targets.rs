//! Moves a request that its target has not received to further targets, without using a retry.
//!
//! This applies only if the rule has the default `retry.attempts`. The targets of a locality often
//! fail together, so a single retry would rarely get the request out of a region that is down.

use super::environment::{Environment, PlanTiming};
use super::retries::Retries;
use crate::evidence::MAX_CONNECT_WAIT;

/// The most targets that a request tries. A host name counts once.
pub const MAX_TARGETS: usize = 6;
/// How many targets of one locality are tried or tested before those of other localities.
pub const MAX_TARGETS_PER_LOCALITY: usize = 2;

/// Chooses the next target after those in `tried` have failed, or returns `None` if a limit is
/// reached or no other target is in service.
pub(super) fn choose(
    tried: &[usize],
    retries: &Retries<'_>,
    time: PlanTiming,
    env: &impl Environment,
) -> Option<usize> {
    let names = host_names(tried, env);
    if !may_continue(&names, retries, time) {
        return None;
    }
    choose_away_from(&names, tried, retries, env)
}

/// Chooses an untried target, preferably outside the localities in which several have `failed`.
fn choose_away_from(
    failed: &[usize],
    tried: &[usize],
    retries: &Retries<'_>,
    env: &impl Environment,
) -> Option<usize> {
    let is_in_failing_locality = |target: &usize| has_failing_locality(*target, failed, env);

    let next = env.pick_other_in_service(tried)?;
    if retries.rule.has_fixed_order || !is_in_failing_locality(&next) {
        return Some(next);
    }

    // Prefer another locality, unless that would put a standby into use.
    let mut avoided = tried.to_vec();
    avoided.extend((0..env.target_count()).filter(is_in_failing_locality));
    let elsewhere = env
        .pick_other_in_service(&avoided)
        .filter(|it| env.level(*it).rank() == env.level(next).rank());
    elsewhere.or(Some(next))
}

/// Like `choose`, for a read whose connection to `failed` has broken during its retry. It gets one more
/// attempt only to leave a locality that seems to be going down, because servers keep accepting
/// connections for a moment while they stop. Each replica counts here.
pub(super) fn choose_in_other_locality(
    failed: usize,
    tried: &[usize],
    retries: &Retries<'_>,
    time: PlanTiming,
    env: &impl Environment,
) -> Option<usize> {
    if !has_failing_locality(failed, tried, env)
        || !may_continue(&host_names(tried, env), retries, time)
    {
        return None;
    }
    choose_away_from(tried, tried, retries, env).filter(|next| !env.shares_locality(failed, *next))
}

/// Lists one replica for each host name among the `targets`.
fn host_names(targets: &[usize], env: &impl Environment) -> Vec<usize> {
    let mut names = targets.to_vec();
    names.sort_unstable();
    names.dedup_by_key(|target| env.replicas_of(*target).start);
    names
}

fn has_failing_locality(target: usize, failed: &[usize], env: &impl Environment) -> bool {
    let beside = failed.iter().filter(|other| env.shares_locality(**other, target));
    beside.count() >= MAX_TARGETS_PER_LOCALITY
}

/// Whether a request that has tried these host names may try another, and another connect timeout
/// fits into the time that it may spend on connecting.
fn may_continue(names: &[usize], retries: &Retries<'_>, time: PlanTiming) -> bool {
    let timeout = retries.rule.connect_timeout;
    let limit = MAX_CONNECT_WAIT.max(timeout.saturating_mul(retries.rule.retry.attempts));
    names.len() < MAX_TARGETS
        && !time.left.is_zero()
        && time.waited.saturating_add(timeout) <= limit
}
