//! The content codings of responses, and which of them a client accepts.

use std::fmt::Debug;

use http::header::ACCEPT_ENCODING;
use http::{HeaderMap, HeaderValue, StatusCode};

/// How a body is compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coding {
    Zstd,
    Brotli,
    Gzip,
}

/// Decides which responses are compressed.
pub trait CompressResponse: Debug + Send + Sync {
    /// Whether a response is compressed for clients that accept compression.
    ///
    /// A 304 usually states neither type nor length. For a 304, the result is therefore whether the
    /// corresponding 200 might have been compressed.
    fn is_suitable(&self, status: StatusCode, headers: &HeaderMap, length: Option<u64>) -> bool;

    /// The allowed codings, in order of preference.
    fn codings(&self) -> &[Coding];
}

/// The weights in a request's `Accept-Encoding` (RFC 9110, section 12.5.3). If several entries have
/// the same name, the first applies.
#[derive(Default)]
pub struct AcceptEncoding {
    /// The weight of each coding, in the order of `Coding::ALL`.
    codings: [Option<f32>; Coding::ALL.len()],
    any: Option<f32>,
    identity: Option<f32>,
}

impl Coding {
    /// All codings, in order of preference. zstd is the fastest for the size that it achieves.
    pub const ALL: [Coding; 3] = [Coding::Zstd, Coding::Brotli, Coding::Gzip];

    /// The coding's name in `Content-Encoding`.
    pub fn name(self) -> &'static str {
        match self {
            Coding::Zstd => "zstd",
            Coding::Brotli => "br",
            Coding::Gzip => "gzip",
        }
    }
}

impl AcceptEncoding {
    pub fn of(request: &HeaderMap) -> AcceptEncoding {
        let mut accepted = AcceptEncoding::default();
        for value in request.get_all(ACCEPT_ENCODING).iter().map(HeaderValue::as_bytes) {
            if value.is_ascii() {
                for entry in value.split(|byte| *byte == b',') {
                    accepted.add(entry);
                }
            }
        }
        accepted
    }

    fn add(&mut self, entry: &[u8]) {
        let end = entry.iter().position(|byte| *byte == b';').unwrap_or(entry.len());
        let (name, parameters) = entry.split_at(end);
        let name = name.trim_ascii();

        let is = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
        let index = match Coding::ALL.into_iter().find(|coding| is(coding.name())) {
            Some(coding) => &mut self.codings[coding as usize],
            None if is("*") => &mut self.any,
            None if is("identity") => &mut self.identity,
            None => return,
        };
        index.get_or_insert_with(|| weight(parameters).unwrap_or(1.0));
    }

    /// Returns the offered coding with the highest weight, and the first in a tie. Returns `None`
    /// if the client prefers an uncompressed response.
    pub fn best(&self, offered: &[Coding]) -> Option<Coding> {
        let mut best = None;
        let mut best_weight = 0.0;
        for coding in offered {
            let weight = self.codings[*coding as usize].or(self.any).unwrap_or(0.0);
            if weight > best_weight {
                best = Some(*coding);
                best_weight = weight;
            }
        }

        if self.identity.is_some_and(|weight| weight > best_weight) {
            return None;
        }
        best
    }

    /// Whether the client would get this coding if it were the only one offered.
    pub fn accepts(&self, coding: Coding) -> bool {
        self.best(&[coding]).is_some()
    }
}

/// Parses `q=` in the parameters of an `Accept-Encoding` entry.
fn weight(parameters: &[u8]) -> Option<f32> {
    let mut parts = parameters.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
    parts.find_map(|part| str::from_utf8(part.strip_prefix(b"q=")?).ok()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_negotiation_follows_client_then_server_preference() {
        for (accepted, coding) in [
            ("gzip, deflate, br, zstd", Some(Coding::Zstd)),
            ("gzip, deflate, br", Some(Coding::Brotli)),
            ("gzip;q=1.0, br;q=0.5", Some(Coding::Gzip)),
            ("GZIP", Some(Coding::Gzip)),
            ("*", Some(Coding::Zstd)),
            ("*;q=0.1, zstd;q=0", Some(Coding::Brotli)),
            ("gzip;q=0", None),
            ("gzip ; level=1 ; q=0, gzip", None),
            ("identity, gzip;q=0.5", None),
            ("deflate", None),
            ("", None),
        ] {
            let value = HeaderValue::from_static(accepted);
            let request = HeaderMap::from_iter([(ACCEPT_ENCODING, value)]);
            assert_eq!(AcceptEncoding::of(&request).best(&Coding::ALL), coding, "{accepted}");
        }

        assert_eq!(AcceptEncoding::of(&HeaderMap::new()).best(&Coding::ALL), None);
    }
}
