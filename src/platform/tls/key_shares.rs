//! The key shares that a client sends in its ClientHello.
//!
//! By default, rustls sends a share only for the group that the server last chose. If that was
//! X25519MLKEM768 or X25519, this client sends shares for both. The first already contains the
//! second.
//!
//! Otherwise a server that has since gained X25519MLKEM768 would need an extra round trip to
//! request that share, or would stay with X25519. The same applies to another server with the same
//! name.

use rustls::NamedGroup;
use rustls::client::{KeyShareSelection, KeyShareSelector, PostQuantumAndClassical};
use rustls::crypto::SupportedKxGroup;

/// Selects the default key shares, unless the server last chose a group that they do not include.
#[derive(Debug)]
pub(super) struct KeyShares;

impl KeyShareSelector for KeyShares {
    fn select_key_shares(
        &self,
        hint: Option<usize>,
        supported: &[&'static dyn SupportedKxGroup],
    ) -> KeyShareSelection {
        let usual = [NamedGroup::X25519MLKEM768, NamedGroup::X25519];
        let hint = hint.filter(|index| !usual.contains(&supported[*index].name()));
        PostQuantumAndClassical.select_key_shares(hint, supported)
    }
}
