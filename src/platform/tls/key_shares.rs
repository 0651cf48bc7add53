//! The key shares that a client sends in its ClientHello.
//!
//! By default, rustls sends a share only for the group that the server last chose. Our first
//! choice, X25519MLKEM768, includes a share for X25519, so we send both shares if the server last
//! chose either group.
//!
//! Otherwise an upgraded server, or another server with the same name, would need an extra round
//! trip to request its share, or would stay with X25519.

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
