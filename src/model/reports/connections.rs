//! The outcomes of client connections at one node, up to their first request.

use crate::ids::RuleId;
use crate::words;

/// Counts of client connections since the last summary. Connections that the client closes without
/// sending anything are not counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Connections {
    /// Connections that became ready for requests.
    pub usable: u64,
    /// Connections that the node refused for lack of capacity or file descriptors.
    pub refused: u64,
    /// Accepted connections whose PROXY header or TLS handshake failed.
    pub failed: u64,
    /// Why the last failed connection failed.
    pub fault: Option<ConnectionFault>,
    /// The hosts with recently failed handshakes, followed by the hosts without a certificate.
    pub hosts: Vec<TlsHost>,
    /// Whether the node redirects plain HTTP to HTTPS.
    pub redirects: bool,
}

/// The TLS handshakes for one host of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsHost {
    /// The host name, which is never a wildcard.
    pub name: String,
    /// One of the rules for this host.
    pub rule: RuleId,
    /// Whether the node has a certificate for this host.
    pub has_certificate: bool,
    /// The number of handshakes for this host.
    pub handshakes: u64,
    /// The number of handshakes that failed because of the certificate.
    pub failed: u64,
}

words! {
    /// Why an accepted connection carries no request. The strings are part of the wire format.
    pub enum ConnectionFault {
        /// The load balancer sent no PROXY protocol header.
        NoProxyHeader = "lack the header of the PROXY protocol",
        /// The client sent plain HTTP to the HTTPS port.
        PlainHttp = "send plain HTTP to the port for HTTPS",
        /// The node has no certificate for the host, or the client rejected the certificate.
        Certificate = "fail the TLS handshake because of the certificate",
        /// The TLS handshake failed for a reason other than the certificate.
        Handshake = "fail the TLS handshake",
    }
}
