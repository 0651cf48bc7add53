//! `compression`: which responses are compressed, and with which coding.
//!
//! The body is compressed in `proxy/exchange/body/compressed.rs`.

use std::borrow::Cow;
use std::sync::Arc;

use http::StatusCode;
use http::header::{
    CACHE_CONTROL, CONTENT_ENCODING, CONTENT_RANGE, CONTENT_TYPE, HeaderMap, HeaderName,
};

use crate::filters::active::Activation;
use crate::filters::coding::{Coding, CompressResponse};
use crate::filters::kind::{Kind, Reading};
use crate::model::limits::CONDITIONS;
use crate::model::rule::{Filter, FilterSettings, same};
use crate::schema::problems::{Findings, Flaw, quoted};
use crate::schema::quantity::Size;
use crate::schema::section::{Normal, Section};

pub(crate) const KIND: Kind =
    Kind { name: "compression", needs_targets: false, repeats: false, read, activate, describe };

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
    let codings = settings.read_words("codings", Coding::ALL.len(), coding, findings);
    let codings = if codings.is_empty() { Coding::ALL.to_vec() } else { codings };
    Some(Filter::Other(Arc::new(Compression { types, least, codings })))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(compression) = filter.settings::<Compression>() {
        activation.compress(Arc::new(compression.clone()));
    }
}

fn describe(filter: &Filter) -> Option<String> {
    filter.settings::<Compression>().map(|_| "compresses responses".to_owned())
}

impl FilterSettings for Compression {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}

impl CompressResponse for Compression {
    fn is_suitable(&self, status: StatusCode, headers: &HeaderMap, length: Option<u64>) -> bool {
        let is_whole = !matches!(
            status,
            StatusCode::NO_CONTENT | StatusCode::RESET_CONTENT | StatusCode::PARTIAL_CONTENT
        ) && !status.is_informational()
            && !headers.contains_key(CONTENT_RANGE);
        let may_change = !headers.contains_key(CONTENT_ENCODING)
            && !has_word(headers, &CACHE_CONTROL, "no-transform");
        let is_large = length.is_none_or(|length| length >= self.least);
        let omits_type = status == StatusCode::NOT_MODIFIED && !headers.contains_key(CONTENT_TYPE);
        is_whole && may_change && is_large && (omits_type || self.has_type(headers))
    }

    fn codings(&self) -> &[Coding] {
        &self.codings
    }
}

impl Compression {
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
}

fn has_word(headers: &HeaderMap, name: &HeaderName, word: &str) -> bool {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|said| said.trim().eq_ignore_ascii_case(word))
}

fn coding(text: &str) -> Result<Coding, Flaw> {
    let names = Coding::ALL.map(Coding::name);
    Coding::ALL.into_iter().find(|coding| coding.name() == text).ok_or_else(|| {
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

#[cfg(test)]
mod tests {
    use http::Response;

    use super::*;

    #[test]
    fn only_suitable_responses_are_compressed() {
        let usual = Compression { types: Vec::new(), least: LEAST, codings: Coding::ALL.to_vec() };
        let html = ("content-type", "text/html; charset=utf-8");
        for (status, fields, length, expected) in [
            (200, vec![html], Some(5_000), true),
            (404, vec![html], None, true),
            (304, vec![], None, true),
            (304, vec![("content-type", "image/png")], None, false),
            (200, vec![html], Some(100), false),
            (206, vec![html], None, false),
            (204, vec![html], None, false),
            (200, vec![html, ("content-encoding", "br")], None, false),
            (200, vec![html, ("cache-control", "public, No-Transform")], None, false),
            (200, vec![("content-type", "text/event-stream")], None, false),
            (200, vec![("content-type", "application/grpc+json")], None, false),
            (200, vec![("content-type", "image/png")], None, false),
            (200, vec![], None, false),
        ] {
            let mut response = Response::builder().status(status);
            for (name, value) in &fields {
                response = response.header(*name, *value);
            }
            let response = response.body(()).unwrap();
            let is_suitable = usual.is_suitable(response.status(), response.headers(), length);
            assert_eq!(is_suitable, expected, "{status} {fields:?}");
        }
    }
}
