//! The conditions that a request must meet, apart from its host.
//!
//! The less common ones are boxed in `FurtherConditions`, so that they cost a typical rule only one
//! pointer.

use crate::network::Network;
use crate::words;

/// One way for a request to match: all conditions that are set must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Alternative {
    /// Condition on the path; none means any.
    pub path: Option<PathMatch>,
    /// Upper-case methods; empty means any.
    pub methods: Vec<String>,
    /// Lower-case name and exact value of headers that must be present.
    pub headers: Vec<(String, String)>,
    /// Name and exact value of query parameters that must be present. Only the first occurrence of
    /// a name is compared.
    pub query: Vec<(String, String)>,
    /// The scheme that the client must have used. `None` allows both.
    pub scheme: Option<ClientScheme>,
    /// Less common conditions that must also hold. Invariant: `None` rather than empty.
    pub further: Option<Box<FurtherConditions>>,
}

words! {
    /// How a client sent its request.
    pub enum ClientScheme {
        /// Unencrypted HTTP.
        Http = "http",
        /// HTTP over TLS.
        Https = "https",
    }
}

/// A condition on the path.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PathMatch {
    /// Matches exactly this path.
    Exact(String),
    /// Matches a prefix of whole segments. Invariant: starts with `/`, and has no trailing `/`
    /// unless it is `/`.
    Prefix(String),
    /// A regex that must match the whole path. It is compiled when the route table is built.
    Regex(String),
}

/// The less common conditions of an alternative. All conditions that are set must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FurtherConditions {
    /// The networks of `clientAddress`. An empty list allows any address.
    pub client_addresses: Vec<Network>,
    /// The networks of `peerAddress`. An empty list allows any address.
    pub peer_addresses: Vec<Network>,
    /// A regex that must match the whole host, without its port.
    pub host: Option<String>,
    /// Conditions on headers.
    pub headers: Vec<TextMatch>,
    /// Conditions on query parameters.
    pub query: Vec<TextMatch>,
    /// Alternatives that must not match. Invariant: they have no `not` of their own.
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
    /// The header name in lower case, or the decoded parameter name.
    pub name: String,
    /// The condition that at least one value must meet.
    pub text: TextCondition,
    /// Whether the comparison ignores ASCII case.
    pub ignore_case: bool,
}

/// A condition on the value of a header or query parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TextCondition {
    /// The value equals this text.
    Exact(String),
    /// The value contains this text.
    Contains(String),
    /// This regex matches somewhere in the value.
    Regex(String),
    /// The header or parameter is present, even if empty.
    Present,
    /// The header or parameter is absent.
    Absent,
}

impl FurtherConditions {
    /// Whether no condition is set.
    pub fn is_empty(&self) -> bool {
        self.count() == 0
    }

    /// The networks of `clientAddress` or of `peerAddress`.
    pub fn networks(&self, party: Party) -> &[Network] {
        match party {
            Party::Client => &self.client_addresses,
            Party::Peer => &self.peer_addresses,
        }
    }

    /// The networks of `clientAddress` and `peerAddress` together.
    pub fn all_networks(&self) -> impl Iterator<Item = Network> {
        self.client_addresses.iter().chain(&self.peer_addresses).copied()
    }

    /// The number of conditions that are set.
    pub fn count(&self) -> usize {
        usize::from(!self.client_addresses.is_empty())
            + usize::from(!self.peer_addresses.is_empty())
            + usize::from(self.host.is_some())
            + self.headers.len()
            + self.query.len()
            + self.not.len()
    }
}
