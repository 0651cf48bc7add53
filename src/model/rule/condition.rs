//! Conditions on a request beyond those that most rules have: the client's address, an expression for
//! the host, parts of header and query texts, and what must not hold.
//!
//! Apart from `rule::Alternative`, so that a usual rule has one pointer for all of them.

use crate::network::Network;
use crate::rule::Alternative;

/// Further conditions of an alternative: everything given must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FurtherConditions {
    /// The client's address is in one of these; empty means any. Those of `peerAddress` follow those of
    /// `clientAddress`, and are a condition of their own.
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

/// The address of a request that a condition compares with its networks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Party {
    /// The client, as trusted proxies name it.
    Client,
    /// The other end of the connection, or the address in its PROXY header.
    Peer,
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

    /// The networks of `clientAddress` or of `peerAddress`.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn networks(&self, party: Party) -> impl Iterator<Item = Network> {
        let is_for_peers = party == Party::Peer;
        self.client_addresses
            .iter()
            .copied()
            .filter(move |network| network.is_for_peers == is_for_peers)
    }

    /// Adds networks to `clientAddress` or to `peerAddress`.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn add_networks(&mut self, party: Party, networks: impl IntoIterator<Item = Network>) {
        let is_for_peers = party == Party::Peer;
        self.client_addresses
            .extend(networks.into_iter().map(|network| Network { is_for_peers, ..network }));
    }

    /// The networks of `clientAddress` and `peerAddress` together.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn all_networks(&self) -> &[Network] {
        &self.client_addresses
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        usize::from(self.networks(Party::Client).next().is_some())
            + usize::from(self.networks(Party::Peer).next().is_some())
            + usize::from(self.host.is_some())
            + self.headers.len()
            + self.query.len()
            + self.not.len()
    }
}
