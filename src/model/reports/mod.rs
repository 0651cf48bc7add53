//! What a node measures and counts, in forms that add up over time and over nodes.
//!
//! Begin with [`summary::TrafficSummary`], which a node sends to its orchestrator.

pub mod budget;
pub mod cache_traffic;
pub mod clients;
pub mod connections;
pub mod estimates;
pub mod expiry;
pub mod fault_locations;
pub mod hedges;
pub mod latencies;
pub mod latency;
pub mod outcome;
pub mod outcome_counts;
pub mod refusal;
pub mod relay_problem;
pub mod responses;
pub mod roles;
pub mod rule_counts;
pub mod span;
pub mod summary;
pub mod tenants;
pub mod traffic;
pub mod tunnels;

#[cfg(test)]
mod tests {
    use super::connections::ConnectionFault;
    use super::outcome_counts::TargetError;

    /// These strings read like messages, but a receiver would drop a reworded one.
    #[test]
    fn error_descriptions_on_the_wire_still_parse() {
        for text in [
            "has a name that no longer resolves in DNS",
            "has a name that does not resolve in DNS",
            "has an address that nodes may not connect to",
            "refuses connections",
            "does not accept connections in time",
            "fails the TLS handshake",
            "has a certificate that is expired, untrusted or for another name",
            "closes connections without a response",
            "breaks off its responses",
            "sends responses that are not valid HTTP, or too large a head",
            "has answered no request for much longer than usual",
        ] {
            assert!(TargetError::parse(text).is_some(), "{text}");
        }
        for text in [
            "lack the header of the PROXY protocol",
            "send plain HTTP to the port for HTTPS",
            "fail the TLS handshake because of the certificate",
            "fail the TLS handshake",
        ] {
            assert!(ConnectionFault::parse(text).is_some(), "{text}");
        }
    }
}
