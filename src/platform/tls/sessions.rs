//! What a client remembers of each server: its sessions, and the key exchange that it chose.
//!
//! By default, rustls sends a key share only for the group that the server last chose. If that was
//! X25519, this client sends its usual share for X25519MLKEM768, which contains one for X25519.
//!
//! Otherwise a server that has since gained X25519MLKEM768 would need an extra round trip to
//! request that share, or would stay with X25519. The same applies to another server with the same
//! name.

use rustls::NamedGroup;
use rustls::client::{
    ClientSessionMemoryCache, ClientSessionStore, Tls12ClientSessionValue, Tls13ClientSessionValue,
};
use rustls::pki_types::ServerName;

/// The number of sessions that are kept, as in the default configuration of rustls.
const MAX_SESSIONS: usize = 256;

/// The session cache of rustls, without the advice to offer only X25519.
#[derive(Debug)]
pub(super) struct ClientSessions(ClientSessionMemoryCache);

impl Default for ClientSessions {
    fn default() -> ClientSessions {
        ClientSessions(ClientSessionMemoryCache::new(MAX_SESSIONS))
    }
}

impl ClientSessionStore for ClientSessions {
    fn set_kx_hint(&self, server: ServerName<'static>, group: NamedGroup) {
        self.0.set_kx_hint(server, group);
    }

    fn kx_hint(&self, server: &ServerName<'_>) -> Option<NamedGroup> {
        self.0.kx_hint(server).filter(|group| *group != NamedGroup::X25519)
    }

    fn set_tls12_session(&self, server: ServerName<'static>, session: Tls12ClientSessionValue) {
        self.0.set_tls12_session(server, session);
    }

    fn tls12_session(&self, server: &ServerName<'_>) -> Option<Tls12ClientSessionValue> {
        self.0.tls12_session(server)
    }

    fn remove_tls12_session(&self, server: &ServerName<'static>) {
        self.0.remove_tls12_session(server);
    }

    fn insert_tls13_ticket(&self, server: ServerName<'static>, ticket: Tls13ClientSessionValue) {
        self.0.insert_tls13_ticket(server, ticket);
    }

    fn take_tls13_ticket(&self, server: &ServerName<'static>) -> Option<Tls13ClientSessionValue> {
        self.0.take_tls13_ticket(server)
    }
}
