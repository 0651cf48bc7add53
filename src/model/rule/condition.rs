//! Conditions on a request beyond those that most rules have: the client's address, an expression for
//! the host, parts of header and query texts, and what must not hold.
//!
//! Apart from `rule::Alternative`, so that a usual rule has one pointer for all of them.

use crate::network::Network;
use crate::rule::Alternative;

/// Further conditions of an alternative: everything given must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FurtherConditions {
    /// The client's address is in one of these; empty means any.
    pub client_addresses: Vec<Network>,
    /// An expression for the whole host, without its port.
    pub host: Option<String>,
    /// Conditions on headers.
    pub headers: Vec<TextMatch>,
    /// Conditions on query parameters.
    pub query: Vec<TextMatch>,
    /// None of these holds. Invariant: they have no `not` of their own.
    pub not: Vec<Alternative>,
}

/// A condition on the values of a header or of a query parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TextMatch {
    /// Lower case for a header; decoded for a parameter.
    pub name: String,
    /// What one of the values has to be.
    pub text: TextCondition,
    /// Whether upper and lower case are the same, for letters of ASCII.
    pub ignore_case: bool,
}

/// What a text has to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TextCondition {
    /// This text.
    Exact(String),
    /// This text is somewhere in it.
    Contains(String),
    /// This expression matches somewhere in it.
    Regex(String),
    /// There is a value, even an empty one.
    Present,
    /// There is none.
    Absent,
}

impl FurtherConditions {
    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.count() == 0
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        usize::from(!self.client_addresses.is_empty())
            + usize::from(self.host.is_some())
            + self.headers.len()
            + self.query.len()
            + self.not.len()
    }
}
