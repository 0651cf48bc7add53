//! `Vary`: which request fields select a stored response (RFC 9111, section 4.1).
//!
//! A response that is not marked as shared also varies by the request's API keys, because targets
//! that check such a key rarely name it in `Vary`. Treating keys as credentials instead would turn
//! the cache off behind a CDN that sends a constant secret.
//!
//! A variant keeps only a digest of the values, so it has a fixed size and holds no credentials.

use http::header::{
    ACCEPT_ENCODING, ACCEPT_LANGUAGE, AUTHORIZATION, CONTENT_ENCODING, COOKIE, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use tradewind_rules::filters::header_spelling::may_hold_api_key;

use super::fields::{members, split_list};
use super::unstored::Unstored;

/// Maximum header names in one `Vary`. Each cache hit reads all of these headers.
const MAX_NAMES: usize = 32;
/// The codings that `reduce_accept_encoding` keeps. In a bit set of codings, bit `n` is entry `n`.
const CODINGS: [&str; 3] = ["zstd", "br", "gzip"];
/// The `Accept-Encoding` value for each bit set of `CODINGS`.
const ACCEPTED: [&str; 8] =
    ["identity", "zstd", "br", "zstd, br", "gzip", "zstd, gzip", "br, gzip", "zstd, br, gzip"];

/// The request headers that a response varies on, and a digest of their values. The default matches
/// every request, as for a response without `Vary`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Variant {
    /// The names of the headers that the response varies on. Invariant: sorted, and without
    /// duplicates.
    names: Box<[HeaderName]>,
    /// Whether the response also varies on the request's API keys, and on their absence.
    varies_by_keys: bool,
    digest: [u8; 32],
}

impl Variant {
    pub(super) fn of(
        request: &HeaderMap,
        response: &HeaderMap,
        is_shared: bool,
    ) -> Result<Variant, Unstored> {
        let mut names = Vec::new();
        for member in members(response, &VARY) {
            let name = HeaderName::from_bytes(member).map_err(|_| Unstored::VaryStar)?;
            if !names.contains(&name) {
                names.push(name);
            }
            if member == b"*" || names.len() > MAX_NAMES {
                return Err(Unstored::VaryStar);
            }
        }

        if names.contains(&COOKIE) && request.contains_key(COOKIE) {
            return Err(Unstored::VaryCookie);
        }

        // Treat a compressed response as varying on `Accept-Encoding`. Some targets compress
        // without sending `Vary`, as nginx does by default.
        if response.contains_key(CONTENT_ENCODING) && !names.contains(&ACCEPT_ENCODING) {
            names.push(ACCEPT_ENCODING);
        }

        names.sort_by(|one, other| one.as_str().cmp(other.as_str()));
        let variant = Variant { names: names.into(), varies_by_keys: !is_shared, digest: [0; 32] };
        Ok(Variant { digest: variant.digest_for(request), ..variant })
    }

    /// The fields that `Vary` names, and `Accept-Encoding` if the response is compressed.
    pub fn names(&self) -> &[HeaderName] {
        &self.names
    }

    /// Whether the response also varies on the request's API keys.
    pub fn varies_by_keys(&self) -> bool {
        self.varies_by_keys
    }

    /// Whether both variants are selected by the same headers, whatever their values.
    pub fn is_selected_like(&self, other: &Variant) -> bool {
        self.varies_by_keys == other.varies_by_keys && self.names == other.names
    }

    /// The digest of the names and their values, which is zero without `Vary` and API keys.
    pub fn digest(&self) -> &[u8; 32] {
        &self.digest
    }

    /// Whether `request` has this variant's values in the headers that the response varies on.
    pub fn matches(&self, request: &HeaderMap) -> bool {
        self.digest == self.digest_for(request)
    }

    /// Hashes `request`'s values for the headers that select this variant. A lookup computes this
    /// once for all variants that are selected alike.
    pub fn digest_for(&self, request: &HeaderMap) -> [u8; 32] {
        let mut keys =
            if self.varies_by_keys { api_key_names(request).collect() } else { Vec::new() };
        keys.sort_unstable_by_key(|name| name.as_str());
        digest(&self.names, &keys, request)
    }
}

/// The names of the request headers that may hold an API key, in any order.
pub fn api_key_names(request: &HeaderMap) -> impl Iterator<Item = &HeaderName> {
    request.keys().filter(|name| may_hold_api_key(name.as_str()))
}

/// Reduces `Accept-Encoding` to zstd, br and gzip without weights, so that the many spellings of
/// clients lead to at most eight variants. A request without the field stays without it.
pub fn reduce_accept_encoding(outgoing: &mut HeaderMap) {
    if outgoing.contains_key(ACCEPT_ENCODING) {
        let accepted = ACCEPTED[accepted_codings(outgoing)];
        outgoing.insert(ACCEPT_ENCODING, HeaderValue::from_static(accepted));
    }
}

/// The set of `CODINGS` that a request accepts, as an index of `ACCEPTED`.
fn accepted_codings(request: &HeaderMap) -> usize {
    let mut accepted = 0;
    let mut refused = 0;
    for member in members(request, &ACCEPT_ENCODING) {
        let mut parts = member.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
        let name = parts.next().unwrap_or_default();
        let is_refused = parts.any(is_zero_weight);

        match CODINGS.iter().position(|it| name.eq_ignore_ascii_case(it.as_bytes())) {
            Some(bit) if is_refused => refused |= 1 << bit,
            Some(bit) => accepted |= 1 << bit,
            None if name == b"*" && !is_refused => accepted = ACCEPTED.len() - 1,
            None => {}
        }
    }

    accepted & !refused
}

fn is_zero_weight(parameter: &[u8]) -> bool {
    match parameter {
        [b'q' | b'Q', b'=', weight @ ..] => weight.iter().all(|byte| matches!(byte, b'0' | b'.')),
        _ => false,
    }
}

/// Hashes the named request headers, ignoring line splits and spaces around commas. Headers cannot
/// contain NUL or a line feed, so these bytes separate names and members unambiguously.
///
/// The values of `keys` are not lists, so they are hashed exactly.
fn digest(names: &[HeaderName], keys: &[&HeaderName], request: &HeaderMap) -> [u8; 32] {
    if names.is_empty() && keys.is_empty() {
        return [0; 32];
    }

    let mut hasher = blake3::Hasher::new();
    for name in names {
        hasher.update(name.as_str().as_bytes()).update(b"\0");
        if *name == ACCEPT_ENCODING {
            hasher.update(ACCEPTED[accepted_codings(request)].as_bytes());
        } else {
            for line in request.get_all(name) {
                hash_line(&mut hasher, name, line.as_bytes());
            }
        }
        hasher.update(b"\0");
    }

    for name in keys {
        hasher.update(b"\n").update(name.as_str().as_bytes()).update(b"\0");
        for line in request.get_all(*name) {
            hasher.update(line.as_bytes()).update(b"\n");
        }
        hasher.update(b"\0");
    }

    *hasher.finalize().as_bytes()
}

fn hash_line(hasher: &mut blake3::Hasher, name: &HeaderName, line: &[u8]) {
    if *name == AUTHORIZATION {
        hasher.update(line).update(b"\n");
        return;
    }

    for member in split_list(line) {
        if *name == ACCEPT_LANGUAGE {
            hasher.update(&member.to_ascii_lowercase());
        } else {
            hasher.update(member);
        }
        hasher.update(b"\n");
    }
}
