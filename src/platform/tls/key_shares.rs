//! The key shares that a client sends in its ClientHello.
//!
//! By default, rustls sends a share only for the group that the server of that name chose last. Our
//! first choice, X25519MLKEM768, includes a share for X25519, so both are sent whichever of them was
//! chosen. Otherwise a server that has been upgraded, or another one with the same name, would have
//! to ask for its share in an additional round trip, or would stay with X25519.

use rustls::NamedGroup;
use rustls::client::{KeyShareSelection, KeyShareSelector, PostQuantumAndClassical};
use rustls::crypto::SupportedKxGroup;

/// Follows the last choice of a server only if a first connection would not offer that group.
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
