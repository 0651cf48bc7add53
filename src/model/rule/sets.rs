//! The sets of a rule's targets, such as a release and its canary, among which weights divide the
//! traffic.

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroU16;

use super::target::Target;

/// The number of a set of targets within its rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct SetNumber(pub NonZeroU16);

/// The property that the targets of one set have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SetName<'a> {
    /// The targets have this group name in the rule.
    Group(&'a str),
    /// The targets have no group name, and all have this weight.
    Weight(u32),
}

impl SetName<'_> {
    /// The set of a target.
    pub fn of_target(target: &Target) -> SetName<'_> {
        target.group.as_deref().map_or(SetName::Weight(target.weight), SetName::Group)
    }
}

impl fmt::Display for SetName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SetName::Group(name) => f.write_str(name),
            SetName::Weight(weight) => write!(f, "weight {weight}"),
        }
    }
}

/// Returns the set number of each target. All are `None` if the targets with a weight form a single
/// set.
pub fn number(targets: &[Target]) -> Vec<Option<SetNumber>> {
    let mut names = targets.iter().filter(|target| target.weight > 0).map(SetName::of_target);
    let first = names.next();
    if names.all(|name| Some(name) == first) {
        return vec![None; targets.len()];
    }

    let mut known = BTreeMap::new();
    let mut number = |target| {
        let next = u16::try_from(known.len() + 1).ok().and_then(NonZeroU16::new);
        *known
            .entry(SetName::of_target(target))
            .or_insert(SetNumber(next.unwrap_or(NonZeroU16::MAX)))
    };
    targets.iter().map(|target| Some(number(target))).collect()
}
