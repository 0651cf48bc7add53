//! The names in HTTP-01 challenges on which nodes and orchestrators agree (RFC 8555, section 8.3).

/// Where challenges are.
pub const PATH: &str = "/.well-known/acme-challenge/";
/// What tokens of orchestrators begin with. They find out whether a name leads to the fleet before they
/// order a certificate for it, so nodes answer them for every name.
pub const REHEARSAL: &str = "tradewind-rehearsal-";
