//! Signs outgoing requests, and remembers which credentials each peer requires.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use http::{Method, StatusCode};
use tradewind_model::ids::{NodeId, PeerAddr};
use tradewind_model::lock::Locked;

use super::{
    ACCEPT_SIGNATURE, CONTENT_DIGEST, Covered, LABEL, PeerAuth, SIGNATURE, SIGNATURE_INPUT,
    content_digest, derive_key, parameters, parse_parameters, random_word,
};

/// The response header with the responding node's name, since a peer may know only its address.
pub const NODE_HEADER: &str = "x-tradewind-node";

/// Authenticates requests to peers.
#[derive(Clone)]
pub struct Signer {
    /// The cluster token's secrets. `None` if there is no token, so requests carry no credentials.
    secret: Option<Arc<SigningSecret>>,
    mode: PeerAuth,
    peers: Arc<Mutex<HashMap<PeerAddr, (PeerCredentials, Instant)>>>,
    /// The nodes that have refused a request without offering a challenge, and when they last did.
    refusing: Arc<Mutex<BTreeMap<PeerAddr, (NodeId, Instant)>>>,
}

/// A node that accepts no signature at `address`, because it does not know that address as its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusingPeer {
    pub node: NodeId,
    pub address: PeerAddr,
}

struct SigningSecret {
    key: hmac::Key,
    /// The token itself, for peers that do not support signatures.
    bearer: HeaderValue,
}

/// The credentials that a peer requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerCredentials {
    /// The peer's requirement is not known yet. The request is sent without its body, to obtain a
    /// challenge.
    Unknown,
    /// The peer requires no credentials.
    Nothing,
    /// A signature for this challenge.
    Signature(String),
    /// The token itself.
    Token,
}

impl Signer {
    /// Creates a signer. `bearer` is the `Authorization` header value that carries the cluster
    /// token.
    pub fn new(bearer: Option<HeaderValue>, mode: PeerAuth) -> Signer {
        let secret = bearer.map(|bearer| {
            let token = bearer.as_bytes().strip_prefix(b"Bearer ").unwrap_or_default();
            Arc::new(SigningSecret { key: hmac::Key::new(hmac::HMAC_SHA256, token), bearer })
        });
        Signer { secret, mode, peers: Arc::default(), refusing: Arc::default() }
    }

    /// Returns the credentials to use for the next request to `peer`.
    pub fn credentials(&self, peer: PeerAddr) -> PeerCredentials {
        if self.secret.is_none() {
            return PeerCredentials::Nothing;
        }

        let peers = self.peers.locked();
        match peers.get(&peer) {
            // Probe a peer again from time to time, because it may accept signatures by now.
            Some((PeerCredentials::Token | PeerCredentials::Nothing, since))
                if since.elapsed() > RECHECK_INTERVAL =>
            {
                PeerCredentials::Unknown
            }
            Some((credentials, _)) => credentials.clone(),
            None => PeerCredentials::Unknown,
        }
    }

    /// Adds `credentials` to the headers of a request.
    pub fn apply(
        &self,
        credentials: &PeerCredentials,
        (method, peer, target): (&Method, PeerAddr, &str),
        body: &Bytes,
        headers: &mut HeaderMap,
    ) {
        let Some(secret) = &self.secret else { return };
        let challenge = match credentials {
            PeerCredentials::Unknown | PeerCredentials::Nothing => return,
            PeerCredentials::Token => {
                headers.insert(AUTHORIZATION, secret.bearer.clone());
                return;
            }
            PeerCredentials::Signature(challenge) => challenge,
        };

        // Sign the request with a fresh nonce.
        let parameters = parameters(challenge, Some(&random_word()));
        let digest = content_digest(body);
        let covered = Covered {
            method: method.as_str(),
            authority: &authority(peer),
            target,
            digest: &digest,
            parameters: &parameters,
        };

        let signature = hmac::sign(&derive_key(&secret.key, challenge), covered.base().as_bytes());
        let signature = format!("{LABEL}:{}:", BASE64.encode(signature));

        let values = [
            (CONTENT_DIGEST, digest),
            (SIGNATURE_INPUT, format!("{LABEL}{parameters}")),
            (SIGNATURE, signature),
        ];
        for (name, value) in values {
            // The conversion cannot fail, because this module writes only ASCII.
            if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
                headers.insert(name, value);
            }
        }
    }

    /// Learns from a response which credentials the peer requires. Returns whether the request must
    /// be sent again.
    pub fn learn(
        &self,
        peer: PeerAddr,
        used: &PeerCredentials,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> bool {
        if self.secret.is_none() {
            return false;
        }

        // Work out from the response what the peer requires.
        let challenge = headers.get(ACCEPT_SIGNATURE).and_then(|value| {
            let (challenge, _) = parse_parameters(value.to_str().ok()?.strip_prefix(LABEL)?)?;
            Some(PeerCredentials::Signature(challenge.to_owned()))
        });
        let refused = status == StatusCode::UNAUTHORIZED;
        self.note_refusal(peer, refused && challenge.is_none(), headers);
        let next = match (challenge, self.mode) {
            (Some(challenge), _) => challenge,
            (None, _) if !refused && *used == PeerCredentials::Unknown => PeerCredentials::Nothing,
            (None, _) if !refused => return false,
            (None, PeerAuth::Compatible) => PeerCredentials::Token,
            (None, PeerAuth::Signed | PeerAuth::SignedOutbound) => {
                let is_new = self.remember(peer, PeerCredentials::Unknown);
                if is_new {
                    tracing::warn!(
                        %peer,
                        "peer does not accept signed requests; it is not a node of this fleet, or \
                         this address is not its advertised address (see --peer-advertise)"
                    );
                }
                return false;
            }
        };

        if next == *used {
            return false;
        }

        // Remember the new requirement, and warn if it exposes the token.
        let sends_token = next == PeerCredentials::Token;
        let is_new = self.remember(peer, next);
        if is_new && sends_token {
            tracing::warn!(
                %peer,
                "sending the cluster token because the peer does not accept signed requests; \
                 set the peer's --peer-advertise"
            );
        }

        // Send again if the request was refused, or was only a probe without its body.
        refused || *used == PeerCredentials::Unknown
    }

    /// Returns the nodes to which this node has recently been unable to authenticate.
    pub fn refusing_peers(&self) -> Vec<RefusingPeer> {
        let mut refusing = self.refusing.locked();
        refusing.retain(|_, (_, last)| last.elapsed() <= REFUSAL_TTL);

        let peers = refusing.iter();
        peers
            .map(|(address, (node, _))| RefusingPeer { node: node.clone(), address: *address })
            .collect()
    }

    /// Records whether a response shows that a node needs `--peer-advertise`. The response of any
    /// other server has no node's name.
    fn note_refusal(&self, peer: PeerAddr, lacks_challenge: bool, headers: &HeaderMap) {
        let mut refusing = self.refusing.locked();
        refusing.remove(&peer);
        if !lacks_challenge || self.mode == PeerAuth::Compatible || refusing.len() >= MAX_PEERS {
            return;
        }

        let node = headers.get(NODE_HEADER).and_then(|name| NodeId::parse(name.to_str().ok()?));
        refusing.extend(node.map(|node| (peer, (node, Instant::now()))));
    }

    /// Stores the credentials that `peer` requires. Returns whether they have changed, or the old
    /// entry had expired.
    fn remember(&self, peer: PeerAddr, credentials: PeerCredentials) -> bool {
        let mut peers = self.peers.locked();
        let known = peers.get(&peer);
        if known.is_some_and(|(known, since)| {
            *known == credentials && since.elapsed() <= RECHECK_INTERVAL
        }) {
            return false;
        }

        if peers.len() >= MAX_PEERS && known.is_none() {
            peers.clear();
        }
        peers.insert(peer, (credentials, Instant::now()));
        true
    }
}

/// Formats a peer's address as the HTTP client writes it in `Host`.
fn authority(peer: PeerAddr) -> String {
    match peer.0.port() {
        80 => peer.0.to_string().trim_end_matches(":80").to_owned(),
        _ => peer.0.to_string(),
    }
}

/// The time after which a peer that required the plain token, or no credentials, is probed again.
const RECHECK_INTERVAL: Duration = Duration::from_mins(10);
/// How long a refusal is reported. A node asks a seed that has refused it at least once a minute.
const REFUSAL_TTL: Duration = Duration::from_mins(3);
/// The maximum number of remembered peers. At this limit, all peers are forgotten and probed again.
const MAX_PEERS: usize = 1_024;
