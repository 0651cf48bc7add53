//! The certificates that a rule accepts from its targets, in place of those that the node trusts.

use std::sync::Arc;

use crate::rule::{FilterSettings, Rule, same};

/// The settings of the filter `targetTls`. Rules that differ in them share no connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TargetTrust {
    /// Every certificate, whatever its issuer, names and dates are.
    Any,
    /// Those of the CAs in this PEM text.
    Authorities(Arc<str>),
}

impl TargetTrust {
    /// None if the rule leaves the decision to the node.
    pub fn of(rule: &Rule) -> Option<&TargetTrust> {
        rule.filters.iter().find_map(|filter| filter.settings())
    }

    /// Distinguishes it from other settings in the digests that nodes compare.
    pub fn as_str(&self) -> &str {
        match self {
            TargetTrust::Any => "any",
            TargetTrust::Authorities(pem) => pem,
        }
    }
}

impl FilterSettings for TargetTrust {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}
