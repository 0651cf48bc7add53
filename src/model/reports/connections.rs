//! What became of the connections of clients at one node, before they could send a request.

use crate::ids::RuleId;
use crate::words;

/// The connections since the last summary. Those that a client closes without a word are in no count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connections {
    /// Those that could carry requests.
    pub usable: u64,
    /// Those for which the node had no room, or no file descriptor.
    pub refused: u64,
    /// Those that failed afterwards.
    pub failed: u64,
    /// Why the last one did.
    pub fault: Option<ConnectionFault>,
    /// The hosts of rules whose handshakes have failed lately, and then those without a certificate.
    pub hosts: Vec<TlsHost>,
    /// Whether the node redirects plain HTTP to HTTPS.
    pub redirects: bool,
}

/// One host of a rule at the node's port for HTTPS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsHost {
    /// The name, without a wildcard.
    pub name: String,
    /// A rule for it.
    pub rule: RuleId,
    /// Whether a certificate of the node covers it.
    pub has_certificate: bool,
    /// The handshakes for it.
    pub handshakes: u64,
    /// Those that failed because of the certificate.
    pub failed: u64,
}

words! {
    /// Why an accepted connection carries no request.
    pub enum ConnectionFault {
        /// The load balancer sends none.
        NoProxyHeader = "lack the header of the PROXY protocol",
        /// The client expects another port.
        PlainHttp = "send plain HTTP to the port for HTTPS",
        /// The node has none, or the client does not accept it.
        Certificate = "fail the TLS handshake because of the certificate",
        /// For any other reason.
        Handshake = "fail the TLS handshake",
    }
}
