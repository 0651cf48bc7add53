//! The content codings of responses, and which of them a client accepts.

use std::fmt::Debug;

use http::header::ACCEPT_ENCODING;
use http::{HeaderMap, StatusCode};

/// How a body is compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coding {
    Zstd,
    Brotli,
    Gzip,
}

/// Decides which responses are compressed.
pub(crate) trait CompressResponse: Debug + Send + Sync {
    /// Whether a response with a body of this length is compressed for clients that accept it. For a
    /// 304, whether its 200 may be: a 304 usually states neither type nor length.
    fn is_suitable(&self, status: StatusCode, headers: &HeaderMap, length: Option<u64>) -> bool;

    /// The codings that it may use, the best one first.
    fn codings(&self) -> &[Coding];
}

/// The entries of a request's `Accept-Encoding`, with their weights (RFC 9110, section 12.5.3).
pub(crate) struct AcceptEncoding<'h>(Vec<(&'h str, f32)>);

impl Coding {
    /// The best one first: zstd takes the least time for its size.
    pub(crate) const ALL: [Coding; 3] = [Coding::Zstd, Coding::Brotli, Coding::Gzip];

    /// Its name in `Content-Encoding`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Coding::Zstd => "zstd",
            Coding::Brotli => "br",
            Coding::Gzip => "gzip",
        }
    }
}

impl<'h> AcceptEncoding<'h> {
    pub(crate) fn of(request: &'h HeaderMap) -> AcceptEncoding<'h> {
        let mut weights = Vec::new();
        for value in request.get_all(ACCEPT_ENCODING) {
            for entry in value.to_str().unwrap_or_default().split(',') {
                let mut parts = entry.split(';').map(str::trim);
                let name = parts.next().unwrap_or_default();
                let weight = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok());
                weights.push((name, weight.unwrap_or(1.0)));
            }
        }
        AcceptEncoding(weights)
    }

    /// The offered coding that the client likes best, and of several the first one. `None` if the
    /// client prefers an uncompressed response.
    pub(crate) fn best(&self, offered: &[Coding]) -> Option<Coding> {
        let mut best = None;
        let mut best_weight = 0.0;
        for coding in offered {
            let weight = self.weight(coding.name()).or_else(|| self.weight("*")).unwrap_or(0.0);
            if weight > best_weight {
                best = Some(*coding);
                best_weight = weight;
            }
        }
        if self.weight("identity").is_some_and(|weight| weight > best_weight) {
            return None;
        }
        best
    }

    /// Whether the client would get this coding if there were no other.
    pub(crate) fn accepts(&self, coding: Coding) -> bool {
        self.best(&[coding]).is_some()
    }

    fn weight(&self, name: &str) -> Option<f32> {
        let entry = self.0.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        entry.map(|(_, weight)| *weight)
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn the_client_has_the_choice_and_then_the_node() {
        for (accepted, coding) in [
            ("gzip, deflate, br, zstd", Some(Coding::Zstd)),
            ("gzip, deflate, br", Some(Coding::Brotli)),
            ("gzip;q=1.0, br;q=0.5", Some(Coding::Gzip)),
            ("GZIP", Some(Coding::Gzip)),
            ("*", Some(Coding::Zstd)),
            ("*;q=0.1, zstd;q=0", Some(Coding::Brotli)),
            ("gzip;q=0", None),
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
