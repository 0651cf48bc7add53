//! Which targets have the role that a rule's health check selects, as one node sees it.

use crate::ids::RuleId;
use crate::words;

words! {
    /// Whether a role has the holders that it should have. The strings are part of the wire format,
    /// and the worst state sorts last.
    pub enum RoleState {
        /// The role has a holder, and no other target claims it if it is exclusive.
        Held = "held",
        /// Targets claim an exclusive role that they do not hold.
        Contested = "contested",
        /// Targets respond to the check, but none that the rule may use has the role.
        Vacant = "vacant",
    }
}

/// The role of one rule. A target is given by its URL, followed by ` (ADDRESS)` if its name has
/// several replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleRole {
    /// The id of the rule.
    pub rule: RuleId,
    /// The state of the role.
    pub state: RoleState,
    /// The targets that have the role.
    pub holders: Vec<String>,
    /// The targets that claim an exclusive role without holding it.
    pub rivals: Vec<String>,
    /// The target or region that holds an exclusive role although it is down. Otherwise empty.
    pub down_holder: String,
}

impl RuleRole {
    /// Splits an entry of `holders` or `rivals` into the URL and the replica's address.
    pub fn split(target: &str) -> (&str, Option<&str>) {
        match target.strip_suffix(')').and_then(|text| text.rsplit_once(" (")) {
            Some((url, address)) => (url, Some(address)),
            None => (target, None),
        }
    }
}
