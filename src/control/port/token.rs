//! Authenticates callers by the cluster token, their own token, or their certificate. Without a
//! cluster token and a CA, every caller is admitted.
//!
//! Invariant: the cluster token is compared in constant time, and no message shows a token.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use http::HeaderMap;
use tradewind_identity::grant::{BadToken, Grant, REVOKED_CERTIFICATE};
use tradewind_identity::name::Identity;
use tradewind_identity::tls::CertifiedPeer;
use tradewind_model::ids::{ClusterId, RuleId};
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::ledger::marks::{drain_with, retirement_of_key};
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;
use tradewind_model::reports::expiry::Expiry;

use super::caller::{Caller, Right};
use super::session::Sessions;
use super::signature::SignatureVerifier;
use super::tokens_in_use::TokensInUse;

/// Checks the credentials that a control port requires: the cluster token, a certificate or token
/// certified by the cluster key, or none.
#[derive(Clone)]
pub struct PortAuthenticator {
    secret: Option<ClusterSecret>,
    cluster: Option<Arc<dyn ClusterState>>,
    /// The dashboard's sessions. `None` if the port requires no credentials.
    sessions: Option<Arc<Sessions>>,
    refused: Arc<Mutex<RefusedCalls>>,
    in_use: TokensInUse,
}

/// The state that is needed to verify certificates and tokens in a cluster with a CA.
pub trait ClusterState: Send + Sync {
    fn cluster(&self) -> ClusterId;
    /// Returns the trusted cluster keys, the newest last.
    fn keys(&self) -> Vec<PublicKey>;
    /// Returns when a ledger record was first written, or `None` if it does not exist.
    fn written(&self, id: &RuleId) -> Option<WallTime>;
    /// Returns the time of the last sign of life from an orchestrator. A certificate that expired
    /// later is still accepted, because it could not be renewed.
    fn heard(&self) -> WallTime;
}

#[derive(Clone)]
struct ClusterSecret {
    /// The hash of the cluster token. Unlike the token, it compares in constant time and reveals
    /// nothing if it is printed.
    hash: blake3::Hash,
    verifier: Arc<SignatureVerifier>,
}

/// Tracks the last call that was refused for lack of valid credentials.
#[derive(Default)]
struct RefusedCalls {
    last: Option<(Instant, Option<SocketAddr>)>,
    logged: Option<Instant>,
}

/// Why the credentials of a request are not valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadCredential {
    Missing,
    Token(BadToken),
    RevokedCertificate,
}

impl BadCredential {
    pub fn as_str(self) -> &'static str {
        match self {
            BadCredential::Missing => REQUIRED,
            BadCredential::Token(why) => why.as_str(),
            BadCredential::RevokedCertificate => REVOKED_CERTIFICATE,
        }
    }
}

impl PortAuthenticator {
    pub fn new(token: Option<&str>) -> PortAuthenticator {
        let secret = token.map(|token| ClusterSecret {
            hash: blake3::hash(token.as_bytes()),
            verifier: Arc::new(SignatureVerifier::new(token)),
        });
        let sessions = token.map(|token| Arc::new(Sessions::new(token.as_bytes())));

        PortAuthenticator {
            secret,
            cluster: None,
            sessions,
            refused: Arc::default(),
            in_use: TokensInUse::default(),
        }
    }

    /// Adds support for the certificates and tokens of a cluster with a CA. Callers without
    /// credentials are then always refused.
    pub fn with_cluster(self, state: impl ClusterState + 'static) -> PortAuthenticator {
        // Without a cluster token the session key is random, so a restart ends all logins.
        let sessions = || Arc::new(Sessions::new(&rand::random::<[u8; 32]>()));
        let sessions = Some(self.sessions.unwrap_or_else(sessions));
        PortAuthenticator { cluster: Some(Arc::new(state)), sessions, ..self }
    }

    pub(crate) fn is_revoked(&self, identity: &Identity) -> bool {
        identity.is_revoked(|id| self.cluster.as_ref()?.written(id))
    }

    /// Whether a node was revoked with `--drain`.
    pub fn is_drained(&self, node: &Identity) -> bool {
        node.is_revoked(|id| self.cluster.as_ref()?.written(&drain_with(id)?))
    }

    /// Whether a certificate was revoked, or the cluster key that certified its CA was retired.
    ///
    /// A successful TLS handshake is not enough, because the key may have been retired since the
    /// connection was opened.
    pub fn is_certificate_revoked(&self, identity: &Identity, key: &PublicKey) -> bool {
        let retirement = self.cluster.as_ref().zip(retirement_of_key(key));
        self.is_revoked(identity)
            || retirement.is_some_and(|(state, id)| state.written(&id).is_some())
    }

    /// Identifies the caller from its `Authorization` header or its certificate. `is_exposed` is
    /// true if others may have read the credentials in transit.
    pub fn caller(
        &self,
        authorization: Option<&[u8]>,
        peer: Option<&CertifiedPeer>,
        is_exposed: bool,
    ) -> Result<Caller, BadCredential> {
        if self.admits(authorization) {
            return Ok(Caller::Trusted);
        }

        let Some(state) = &self.cluster else { return Err(BadCredential::Missing) };
        if let Some(token) = bearer(authorization) {
            let grant = self.grant(token, is_exposed).map_err(BadCredential::Token)?;
            return Ok(Caller::Known(grant.identity));
        }

        let Some(CertifiedPeer { identity, expired, key, .. }) = peer else {
            return Err(BadCredential::Missing);
        };
        if self.is_certificate_revoked(identity, key) {
            return Err(BadCredential::RevokedCertificate);
        }

        let identity = identity.clone();
        let counts = expired.is_none_or(|expired| state.heard() < expired);
        Ok(if counts { Caller::Known(identity) } else { Caller::Expired(identity) })
    }

    /// Whether the peer is a node with a valid certificate. This guards data that is only for nodes
    /// and must never travel in clear text.
    pub fn is_certified_node(&self, peer: Option<&CertifiedPeer>) -> bool {
        let caller = peer.and_then(|peer| self.caller(None, Some(peer), false).ok());
        caller.is_some_and(|caller| caller.certificate().is_some())
    }

    /// Returns the verifier for signatures that were made with the cluster token.
    pub(crate) fn verifier(&self) -> Option<&SignatureVerifier> {
        self.secret.as_ref().map(|secret| &*secret.verifier)
    }

    /// Verifies a token that a cluster key has signed, and returns its grant: its holder,
    /// permissions and expiry.
    fn grant(&self, token: &[u8], is_exposed: bool) -> Result<Grant, BadToken> {
        let state = self.cluster.as_ref().ok_or(BadToken::OtherCluster)?;
        let keys = state.keys();
        let token = std::str::from_utf8(token).map_err(|_| BadToken::Malformed)?;
        let now = WallTime(u64::try_from(now().as_millis()).unwrap_or(u64::MAX));
        let checked = Grant::check(token, (state.cluster(), &keys), now);

        // Record that the token is in use, even if it has expired, so that its holder can be told
        // to replace it.
        let known = match &checked {
            Ok(grant) => Some(grant.clone()),
            Err(BadToken::Expired) => Grant::parse(token),
            Err(_) => None,
        };
        if let Some(known) = known.filter(|known| !known.is_for_joining()) {
            self.in_use.note_token(&known, keys.last() != Some(&known.key), now);
        }

        let grant = checked?;
        match grant {
            _ if grant.is_for_joining() => Err(BadToken::ForJoining),
            _ if self.is_revoked(&grant.identity) => Err(BadToken::Revoked),
            _ if is_exposed => Err(BadToken::Exposed),
            grant => Ok(grant),
        }
    }

    /// Tokens of people and programs that are in use and should be renewed, and when they expire.
    pub fn ending(&self) -> Vec<Expiry> {
        self.in_use.ending()
    }

    /// Lists the holders of tokens that a previous cluster key has signed.
    pub fn users_of_previous_keys(&self) -> Vec<String> {
        let Some(state) = &self.cluster else { return Vec::new() };
        self.in_use.of_previous_key(&state.keys())
    }

    /// Lists the holders of tokens without a signing key, which cannot sign rules at nodes.
    pub fn users_of_old_tokens(&self) -> Vec<String> {
        self.in_use.old()
    }

    /// Names the credential that the ports require: `nothing`, `token`, or `certificate` if the
    /// cluster has a CA.
    pub fn required(&self) -> &'static str {
        match (&self.cluster, &self.secret) {
            (Some(_), _) => "certificate",
            (None, Some(_)) => "token",
            (None, None) => "nothing",
        }
    }

    /// Whether users must use TLS on connections that others could read.
    pub(super) fn has_tls(&self) -> bool {
        self.cluster.is_some()
    }

    /// Returns the session cookie for `token`, or the reason why the token is refused. The cookie
    /// is empty if the port requires no credentials.
    pub(super) fn log_in(&self, token: &str, is_secure: bool) -> Result<String, &'static str> {
        let Some(sessions) = &self.sessions else { return Ok(String::new()) };
        if self.admits(Some(format!("Bearer {token}").as_bytes())) {
            return Ok(sessions.cookie("", now().as_secs(), u64::MAX, is_secure));
        }
        if self.cluster.is_none() {
            return Err("invalid token for this fleet; check the token file");
        }

        let grant = self.grant(token.as_bytes(), false).map_err(BadToken::as_str)?;
        if !Caller::Known(grant.identity.clone()).has(Right::Read) {
            return Err(
                "this token can only purge; the dashboard requires at least a reader token",
            );
        }

        // The session names the key of its token, so that it ends when that key is retired.
        let holder = format!("{} {}", grant.key, grant.identity.uri());
        let expires = grant.expires.0 / 1_000;
        Ok(sessions.cookie(&holder, now().as_secs(), expires, is_secure))
    }

    /// An expired cookie, which makes a browser drop its login.
    pub(super) fn log_out(&self) -> String {
        self.sessions.as_ref().map(|sessions| sessions.cookie("", 0, 0, false)).unwrap_or_default()
    }

    /// Identifies the caller from the request's session cookie.
    pub(super) fn logged_in(&self, headers: &HeaderMap) -> Option<Caller> {
        let holder = self.sessions.as_ref()?.holder(headers, now().as_secs())?;
        if holder.is_empty() {
            return Some(Caller::Trusted);
        }

        let (key, uri) = holder.split_once(' ')?;
        if !self.cluster.as_ref()?.keys().iter().any(|trusted| trusted.to_string() == key) {
            return None;
        }
        let identity = Identity::parse(uri).filter(|identity| !self.is_revoked(identity))?;
        Some(Caller::Known(identity))
    }

    /// Whether the `Authorization` value carries the cluster token. Always true if the port
    /// requires no credentials.
    fn admits(&self, authorization: Option<&[u8]>) -> bool {
        let Some(secret) = &self.secret else { return self.cluster.is_none() };
        bearer(authorization).is_some_and(|offered| blake3::hash(offered) == secret.hash)
    }
}

fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// The token in the value of an `authorization` header.
fn bearer(authorization: Option<&[u8]>) -> Option<&[u8]> {
    let (scheme, rest) = authorization?.split_at_checked(SCHEME.len())?;
    scheme.eq_ignore_ascii_case(SCHEME).then_some(rest)
}

impl PortAuthenticator {
    /// Logs that a call was refused; at most once a minute.
    pub fn log_refusal(&self, from: Option<SocketAddr>) {
        let now = Instant::now();
        let mut refused = self.refused.locked();
        refused.last = Some((now, from));

        if refused.logged.is_some_and(|last| now - last < LOG_INTERVAL) {
            return;
        }
        refused.logged = Some(now);

        let from = from
            .map_or_else(|| String::from("unknown"), |from| from.ip().to_canonical().to_string());
        tracing::warn!(
            %from,
            "refused an unauthenticated request; if the sender is one of your nodes, join it to \
             the fleet (`tradewind join-token`) or set its --token-file"
        );
    }
}

impl PortAuthenticator {
    /// Returns the source of the last refused call, if there was one within a minute. The inner
    /// `None` means that its address is unknown.
    pub fn refused_lately(&self) -> Option<Option<IpAddr>> {
        let refused = self.refused.locked();
        let (at, from) = refused.last?;
        (at.elapsed() < LOG_INTERVAL).then(|| from.map(|from| from.ip().to_canonical()))
    }
}

/// Why a request without credentials is refused.
const REQUIRED: &str = "this port requires `authorization: Bearer TOKEN` (--token-file)";
const SCHEME: &[u8] = b"Bearer ";
/// The minimum time between two log messages about refused calls.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use tradewind_identity::name::Role;
    use tradewind_model::samples;

    use super::*;
    use crate::port::caller::Right;

    #[test]
    fn accepts_only_exact_bearer_token() {
        let token = PortAuthenticator::new(Some("secret"));
        assert!(token.admits(Some(b"Bearer secret")));
        assert!(token.admits(Some(b"bearer secret")));
        for offered in ["secret", "Bearer secre", "Bearer secrets", "Basic secret", "", "Bearer "] {
            assert!(!token.admits(Some(offered.as_bytes())), "{offered}");
        }
        assert!(!token.admits(None));
        assert!(PortAuthenticator::new(None).admits(None));
    }

    /// A node that last had contact with an orchestrator at this time, and knows of one revocation.
    struct State(PublicKey, WallTime, Option<WallTime>);

    impl ClusterState for State {
        fn cluster(&self) -> ClusterId {
            self.0.cluster()
        }

        fn keys(&self) -> Vec<PublicKey> {
            vec![self.0]
        }

        fn written(&self, id: &RuleId) -> Option<WallTime> {
            if id.as_str().contains(".node.") { self.2 } else { None }
        }

        fn heard(&self) -> WallTime {
            self.1
        }
    }

    #[test]
    fn node_certificate_is_accepted_until_revoked_or_overdue() {
        let key = samples::key(7);
        let identity = Identity {
            cluster: key.public().cluster(),
            role: Role::Node,
            name: "fra1".to_owned(),
            region: "fra".to_owned(),
            writes: Vec::new(),
            hosts: Vec::new(),
            issued: WallTime(5),
            issuers: Vec::new(),
        };
        let fresh =
            CertifiedPeer { identity, expires: WallTime(60), expired: None, key: key.public() };
        let old = CertifiedPeer { expired: Some(fresh.expires), ..fresh.clone() };

        let caller = |peer: &CertifiedPeer, heard: u64, revoked: Option<u64>| {
            let state = State(key.public(), WallTime(heard), revoked.map(WallTime));
            PortAuthenticator::new(None).with_cluster(state).caller(None, Some(peer), false)
        };
        let is_node = |caller: Result<Caller, _>| caller.is_ok_and(|one| one.has(Right::Node));

        assert!(is_node(caller(&fresh, u64::MAX, None)));
        assert!(is_node(caller(&fresh, u64::MAX, Some(4))), "issued after the revocation");
        assert!(caller(&fresh, u64::MAX, Some(5)).is_err());

        assert!(is_node(caller(&old, 0, None)), "it could not be renewed");
        let late = caller(&old, u64::MAX, None).unwrap();
        assert!(late.has(Right::Renew) && !late.has(Right::Node) && !late.has(Right::Read));
    }

    #[test]
    fn session_ends_when_signing_key_is_no_longer_trusted() {
        let key = samples::key(7);
        let identity = Identity {
            cluster: key.public().cluster(),
            role: Role::Operator,
            name: "anna".to_owned(),
            region: String::new(),
            writes: Vec::new(),
            hosts: Vec::new(),
            issued: WallTime(5),
            issuers: Vec::new(),
        };
        let grant = Grant {
            serial: 1,
            identity,
            expires: WallTime((now().as_secs() + 3_600) * 1_000),
            valid: Duration::ZERO,
            address: "127.0.0.1:7400".to_owned(),
            other_addresses: Vec::new(),
            key: key.public(),
            signing: None,
        };
        let trusting = |key| State(key, WallTime(0), None);

        let port = PortAuthenticator::new(None).with_cluster(trusting(key.public()));
        let cookie = port.log_in(&grant.sign(&key), true).unwrap();
        let mut headers = HeaderMap::new();
        headers.insert("cookie", cookie.split(';').next().unwrap().parse().unwrap());
        assert!(port.logged_in(&headers).is_some());

        let port = port.with_cluster(trusting(samples::key(8).public()));
        assert!(port.logged_in(&headers).is_none());
    }
}
