//! The roles of a rule's targets, such as a database's primary, as its health check shows them.

use std::ops::Range;

use tradewind_balancer::role::InUse;
use tradewind_balancer::role::history::CheckResult;
use tradewind_model::lock::Locked;
use tradewind_model::reports::roles::{RoleState, RuleRole};

use crate::routes::active::{ActiveRoute, Upstream, Upstreams};
use crate::routes::checks::HostCheck;

/// The most holders, and the most other claimants, that are reported for a rule.
const MAX_REPORTED: usize = 16;

impl Upstream {
    /// Whether the target is unused only because of its role, as a read-only replica is in a rule
    /// for the primary.
    pub fn has_other_role(&self) -> bool {
        self.check.as_ref().is_some_and(|check| {
            check.has_other_role() || !check.is_down() && self.lacks_exclusive_role()
        })
    }

    /// Whether the target's health check selects a role, and the target has it. The holder of an
    /// exclusive role may still be down, because it is busy or its promotion is not confirmed yet.
    pub fn holds_role(&self) -> bool {
        let Some(check) = &self.check else { return false };
        match self.elected() {
            None | Some(InUse::Passing) => check.health.options.selects_role && check.has_passed(),
            Some(_) => {
                !self.lacks_exclusive_role() && check.role_result().result == CheckResult::Pass
            }
        }
    }

    /// Why the target is down, if this node knows that.
    pub fn check_failure(&self) -> Option<String> {
        let check = self.check.as_ref()?;
        if self.is_rival() {
            return Some("the target claims the exclusive role, but does not hold it".to_owned());
        }

        let failure = check.failure()?;
        Some(if check.has_other_role() {
            format!("the target has a different role: {failure}")
        } else {
            failure.to_string()
        })
    }

    /// Whether `closeWithTarget` closes the target's connections. They stay open while it is only
    /// busy.
    pub(crate) fn has_left_service(&self) -> bool {
        self.check.as_ref().is_some_and(|check| check.is_down() && !check.is_busy())
    }

    /// Whether the target's health check selects a role, and does not show yet who has it.
    pub(crate) fn awaits_role(&self) -> bool {
        let is_undecided = || match self.elected() {
            Some(InUse::Undecided) => true,
            Some(InUse::Nobody) => self.role.as_ref().is_some_and(|it| it.role.holder().is_none()),
            None | Some(InUse::Holder | InUse::Passing) => false,
        };
        self.check.as_ref().is_some_and(|check| {
            check.health.options.selects_role && (check.is_unchecked() || is_undecided())
        })
    }

    #[inline]
    pub(super) fn lacks_exclusive_role(&self) -> bool {
        self.role.as_ref().is_some_and(|seat| !seat.is_used())
    }

    /// The outcome of the target's election, if it has one.
    fn elected(&self) -> Option<InUse> {
        self.role.as_ref().map(|seat| seat.role.in_use())
    }

    /// Whether the target passes the check of an exclusive role, but is not used. A guessed role has no
    /// rivals, because they may be healthy replicas.
    fn is_rival(&self) -> bool {
        let passes = |it: &HostCheck| !it.is_down() && it.role_result().result == CheckResult::Pass;
        self.role.as_ref().is_some_and(|seat| seat.role.is_stated && !seat.is_used())
            && self.check.as_deref().is_some_and(passes)
    }

    /// The target's URL, followed by the replica's address if the name has several.
    fn replica_text(&self) -> String {
        match self.replica() {
            Some(address) => format!("{} ({address})", self.known.text),
            None => self.known.text.to_string(),
        }
    }
}

impl Upstreams {
    /// The one of `replicas` that a relay uses although its own election has chosen none of them.
    ///
    /// The relay follows the sending node if it knows no holder, because that node may have seen more.
    /// It also does so if the rule lacks `exclusive`, because their guesses may differ.
    pub(crate) fn chosen_by_sender(&self, replicas: Range<usize>) -> Option<usize> {
        let mut passing = replicas.filter_map(|index| {
            let Upstream { role, check, .. } = &self[index];
            let seat =
                role.as_ref().filter(|_| check.as_ref().is_some_and(|it| it.has_passed()))?;
            (seat.role.holder().is_none() || !seat.role.is_stated).then_some((index, seat.member))
        });
        let (index, member) = passing.next()?;
        let is_guessed = self[index].role.as_ref().is_some_and(|seat| !seat.role.is_stated);
        (is_guessed || passing.all(|(_, other)| other == member)).then_some(index)
    }
}

/// Describes who has the role that a rule's health check selects. Returns `None` if the check selects
/// none, or if there is nothing to say because results are missing or all targets are down.
pub fn role_of_rule(route: &ActiveRoute) -> Option<RuleRole> {
    let upstreams = &route.payload.upstreams;
    if !route.rule.health.selects_role()
        || upstreams.iter().any(|it| it.elected() == Some(InUse::Undecided))
    {
        return None;
    }

    let listed = |is_wanted: fn(&Upstream) -> bool| -> Vec<String> {
        let wanted = upstreams.iter().filter(|upstream| is_wanted(upstream));
        wanted.map(Upstream::replica_text).take(MAX_REPORTED).collect()
    };
    let holders = listed(Upstream::holds_role);
    let rivals = listed(Upstream::is_rival);

    // A busy target may still have the role, and is reported as a failing target.
    let is_unclear = |upstream: &Upstream| {
        upstream.check.as_ref().is_some_and(|check| {
            let is_unknown = upstream.elected().is_some_and(|it| it != InUse::Passing)
                && check.role_result().result == CheckResult::Unknown;
            check.is_unchecked() || is_unknown || check.is_busy()
        })
    };
    let is_served =
        || upstreams.iter().any(|it| it.weight > 0 && (!it.is_down() || it.holds_role()));

    let state = match (holders.is_empty(), rivals.len()) {
        (false, 1..) | (true, 2..) => RoleState::Contested,
        _ if !holders.is_empty() && is_served() => RoleState::Held,
        _ if upstreams.iter().any(is_unclear) => return None,
        (_, 1) => RoleState::Contested,
        _ if !is_served() && upstreams.iter().any(Upstream::has_other_role) => RoleState::Vacant,
        _ => return None,
    };

    let seat = upstreams.iter().find_map(|upstream| upstream.role.as_ref());
    let down_holder =
        seat.and_then(|it| it.role.election.locked().down_holder().map(str::to_owned));
    let down_holder = down_holder.unwrap_or_default();
    Some(RuleRole { rule: route.id.clone(), state, holders, rivals, down_holder })
}
