//! Validates a document tree and converts it to a typed rule.
//!
//! Every interface reads rules through this module. The descriptor of `rule.proto` defines the
//! fields, and the code here defines their valid values and their meaning. `filters` reads the
//! filters.
//!
//! Invariant: after reading, the tree is in normal form, and reading it again yields the same rule.

pub(super) mod internal;
pub mod target_url;

mod action;
mod balance;
mod health;
mod matching;
mod passthrough;
mod policies;
mod pools;
mod readiness;

use tradewind_model::rule::given::Given;
use tradewind_model::rule::passthrough::{IDLE_TIMEOUT, Passthrough};
use tradewind_model::rule::pool::UsedPools;
use tradewind_model::rule::{Action, Health, Probe, Rule, Scheme, Target};

pub(super) use self::action::ACTIONS;
pub(super) use self::balance::Policy;
pub(super) use self::policies::{GRPC_STATUSES, RETRY_WORDS};
pub(super) use self::readiness::check_drain_id;
use crate::filters::{self, AllowedIn, ReadContext};
use crate::syntax::descriptor::rule_data;
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode};
use crate::syntax::read_state::ReadState;
use crate::syntax::section::Section;
use crate::syntax::text;
use crate::syntax::tree::Tree;

/// The fields that need targets, and that no rule inherits from a site.
const FOR_TARGETS: [&str; 6] =
    ["balance", "health", "buffering", "hostHeader", "waitForTarget", "connections"];

/// Whether rules can name this region in `nodes.regions`.
pub fn can_name_region(region: &str) -> bool {
    text::label(region).is_ok()
}

/// Reads the data of a rule. The result is valid only if no problem was added to `findings`.
pub(crate) fn read_data(
    tree: &mut Tree,
    at: String,
    state: &mut ReadState,
    findings: &mut Findings,
) -> Option<Rule> {
    let mut data = Section::open(tree, at, rule_data(), findings)?;
    state.begin_rule();
    let known_problems = findings.count();

    // Read the match, and the filters that depend on it.
    let matching = matching::read(&mut data, state, findings);
    let mut reading = ReadContext { matching: &matching.for_filters, state };
    let filters = filters::read(&mut data, &mut reading, findings);

    // Read the action, and refuse settings that do not suit it.
    let mut entries = Vec::new();
    let action = action::read(&mut data, &matching.for_filters, &mut entries, findings);
    if let Some(action) = &action {
        refuse_without_targets(&data, action, findings);
    }
    if let Some(Action::Ready(_)) = &action {
        readiness::check_ready(&data, &matching.alternatives, findings);
    }

    // Read the policies.
    let (balance, balance_options, has_bounded_load) = balance::read(&mut data, findings);
    let timeouts = policies::timeouts(&mut data, findings);
    let (given_retry, retry) = policies::retry(&mut data, findings);
    let mut given = Given { timeouts, retry: given_retry };
    let health = health::read(&mut data, state, findings);
    let forwarding = policies::forwarding(&mut data, findings);
    let limits = policies::limits(&mut data, findings);
    let buffering = policies::buffering(&mut data, findings);
    let nodes = policies::nodes(&mut data, findings);
    let home = pools::home(&mut data, findings);
    let is_muted = data.flag("notify", findings) == Some(false);

    // Check the policies against the targets.
    if let Some(Action::Forward(targets)) = &action {
        refuse_grpc_over_http1(&data, &health, targets, findings);
        health::require_regions(&data, &health, targets, findings);
        // Skip the regions after an earlier problem, because they or the targets may be incomplete.
        if let Some(options) = &balance_options
            && findings.count() == known_problems
        {
            balance::check_regions(&data, &options.regions, targets, findings);
        }
    }

    // Passthrough connections have their own default for the idle timeout.
    let passes = filters.iter().any(|filter| filter.settings::<Passthrough>().is_some());
    given.timeouts.idle = given.timeouts.idle.or(passes.then_some(IDLE_TIMEOUT));

    let mut rule = Rule {
        hosts: matching.hosts,
        alternatives: matching.alternatives,
        ports: matching.ports,
        filters,
        action: action?,
        balance,
        balance_options,
        has_bounded_load,
        forwarding,
        timeouts: given.timeouts.complete(),
        retry,
        health,
        limits,
        buffering,
        nodes,
        is_muted,
        home,
        pools: (!entries.is_empty())
            .then(|| Box::new(UsedPools { entries, ..UsedPools::default() })),
        given: (given != Given::default()).then(|| Box::new(given)),
        internal: None,
    };
    internal::read(&mut data, &mut rule, findings);
    internal::check_delegation(&data, &mut rule, findings);

    if findings.count() == known_problems {
        passthrough::check(&data, &rule, findings);
        policies::check_queue(&data, &rule, findings);
    }
    Some(rule)
}

/// Refuses settings that need targets, such as balancing, timeouts, retries, limits and rewrites,
/// in a rule without targets.
fn refuse_without_targets(data: &Section<'_>, action: &Action, findings: &mut Findings) {
    let answer = match action {
        // `pools::pool` has refused all other fields of a pool.
        Action::Forward(_) | Action::Pool(_) => return,
        Action::Site => return refuse_in_site(data, findings),
        Action::Drain(_) => return readiness::check_drain(data, findings),
        Action::Ready(_) => "ready",
        Action::Redirect(_) => "redirect",
        Action::Respond(_) => "respond",
        Action::Maintenance(_) => "maintenance",
    };

    let detail =
        format!("has no effect in a rule with {answer}; it only applies to rules with targets");
    for key in FOR_TARGETS.into_iter().chain(["timeouts", "retry", "limits"]) {
        if data.has(key) {
            findings.note(&data.pointer_to(key), ProblemCode::Conflict, detail.as_str());
        }
    }

    // `check_ready` reports the filters of a `ready` rule.
    if matches!(action, Action::Ready(_)) {
        return;
    }
    for at in filters::pointers(data, |kind| kind.allowed_in == AllowedIn::RulesWithTargets) {
        findings.note(&at, ProblemCode::Conflict, detail.as_str());
    }
}

/// Refuses the settings that a site cannot pass on to its rules, and `match.any`.
fn refuse_in_site(data: &Section<'_>, findings: &mut Findings) {
    for key in FOR_TARGETS.into_iter().chain(["notify"]) {
        if data.has(key) {
            let error = InvalidValue::new("has no effect in a site").code(ProblemCode::Conflict);
            findings.add(
                &data.pointer_to(key),
                error.hint("move this setting to the rules that define the targets"),
            );
        }
    }

    let matching = data.tree("match");
    if matches!(matching, Some(Tree::Map(entries)) if entries.iter().any(|(key, _)| key == "any")) {
        let error = InvalidValue::new("a site can only match by host").code(ProblemCode::Conflict);
        let hint = "move these conditions to `when` in the site's filters";
        findings.add(&format!("{}/any", data.pointer_to("match")), error.hint(hint));
    }
}

/// Refuses a gRPC health check of an `http://` target, because gRPC needs HTTP/2.
fn refuse_grpc_over_http1(
    data: &Section<'_>,
    health: &Health,
    targets: &[Target],
    findings: &mut Findings,
) {
    // A check with its own port is allowed, because that port may speak HTTP/2.
    let checks_with_grpc =
        health.active.as_ref().is_some_and(|active| matches!(active.probe, Probe::Grpc(_)))
            && data.tree("health").and_then(|health| health.at("/active/port")).is_none();
    if !checks_with_grpc {
        return;
    }

    let has_standby_check = data.tree("health").is_some_and(|it| it.at("/standby").is_some());
    let mut checked = targets.iter().filter(|target| target.priority == 0 || !has_standby_check);
    let plain = checked.find(|target| matches!(target.address.scheme, Scheme::Http | Scheme::Tcp));
    if let Some(target) = plain {
        let error = InvalidValue::new(format!("{} does not use HTTP/2", target.address));
        let error = error.code(ProblemCode::Conflict).hint("use h2c:// or https://");
        findings.add(&format!("{}/active/grpc", data.pointer_to("health")), error);
    }
}
