//! Signs requests between nodes, so that the sender proves that it has the cluster token without
//! sending the token.
//!
//! These are HTTP Message Signatures (RFC 9421) with HMAC-SHA256. They cover the method, the
//! receiver's address, the path with its query, and the digest of the body (RFC 9530). Responses
//! are not signed.
//!
//! The key is derived from the token and from a random challenge, which the receiver sends in
//! `Accept-Signature`. Each signature has a nonce that is accepted only once. A signature therefore
//! cannot be replayed, or used at another node or for another request, and clocks need not agree.
//!
//! `signer` is the sender's part, `verifier` the receiver's.

mod signer;
mod verifier;

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::{digest, hmac};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use tradewind_model::words;

pub use self::signer::{NODE_HEADER, PeerCredentials, RefusingPeer, Signer};
pub use self::verifier::ContentDigest;
pub(crate) use self::verifier::{SignatureVerifier, names_own};

words! {
    /// How nodes prove to each other that they have the cluster's token.
    #[derive(Default)]
    pub enum PeerAuth {
        /// Sends only signatures, but also accepts a digest with the token, as from `curl`. It
        /// applies without `--peer-auth`, and is not a value of that flag.
        #[default]
        SignedOutbound = "signed-outbound",
        /// Uses signatures, but sends the token itself to peers that do not accept them. An
        /// attacker can pose as such a peer and obtain the token.
        Compatible = "compatible",
        /// Sends only signatures, and requires them for digests.
        Signed = "signed",
    }
}

impl FromStr for PeerAuth {
    type Err = String;

    fn from_str(text: &str) -> Result<PeerAuth, String> {
        let mode = PeerAuth::parse(text).filter(|mode| *mode != PeerAuth::SignedOutbound);
        mode.ok_or_else(|| String::from("expected `compatible` or `signed`"))
    }
}

impl fmt::Display for PeerAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The parts of a request that a signature covers.
struct Covered<'a> {
    method: &'a str,
    /// The receiver's address, as in Host.
    authority: &'a str,
    /// The path and the query.
    target: &'a str,
    /// The value of Content-Digest.
    digest: &'a str,
    parameters: &'a str,
}

impl Covered<'_> {
    /// The signature base (RFC 9421, section 2.5).
    fn base(&self) -> String {
        let Covered { method, authority, target, digest, parameters } = self;
        format!(
            "\"@method\": {method}\n\"@authority\": {authority}\n\"@request-target\": {target}\n\
             \"content-digest\": {digest}\n\"@signature-params\": {parameters}"
        )
    }
}

/// Derives the signing key for a challenge.
fn derive_key(token: &hmac::Key, challenge: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(token, challenge.as_bytes()).as_ref())
}

/// The value of Content-Digest for this body.
fn content_digest(body: &[u8]) -> String {
    format!("sha-256=:{}:", BASE64.encode(digest::digest(&digest::SHA256, body)))
}

/// Formats the signature parameters. `nonce` is `None` for an `Accept-Signature` header.
fn parameters(challenge: &str, nonce: Option<&str>) -> String {
    let nonce = nonce.map_or_else(String::new, |nonce| format!(";nonce=\"{nonce}\""));
    format!("{COMPONENTS};keyid=\"{challenge}\"{nonce}{ALGORITHM}")
}

/// Parses signature parameters into the challenge and the optional nonce. Accepts only the exact
/// format that `parameters` writes.
fn parse_parameters(text: &str) -> Option<(&str, Option<&str>)> {
    let inside = text.strip_prefix(COMPONENTS)?.strip_prefix(";keyid=\"")?;
    let inside = inside.strip_suffix(ALGORITHM)?.strip_suffix('"')?;
    let (challenge, nonce) = match inside.split_once("\";nonce=\"") {
        Some((challenge, nonce)) => (challenge, Some(nonce)),
        None => (inside, None),
    };

    let is_word = |word: &str| {
        (1..=64).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    (is_word(challenge) && nonce.is_none_or(is_word)).then_some((challenge, nonce))
}

/// A random word for a challenge or a nonce.
fn random_word() -> String {
    format!("{:032x}", rand::random::<u128>())
}

const COMPONENTS: &str = r#"("@method" "@authority" "@request-target" "content-digest")"#;
const ALGORITHM: &str = r#";alg="hmac-sha256";tag="tradewind-peer""#;
/// The prefix that names the signature in each signature header. A request has only this one
/// signature.
const LABEL: &str = "peer=";
/// The response header that describes the signatures that a port accepts.
pub(crate) const ACCEPT_SIGNATURE: &str = "accept-signature";
const CONTENT_DIGEST: &str = "content-digest";
pub(crate) const SIGNATURE: &str = "signature";
const SIGNATURE_INPUT: &str = "signature-input";

#[cfg(test)]
mod tests;
