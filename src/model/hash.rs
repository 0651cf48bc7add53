//! The hash that identifies clients and targets.
//!
//! Its values decide which target and which rate limit bucket a client gets, so all nodes and all
//! releases must agree on them.

/// Hashes the bytes that identify a client or a target.
pub fn identity(bytes: &[u8]) -> u64 {
    let hash = blake3::hash(bytes);
    let first: [u8; 8] = std::array::from_fn(|at| hash.as_bytes()[at]);
    u64::from_le_bytes(first)
}
