//! `compression`: which responses are compressed, and with which coding.
//!
//! The body is compressed in `proxy/exchange/body/compressed.rs`.

use std::borrow::Cow;
use std::sync::Arc;

use http::StatusCode;
use http::header::{
    ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE,
    CONTENT_TYPE, ETAG, HeaderMap, HeaderName, HeaderValue,
};

use crate::filters::active::Activation;
use crate::filters::coding::{Coding, CompressResponse};
use crate::filters::kind::{Kind, Reading};
use crate::filters::vary::vary_by;
use crate::model::limits::CONDITIONS;
use crate::model::rule::{Filter, FilterSettings, same};
use crate::schema::problems::{Findings, Flaw, quoted};
use crate::schema::quantity::Size;
use crate::schema::section::{Normal, Section};

pub(crate) const KIND: Kind =
    Kind { name: "compression", needs_targets: false, repeats: false, read, activate };

/// What `compression` says.
#[derive(Clone, Debug, PartialEq)]
struct Compression {
    /// In lower case; none means the usual ones.
    types: Vec<String>,
    least: u64,
    /// The best first.
    codings: Vec<Coding>,
}

fn read(
    settings: &mut Section<'_>,
    _: &mut Reading<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let types = settings.read_list("types", CONDITIONS, media_type, findings);
    let least = settings.read("minSize", Size::parse, findings).map_or(LEAST, |size| size.0);
    let codings = settings.read_words("codings", ALL.len(), coding, findings);
    let codings = if codings.is_empty() { ALL.to_vec() } else { codings };
    Some(Filter::Other(Arc::new(Compression { types, least, codings })))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(compression) = filter.settings::<Compression>() {
        activation.compress(Arc::new(compression.clone()));
    }
}

impl FilterSettings for Compression {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}

impl CompressResponse for Compression {
    fn choose(
        &self,
        request: &HeaderMap,
        (status, headers): (StatusCode, &mut HeaderMap),
        length: Option<u64>,
    ) -> Option<Coding> {
        let wanted = self.preferred(request);
        if status == StatusCode::NOT_MODIFIED {
            // What it was compared with is the compressed one.
            if wanted.is_some() {
                weaken(headers);
            }
            return None;
        }
        if !self.is_suitable(status, headers, length) {
            return None;
        }
        vary_by(headers, &ACCEPT_ENCODING);
        let coding = wanted?;
        weaken(headers);
        for name in OF_THE_BYTES {
            headers.remove(name);
        }
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static(coding.name()));
        Some(coding)
    }
}

impl Compression {
    /// Whether the response can be compressed for anybody.
    fn is_suitable(&self, status: StatusCode, headers: &HeaderMap, length: Option<u64>) -> bool {
        let is_whole = !matches!(
            status,
            StatusCode::NO_CONTENT | StatusCode::RESET_CONTENT | StatusCode::PARTIAL_CONTENT
        ) && !status.is_informational()
            && !headers.contains_key(CONTENT_RANGE);
        let may_change = !headers.contains_key(CONTENT_ENCODING)
            && !has_word(headers, &CACHE_CONTROL, "no-transform");
        let is_large = length.is_none_or(|length| length >= self.least);
        is_whole && may_change && is_large && self.has_type(headers)
    }

    fn has_type(&self, headers: &HeaderMap) -> bool {
        let Some(kind) = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()) else {
            return false;
        };
        let kind = kind.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        if kind == "text/event-stream" || kind.starts_with("application/grpc") {
            return false;
        }
        if self.types.is_empty() {
            let is_structured = kind.ends_with("+json") || kind.ends_with("+xml");
            return kind.starts_with("text/") || is_structured || USUAL.contains(&&*kind);
        }
        self.types.iter().any(|known| match known.strip_suffix('*') {
            Some(beginning) => kind.starts_with(beginning),
            None => *known == kind,
        })
    }

    /// The coding that the client likes best, and of those the first one here. None if it prefers none.
    fn preferred(&self, request: &HeaderMap) -> Option<Coding> {
        let mut weights: Vec<(&str, f32)> = Vec::new();
        for value in request.get_all(ACCEPT_ENCODING) {
            for entry in value.to_str().unwrap_or_default().split(',') {
                let mut parts = entry.split(';').map(str::trim);
                let name = parts.next().unwrap_or_default();
                let weight = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok());
                weights.push((name, weight.unwrap_or(1.0)));
            }
        }
        let weight = |name: &str| {
            let of = |name: &str| {
                weights.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|it| it.1)
            };
            of(name).or_else(|| of("*"))
        };
        let mut best: Option<(Coding, f32)> = None;
        for coding in &self.codings {
            let Some(weight) = weight(coding.name()).filter(|weight| *weight > 0.0) else {
                continue;
            };
            if best.is_none_or(|(_, known)| weight > known) {
                best = Some((*coding, weight));
            }
        }
        let (coding, liked) = best?;
        let plain = weights.iter().find(|(name, _)| name.eq_ignore_ascii_case("identity"));
        plain.is_none_or(|(_, weight)| *weight <= liked).then_some(coding)
    }
}

/// The compressed bytes are others: they only mean the same (RFC 9110, section 8.8.1).
fn weaken(headers: &mut HeaderMap) {
    let weak = headers.get(ETAG).and_then(|tag| {
        let is_strong = tag.as_bytes().starts_with(b"\"");
        is_strong.then(|| HeaderValue::from_bytes(&[b"W/", tag.as_bytes()].concat()).ok())?
    });
    if let Some(weak) = weak {
        headers.insert(ETAG, weak);
    }
}

fn has_word(headers: &HeaderMap, name: &HeaderName, word: &str) -> bool {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|said| said.trim().eq_ignore_ascii_case(word))
}

fn coding(text: &str) -> Result<Coding, Flaw> {
    let names = ALL.map(Coding::name);
    ALL.into_iter().find(|coding| coding.name() == text).ok_or_else(|| {
        let flaw = Flaw::new(format!("{} is not one of {}", quoted(text), names.join(", ")));
        flaw.suggest(text, &names, &[("brotli", "br"), ("zstandard", "zstd")])
    })
}

impl Normal for Coding {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.name())
    }
}

/// Reads `text/css`, or `text/*` for all of a kind.
fn media_type(text: &str) -> Result<String, Flaw> {
    let is_token = |part: &str| part == "*" || crate::schema::text::is_token(part);
    match text.split_once('/') {
        Some((kind, name)) if kind != "*" && is_token(kind) && is_token(name) => {
            Ok(text.to_ascii_lowercase())
        }
        _ => {
            let flaw = Flaw::new(format!("{} is not a media type", quoted(text)));
            Err(flaw.hint("write it such as text/css or text/*"))
        }
    }
}

/// The best first: zstd takes the least time for its size.
const ALL: [Coding; 3] = [Coding::Zstd, Coding::Brotli, Coding::Gzip];
/// Smaller bodies hardly need fewer packets.
const LEAST: u64 = 1_024;
/// What is compressed besides text and what ends in +json and +xml.
const USUAL: [&str; 9] = [
    "application/javascript",
    "application/json",
    "application/vnd.ms-fontobject",
    "application/wasm",
    "application/x-javascript",
    "application/xml",
    "font/otf",
    "font/ttf",
    "image/x-icon",
];
/// Fields that are about the bytes as they were.
const OF_THE_BYTES: [HeaderName; 6] = [
    ACCEPT_RANGES,
    CONTENT_LENGTH,
    HeaderName::from_static("content-digest"),
    HeaderName::from_static("content-md5"),
    HeaderName::from_static("digest"),
    HeaderName::from_static("repr-digest"),
];

#[cfg(test)]
mod tests {
    use http::Response;
    use http::header::VARY;

    use super::*;

    fn usual() -> Compression {
        Compression { types: Vec::new(), least: LEAST, codings: ALL.to_vec() }
    }

    #[test]
    fn the_client_has_the_choice_and_then_the_node() {
        let chosen = |accepted: &'static str| {
            let value = HeaderValue::from_static(accepted);
            usual().preferred(&HeaderMap::from_iter([(ACCEPT_ENCODING, value)]))
        };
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
            assert_eq!(chosen(accepted), coding, "{accepted}");
        }
        assert_eq!(usual().preferred(&HeaderMap::new()), None);
    }

    #[test]
    fn only_suitable_responses_are_compressed() {
        let asked = HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static("gzip"))]);
        let of = |status: u16, fields: &[(&str, &str)], length| {
            let mut response = Response::builder().status(status);
            for (name, value) in fields {
                response = response.header(*name, *value);
            }
            let mut response = response.body(()).unwrap();
            let status = response.status();
            let coding = usual().choose(&asked, (status, response.headers_mut()), length);
            (coding.is_some(), response.headers().contains_key(VARY), response)
        };
        let html = ("content-type", "text/html; charset=utf-8");
        let (is_compressed, varies, response) =
            of(200, &[html, ("etag", "\"x\""), ("content-length", "5000")], Some(5_000));
        assert!(is_compressed && varies);
        assert_eq!(response.headers()[ETAG], "W/\"x\"");
        assert_eq!(response.headers()[CONTENT_ENCODING], "gzip");
        assert!(!response.headers().contains_key(CONTENT_LENGTH));
        assert!(of(404, &[html], None).0);
        for (status, fields, length) in [
            (200, vec![html], Some(100)),
            (206, vec![html], None),
            (204, vec![html], None),
            (200, vec![html, ("content-encoding", "br")], None),
            (200, vec![html, ("cache-control", "public, No-Transform")], None),
            (200, vec![("content-type", "text/event-stream")], None),
            (200, vec![("content-type", "application/grpc+json")], None),
            (200, vec![("content-type", "image/png")], None),
            (200, vec![], None),
        ] {
            let (is_compressed, varies, _) = of(status, &fields, length);
            assert!(!is_compressed && !varies, "{status} {fields:?}");
        }
        let (_, _, unchanged) = of(304, &[("etag", "\"x\"")], None);
        assert_eq!(unchanged.headers()[ETAG], "W/\"x\"");
    }
}
