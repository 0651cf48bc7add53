//! What a client remembers of servers: sessions to resume, and the key exchange that each has chosen.
//!
//! rustls sends a key share only for the group that the server of that name chose last. After X25519
//! that is a loss, because our first choice, X25519MLKEM768, includes a share for X25519. A server
//! that has been upgraded, or another one with the same name, would have to ask for the post-quantum
//! share in an additional round trip, or would stay with X25519.

use rustls::NamedGroup;
use rustls::client::{
    ClientSessionMemoryCache, ClientSessionStore, Tls12ClientSessionValue, Tls13ClientSessionValue,
};
use rustls::pki_types::ServerName;

/// The sessions that are kept, as in the default configuration of rustls.
const MAX_SESSIONS: usize = 256;

/// The session cache of rustls, without the advice to offer only X25519.
#[derive(Debug)]
pub(super) struct Sessions(ClientSessionMemoryCache);

impl Default for Sessions {
    fn default() -> Sessions {
        Sessions(ClientSessionMemoryCache::new(MAX_SESSIONS))
    }
}

impl ClientSessionStore for Sessions {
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
