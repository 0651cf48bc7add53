//! Issues challenges, and verifies the signatures of incoming requests.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::Request;
use http::header::{HOST, HeaderMap, HeaderValue};
use tradewind_model::lock::Locked;

use super::{
    CONTENT_DIGEST, Covered, LABEL, SIGNATURE, SIGNATURE_INPUT, content_digest, derive_key,
    parameters, parse_parameters, random_word,
};

/// Checks signatures with the cluster's token.
pub(crate) struct SignatureVerifier {
    token: hmac::Key,
    /// The current challenge, and the one before it.
    challenges: Mutex<[SignatureChallenge; 2]>,
}

/// A challenge, and the nonces that were used for it.
struct SignatureChallenge {
    word: String,
    key: hmac::Key,
    since: Instant,
    used: HashSet<String>,
}

/// The content digest that a verified signature covers. The request's body must match it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContentDigest(String);

impl ContentDigest {
    /// Whether this is the body that was signed.
    pub fn matches(&self, body: &[u8]) -> bool {
        content_digest(body) == self.0
    }
}

impl SignatureVerifier {
    pub(crate) fn new(token: &str) -> SignatureVerifier {
        let token = hmac::Key::new(hmac::HMAC_SHA256, token.as_bytes());
        let challenges =
            Mutex::new([SignatureChallenge::new(&token), SignatureChallenge::new(&token)]);
        SignatureVerifier { token, challenges }
    }

    /// The value of `Accept-Signature` for a response.
    pub(crate) fn accept_signature(&self) -> Option<HeaderValue> {
        let mut challenges = self.challenges.locked();
        let [current, _] = &*challenges;
        if current.since.elapsed() > LIFETIME || current.used.len() >= NONCES_PER_CHALLENGE {
            challenges.swap(0, 1);
            challenges[0] = SignatureChallenge::new(&self.token);
        }

        let value = format!("{LABEL}{}", parameters(&challenges[0].word, None));
        HeaderValue::from_bytes(value.as_bytes()).ok()
    }

    /// Returns the value of `Accept-Signature` if the request was signed for an older challenge.
    pub(crate) fn next_challenge(&self, request: &HeaderMap) -> Option<HeaderValue> {
        let input = single_header(request, SIGNATURE_INPUT)?.strip_prefix(LABEL)?;
        let (used, _) = parse_parameters(input)?;

        let next = self.accept_signature()?;
        let is_same = next.to_str().is_ok_and(|next| next.contains(used));
        (!is_same).then_some(next)
    }

    /// Verifies the signature of a request. Returns `None` unless the signature is valid, unused,
    /// and made for one of the `own` addresses.
    pub(crate) fn verify<B>(
        &self,
        request: &Request<B>,
        own: &[SocketAddr],
    ) -> Option<ContentDigest> {
        // Parse the signature headers.
        let headers = request.headers();
        let parameters = single_header(headers, SIGNATURE_INPUT)?.strip_prefix(LABEL)?;
        let (challenge, nonce) = parse_parameters(parameters)?;
        let nonce = nonce?;
        let signature = single_header(headers, SIGNATURE)?.strip_prefix(LABEL)?;
        let signature = BASE64.decode(signature.strip_circumfix(':', ':')?).ok()?;
        let digest = single_header(headers, CONTENT_DIGEST)?;

        // Refuse a signature that was made for another node.
        let authority = single_header(headers, HOST.as_str())?;
        if !names_own(authority, own) {
            return None;
        }

        let covered = Covered {
            method: request.method().as_str(),
            authority,
            target: request.uri().path_and_query()?.as_str(),
            digest,
            parameters,
        };

        // Verify the signature with the key of its challenge.
        let mut challenges = self.challenges.locked();
        let challenge = challenges.iter_mut().find(|known| known.word == challenge)?;
        hmac::verify(&challenge.key, covered.base().as_bytes(), &signature).ok()?;

        // Accept each nonce only once. Only senders with the token get here, so unauthenticated
        // callers cannot fill the set of used nonces.
        let is_new = challenge.used.len() < 2 * NONCES_PER_CHALLENGE
            && challenge.used.insert(nonce.to_owned());
        is_new.then(|| ContentDigest(digest.to_owned()))
    }
}

impl SignatureChallenge {
    fn new(token: &hmac::Key) -> SignatureChallenge {
        let word = random_word();
        let key = derive_key(token, &word);
        SignatureChallenge { word, key, since: Instant::now(), used: HashSet::new() }
    }
}

/// Returns the value of a header if the header occurs exactly once.
fn single_header<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (Some(value), None) => value.to_str().ok(),
        _ => None,
    }
}

/// Whether `authority`, the value of a `Host` header, is one of the addresses in `own`.
pub(crate) fn names_own(authority: &str, own: &[SocketAddr]) -> bool {
    let at = authority.parse().or_else(|_| format!("{authority}:80").parse::<SocketAddr>());
    let plain = |at: SocketAddr| (at.ip().to_canonical(), at.port());
    at.is_ok_and(|at| own.iter().any(|own| plain(*own) == plain(at)))
}

/// The time after which a challenge is replaced. The previous challenge stays valid.
const LIFETIME: Duration = Duration::from_mins(10);
/// The number of signatures after which a challenge is replaced early. It is enough for 100
/// signatures a second throughout `LIFETIME`.
const NONCES_PER_CHALLENGE: usize = 60_000;
