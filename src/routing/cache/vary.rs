//! `Vary`: which request fields select a stored response (RFC 9111, section 4.1).
//!
//! A variant keeps only a digest of the values, so it has a fixed size and holds no credentials.

use http::header::{
    ACCEPT_ENCODING, ACCEPT_LANGUAGE, AUTHORIZATION, CONTENT_ENCODING, COOKIE, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue};

use super::fields::{members, split_list};
use super::unstored::Unstored;

/// Maximum header names in one `Vary`. Each cache hit reads all of these headers.
const MAX_NAMES: usize = 32;
/// The codings that `reduce_accept_encoding` keeps. In a bit set of codings, bit `n` is entry `n`.
const CODINGS: [&str; 3] = ["zstd", "br", "gzip"];
/// The `Accept-Encoding` value for each bit set of `CODINGS`.
const ACCEPTED: [&str; 8] =
    ["identity", "zstd", "br", "zstd, br", "gzip", "zstd, gzip", "br, gzip", "zstd, br, gzip"];

/// The fields of a request as its target receives them.
pub trait RequestFields {
    /// Calls `visit` with each line of the field, in order.
    fn values(&self, name: &HeaderName, visit: &mut dyn FnMut(&[u8]));
}

/// The request headers that a response varies on, and a digest of their values. The default matches
/// every request, as for a response without `Vary`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Variant {
    /// The names of the headers that the response varies on. Invariant: sorted, and without
    /// duplicates.
    names: Box<[HeaderName]>,
    digest: [u8; 32],
}

impl RequestFields for HeaderMap {
    fn values(&self, name: &HeaderName, visit: &mut dyn FnMut(&[u8])) {
        for line in self.get_all(name) {
            visit(line.as_bytes());
        }
    }
}

impl Variant {
    pub(super) fn of(
        request: &dyn RequestFields,
        response: &HeaderMap,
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

        if names.contains(&COOKIE) && has_field(request, &COOKIE) {
            return Err(Unstored::VaryCookie);
        }

        // Treat a compressed response as varying on `Accept-Encoding`. Some targets compress
        // without sending `Vary`, as nginx does by default.
        if response.contains_key(CONTENT_ENCODING) && !names.contains(&ACCEPT_ENCODING) {
            names.push(ACCEPT_ENCODING);
        }

        names.sort_by(|one, other| one.as_str().cmp(other.as_str()));
        Ok(Variant { digest: digest(&names, request), names: names.into() })
    }

    /// The fields that `Vary` names, and `Accept-Encoding` if the response is compressed.
    pub fn names(&self) -> &[HeaderName] {
        &self.names
    }

    /// The digest of the names and their values, which is zero without `Vary`.
    pub fn digest(&self) -> &[u8; 32] {
        &self.digest
    }

    /// Whether `request` has this variant's values in the headers that the response varies on.
    pub fn matches(&self, request: &dyn RequestFields) -> bool {
        self.names.is_empty() || self.digest == digest(&self.names, request)
    }

    /// Hashes `request`'s values for this variant's header names. A lookup computes this once for
    /// all variants with the same names.
    pub fn digest_for(&self, request: &dyn RequestFields) -> [u8; 32] {
        digest(&self.names, request)
    }
}

/// Reduces `Accept-Encoding` to zstd, br and gzip without weights, so that the many spellings of
/// clients lead to at most eight variants. A request without the field stays without it.
pub fn reduce_accept_encoding(outgoing: &mut HeaderMap) {
    if outgoing.contains_key(ACCEPT_ENCODING) {
        let accepted = ACCEPTED[accepted_codings(&*outgoing)];
        outgoing.insert(ACCEPT_ENCODING, HeaderValue::from_static(accepted));
    }
}

/// The set of `CODINGS` that a request accepts, as an index of `ACCEPTED`.
fn accepted_codings(request: &dyn RequestFields) -> usize {
    let mut accepted = 0;
    let mut refused = 0;
    request.values(&ACCEPT_ENCODING, &mut |line| {
        for member in split_list(line) {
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
    });

    accepted & !refused
}

fn is_zero_weight(parameter: &[u8]) -> bool {
    match parameter {
        [b'q' | b'Q', b'=', weight @ ..] => weight.iter().all(|byte| matches!(byte, b'0' | b'.')),
        _ => false,
    }
}

fn has_field(request: &dyn RequestFields, name: &HeaderName) -> bool {
    let mut is_present = false;
    request.values(name, &mut |_| is_present = true);
    is_present
}

/// Hashes the named request headers, ignoring line splits and spaces around commas. Headers cannot
/// contain NUL or a line feed, so these bytes separate names and members unambiguously.
fn digest(names: &[HeaderName], request: &dyn RequestFields) -> [u8; 32] {
    if names.is_empty() {
        return [0; 32];
    }

    let mut hasher = blake3::Hasher::new();
    for name in names {
        hasher.update(name.as_str().as_bytes()).update(b"\0");
        if *name == ACCEPT_ENCODING {
            hasher.update(ACCEPTED[accepted_codings(request)].as_bytes());
        } else {
            request.values(name, &mut |line| hash_line(&mut hasher, name, line));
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
