//! The key shares that a client sends in its first ClientHello.
//!
//! By default, rustls sends a key share only for the group that the server last chose. If that was
//! X25519 or X25519MLKEM768, this client sends its usual shares for both, which take only one key
//! generation.
//!
//! Otherwise a server that has since gained or lost X25519MLKEM768 would need an extra round trip to
//! request another share, or would stay with X25519. The same applies to another server with the
//! same name.

use rustls::NamedGroup::{X25519, X25519MLKEM768};
use rustls::client::{KeyShareSelection, KeyShareSelector, PostQuantumAndClassical};
use rustls::crypto::SupportedKxGroup;

/// Sends the usual key shares, unless the server last asked for another group.
#[derive(Debug)]
pub(super) struct UsualKeyShares;

impl KeyShareSelector for UsualKeyShares {
    fn select_key_shares(
        &self,
        hint: Option<usize>,
        supported: &[&'static dyn SupportedKxGroup],
    ) -> KeyShareSelection {
        let hint =
            hint.filter(|index| !matches!(supported[*index].name(), X25519 | X25519MLKEM768));
        PostQuantumAndClassical.select_key_shares(hint, supported)
    }
}
