//! The cluster's token: compares what a request offers with it; without a token all are admitted.
//!
//! Invariant: comparing takes the same time whatever is offered, and no message shows a token.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use http::HeaderMap;
use tradewind_model::ids::{ClusterId, RuleId};
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::ledger::marks::{drain_with, retirement_of_key};
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;
use tradewind_model::reports::expiry::Expiry;
use tradewind_platform::identity::grant::{BadToken, Grant, REVOKED_CERTIFICATE};
use tradewind_platform::identity::name::Identity;
use tradewind_platform::identity::tls::Peer;

use super::caller::{Caller, Right};
use super::session::Sessions;
use super::signature::Verifier;
use super::tokens_in_use::TokensInUse;

/// What a control port requires: the cluster's token, a certificate or token that the cluster key has
/// certified, or nothing.
#[derive(Clone)]
pub struct Token {
    secret: Option<Secret>,
    cluster: Option<Arc<dyn ClusterState>>,
    /// None where nothing is required.
    sessions: Option<Arc<Sessions>>,
    refused: Arc<Mutex<Refused>>,
    in_use: TokensInUse,
}

/// What a cluster with an authority knows of certificates and tokens.
pub trait ClusterState: Send + Sync {
    /// The cluster.
    fn cluster(&self) -> ClusterId;
    /// Its keys whose signatures count, the newest last.
    fn keys(&self) -> Vec<PublicKey>;
    /// When a record of the ledger was written first; none where there is none.
    fn written(&self, id: &RuleId) -> Option<WallTime>;
    /// When an orchestrator was last heard of: a certificate that expired later could not be renewed,
    /// and still counts.
    fn heard(&self) -> WallTime;
}

#[derive(Clone)]
struct Secret {
    /// `blake3::Hash` compares in constant time, and shows nothing of the token.
    hash: blake3::Hash,
    verifier: Arc<Verifier>,
}

/// Calls without credentials that count.
#[derive(Default)]
struct Refused {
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
    /// The sentence for the caller.
    pub fn as_str(self) -> &'static str {
        match self {
            BadCredential::Missing => REQUIRED,
            BadCredential::Token(why) => why.as_str(),
            BadCredential::RevokedCertificate => REVOKED_CERTIFICATE,
        }
    }
}

impl Token {
    pub fn new(token: Option<&str>) -> Token {
        let secret = token.map(|token| Secret {
            hash: blake3::hash(token.as_bytes()),
            verifier: Arc::new(Verifier::new(token)),
        });
        let sessions = token.map(|token| Arc::new(Sessions::new(token.as_bytes())));
        Token {
            secret,
            cluster: None,
            sessions,
            refused: Arc::default(),
            in_use: TokensInUse::default(),
        }
    }

    /// The same in a cluster with an authority: a certificate or a token of one's own counts, too, and
    /// without any of them nobody is admitted.
    pub fn with_cluster(self, state: impl ClusterState + 'static) -> Token {
        // Without a token of the cluster, people log in again after a restart.
        let sessions = || Arc::new(Sessions::new(&rand::random::<[u8; 32]>()));
        let sessions = Some(self.sessions.unwrap_or_else(sessions));
        Token { cluster: Some(Arc::new(state)), sessions, ..self }
    }

    /// Whether what was issued to this holder counts no more.
    pub(crate) fn is_revoked(&self, identity: &Identity) -> bool {
        identity.is_revoked(|id| self.cluster.as_ref()?.written(id))
    }

    /// Whether a node was revoked with `--drain`.
    pub fn is_drained(&self, node: &Identity) -> bool {
        node.is_revoked(|id| self.cluster.as_ref()?.written(&drain_with(id)?))
    }

    /// Whether a certificate was revoked, or the cluster key that certified its CA was retired. A TLS
    /// handshake does not replace this check: connections outlast a retirement.
    pub fn is_certificate_revoked(&self, identity: &Identity, key: &PublicKey) -> bool {
        let retirement = self.cluster.as_ref().zip(retirement_of_key(key));
        self.is_revoked(identity)
            || retirement.is_some_and(|(state, id)| state.written(&id).is_some())
    }

    /// Who sends a request with these credentials, or why they do not count. `is_exposed` says that
    /// others may have read them on the way.
    pub fn caller(
        &self,
        authorization: Option<&[u8]>,
        peer: Option<&Peer>,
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
        let Some(Peer { identity, expired, key, .. }) = peer else {
            return Err(BadCredential::Missing);
        };
        if self.is_certificate_revoked(identity, key) {
            return Err(BadCredential::RevokedCertificate);
        }
        let identity = identity.clone();
        let counts = expired.is_none_or(|expired| state.heard() < expired);
        Ok(if counts { Caller::Known(identity) } else { Caller::Expired(identity) })
    }

    /// Whether a connection is that of a node with a certificate that counts. What is only for nodes, and
    /// never in clear text, needs that.
    pub fn is_certified_node(&self, peer: Option<&Peer>) -> bool {
        let caller = peer.and_then(|peer| self.caller(None, Some(peer), false).ok());
        caller.is_some_and(|caller| caller.certificate().is_some())
    }

    /// Checks signatures that were made with it.
    pub(crate) fn verifier(&self) -> Option<&Verifier> {
        self.secret.as_ref().map(|secret| &*secret.verifier)
    }

    /// What a token of one's own grants, or why it does not count.
    fn grant(&self, token: &[u8], is_exposed: bool) -> Result<Grant, BadToken> {
        let state = self.cluster.as_ref().ok_or(BadToken::OtherCluster)?;
        let keys = state.keys();
        let token = std::str::from_utf8(token).map_err(|_| BadToken::Malformed)?;
        let now = WallTime(u64::try_from(now().as_millis()).unwrap_or(u64::MAX));
        let checked = Grant::check(token, (state.cluster(), &keys), now);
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

    /// Whose tokens a former cluster key has signed.
    pub fn users_of_former_keys(&self) -> Vec<String> {
        let Some(state) = &self.cluster else { return Vec::new() };
        self.in_use.of_former_key(&state.keys())
    }

    /// Whose tokens are of releases that did not sign rules at nodes.
    pub fn users_of_old_tokens(&self) -> Vec<String> {
        self.in_use.old()
    }

    /// What the ports require: `nothing`, `token`, or `certificate` where there is an authority.
    pub fn required(&self) -> &'static str {
        match (&self.cluster, &self.secret) {
            (Some(_), _) => "certificate",
            (None, Some(_)) => "token",
            (None, None) => "nothing",
        }
    }

    /// Whether people have to use TLS where others can read what they send.
    pub(super) fn has_tls(&self) -> bool {
        self.cluster.is_some()
    }

    /// The cookie for somebody who offers this token, empty where nothing is required; or why the
    /// token does not count.
    pub(super) fn log_in(&self, token: &str, is_secure: bool) -> Result<String, &'static str> {
        let Some(sessions) = &self.sessions else { return Ok(String::new()) };
        if self.admits(Some(format!("Bearer {token}").as_bytes())) {
            return Ok(sessions.cookie("", now().as_secs(), u64::MAX, is_secure));
        }
        if self.cluster.is_none() {
            return Err("this is not the token of this fleet: compare it with the token file");
        }
        let grant = self.grant(token.as_bytes(), false).map_err(BadToken::as_str)?;
        if !Caller::Known(grant.identity.clone()).has(Right::Read) {
            return Err("this token can only purge; the dashboard needs at least that of a reader");
        }
        let (holder, expires) = (grant.identity.uri(), grant.expires.0 / 1_000);
        Ok(sessions.cookie(&holder, now().as_secs(), expires, is_secure))
    }

    /// An expired cookie, which makes a browser drop its login.
    pub(super) fn log_out(&self) -> String {
        self.sessions.as_ref().map(|sessions| sessions.cookie("", 0, 0, false)).unwrap_or_default()
    }

    /// Who logged in, by the cookies of a request.
    pub(super) fn logged_in(&self, headers: &HeaderMap) -> Option<Caller> {
        let holder = self.sessions.as_ref()?.holder(headers, now().as_secs())?;
        if holder.is_empty() {
            return Some(Caller::Trusted);
        }
        let identity = Identity::parse(&holder).filter(|identity| !self.is_revoked(identity))?;
        Some(Caller::Known(identity))
    }

    /// Whether the value of an `authorization` header has the cluster's token, or nothing is required.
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

impl Token {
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
            "refused a call without credentials of this fleet: if it came from a node of this \
             fleet, let it join (`tradewind join-token`), or set its --token-file"
        );
    }
}

impl Token {
    /// Where the last call without the token came from, if there was one within a minute.
    pub fn refused_lately(&self) -> Option<Option<IpAddr>> {
        let refused = self.refused.locked();
        let (at, from) = refused.last?;
        (at.elapsed() < LOG_INTERVAL).then(|| from.map(|from| from.ip().to_canonical()))
    }
}

/// Why a request without credentials is refused.
const REQUIRED: &str = "this port requires `authorization: Bearer TOKEN` (--token-file)";
const SCHEME: &[u8] = b"Bearer ";
/// Between two log messages about refused calls.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use tradewind_model::samples;
    use tradewind_platform::identity::name::Role;

    use super::*;
    use crate::port::caller::Right;

    #[test]
    fn only_the_token_is_admitted() {
        let token = Token::new(Some("secret"));
        assert!(token.admits(Some(b"Bearer secret")));
        assert!(token.admits(Some(b"bearer secret")));
        for offered in ["secret", "Bearer secre", "Bearer secrets", "Basic secret", "", "Bearer "] {
            assert!(!token.admits(Some(offered.as_bytes())), "{offered}");
        }
        assert!(!token.admits(None));
        assert!(Token::new(None).admits(None));
    }

    /// A node that heard of an orchestrator at this time, and of one revocation.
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
    fn a_certificate_is_accepted_until_it_is_revoked_or_could_have_been_renewed() {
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
        let fresh = Peer { identity, expires: WallTime(60), expired: None, key: key.public() };
        let old = Peer { expired: Some(fresh.expires), ..fresh.clone() };
        let caller = |peer: &Peer, heard: u64, revoked: Option<u64>| {
            let state = State(key.public(), WallTime(heard), revoked.map(WallTime));
            Token::new(None).with_cluster(state).caller(None, Some(peer), false)
        };
        let is_node = |caller: Result<Caller, _>| caller.is_ok_and(|one| one.has(Right::Node));
        assert!(is_node(caller(&fresh, u64::MAX, None)));
        assert!(is_node(caller(&fresh, u64::MAX, Some(4))), "issued after the revocation");
        assert!(caller(&fresh, u64::MAX, Some(5)).is_err());
        assert!(is_node(caller(&old, 0, None)), "it could not be renewed");
        let late = caller(&old, u64::MAX, None).unwrap();
        assert!(late.has(Right::Renew) && !late.has(Right::Node) && !late.has(Right::Read));
    }
}
