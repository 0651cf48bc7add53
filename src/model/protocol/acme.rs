//! Constants for HTTP-01 challenges that nodes and orchestrators share (RFC 8555, section 8.3).

/// The path prefix of HTTP-01 challenge requests.
pub const PATH: &str = "/.well-known/acme-challenge/";
/// The prefix of the challenge tokens with which an orchestrator tests whether a name reaches the
/// fleet. The test precedes the order of a certificate, so nodes answer these tokens for every
/// name.
pub const SELF_CHECK: &str = "tradewind-rehearsal-";
