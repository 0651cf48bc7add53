//! The certificates that a rule accepts from its targets, in place of those that the node trusts.

use std::sync::Arc;

use crate::rule::{FilterSettings, Rule, same};

/// The settings of the filter `targetTls`. Rules with different settings never share a connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TargetTrust {
    /// Accepts every certificate, regardless of issuer, names and dates.
    Any,
    /// Accepts certificates issued by the CAs in this PEM text.
    Authorities(Arc<str>),
}

impl TargetTrust {
    /// Returns a rule's `targetTls` settings, or `None` if the node's own trust applies.
    pub fn of(rule: &Rule) -> Option<&TargetTrust> {
        rule.filters.iter().find_map(|filter| filter.settings())
    }

    /// The settings as text, for use in hashes that nodes compare with each other.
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
