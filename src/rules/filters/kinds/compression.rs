//! `compression`: which responses are compressed, and with which coding.
//!
//! The body is compressed in `proxy/exchange/body/compressed.rs`.

use std::borrow::Cow;
use std::sync::Arc;

use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_ENCODING, CONTENT_RANGE, CONTENT_TYPE, HeaderMap};
use tradewind_model::limits::CONDITIONS;
use tradewind_model::rule::{Filter, FilterSettings, same};

use crate::filters::active::Activation;
use crate::filters::coding::{Coding, CompressResponse};
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::{Findings, InvalidValue, quoted};
use crate::syntax::quantity::Size;
use crate::syntax::section::{Normal, Section};

pub(crate) const KIND: FilterKind = FilterKind {
    name: "compression",
    effect: FilterEffect::Modifies,
    inheritance: Inheritance::MostSpecific,
    allowed_in: AllowedIn::AllButReady,
    with_passthrough: WithPassthrough::Refused,
    in_annotation: true,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: false,
    read,
    activate,
    describe,
};

/// The settings of the `compression` filter.
#[derive(Clone, Debug, PartialEq)]
struct Compression {
    /// The media types to compress, in lower case. An empty list selects the default types.
    types: Vec<String>,
    /// The size in bytes of the smallest body that is compressed.
    least: u64,
    /// The allowed codings, in order of preference.
    codings: Vec<Coding>,
}

fn read(
    settings: &mut Section<'_>,
    _: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let types = settings.read_list("types", CONDITIONS, media_type, findings);
    let least =
        settings.read("minSize", Size::parse, findings).map_or(DEFAULT_MIN_BYTES, |size| size.0);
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
        ) && !status.is_informational();
        if !is_whole || length.is_some_and(|length| length < self.least) {
            return false;
        }

        // Check the headers in one pass, which costs less than a look-up for each name.
        let mut kind = None;
        for (name, value) in headers {
            match *name {
                CONTENT_RANGE | CONTENT_ENCODING => return false,
                CACHE_CONTROL if forbids_changes(value.as_bytes()) => return false,
                CONTENT_TYPE => kind = kind.or(Some(value)),
                _ => {}
            }
        }

        kind.map_or(status == StatusCode::NOT_MODIFIED, |kind| self.has_type(kind.as_bytes()))
    }

    fn codings(&self) -> &[Coding] {
        &self.codings
    }
}

impl Compression {
    fn has_type(&self, content_type: &[u8]) -> bool {
        let end = memchr::memchr(b';', content_type).unwrap_or(content_type.len());
        let kind = content_type[..end].trim_ascii();

        let is = |text: &str| kind.eq_ignore_ascii_case(text.as_bytes());
        let begins = |text: &str| {
            kind.get(..text.len()).is_some_and(|it| it.eq_ignore_ascii_case(text.as_bytes()))
        };
        let ends = |text: &str| {
            let start = kind.len().saturating_sub(text.len());
            kind[start..].eq_ignore_ascii_case(text.as_bytes())
        };

        if !content_type.is_ascii() || is("text/event-stream") || begins("application/grpc") {
            return false;
        }
        if self.types.is_empty() {
            return begins("text/")
                || ends("+json")
                || ends("+xml")
                || DEFAULT_TYPES.into_iter().any(is);
        }
        self.types.iter().any(|known| known.strip_suffix('*').map_or_else(|| is(known), begins))
    }
}

/// Whether a line of `Cache-Control` has `no-transform`.
fn forbids_changes(directives: &[u8]) -> bool {
    let is_no_transform =
        |directive: &[u8]| directive.trim_ascii().eq_ignore_ascii_case(NO_TRANSFORM);
    directives.len() >= NO_TRANSFORM.len()
        && directives.split(|byte| *byte == b',').any(is_no_transform)
}

fn coding(text: &str) -> Result<Coding, InvalidValue> {
    let names = Coding::ALL.map(Coding::name);
    Coding::ALL.into_iter().find(|coding| coding.name() == text).ok_or_else(|| {
        let error =
            InvalidValue::new(format!("{} is not one of {}", quoted(text), names.join(", ")));
        error.suggest(text, &names, &[("brotli", "br"), ("zstandard", "zstd")])
    })
}

impl Normal for Coding {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.name())
    }
}

/// Reads a media type such as `text/css`, or a wildcard such as `text/*`.
fn media_type(text: &str) -> Result<String, InvalidValue> {
    let is_token = |part: &str| part == "*" || crate::syntax::text::is_token(part);
    match text.split_once('/') {
        Some((kind, name)) if kind != "*" && is_token(kind) && is_token(name) => {
            Ok(text.to_ascii_lowercase())
        }
        _ => {
            let error = InvalidValue::new(format!("{} is not a valid media type", quoted(text)));
            Err(error.hint("use a media type such as text/css or text/*"))
        }
    }
}

const NO_TRANSFORM: &[u8] = b"no-transform";
/// The default of `minSize`. Compressing a smaller body hardly saves any packets.
const DEFAULT_MIN_BYTES: u64 = 1_024;
/// The media types that are compressed by default, besides `text/*`, `*+json` and `*+xml`.
const DEFAULT_TYPES: [&str; 9] = [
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
    fn only_eligible_responses_are_compressed() {
        let usual = Compression {
            types: Vec::new(),
            least: DEFAULT_MIN_BYTES,
            codings: Coding::ALL.to_vec(),
        };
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
            (200, vec![html, ("content-range", "bytes 0-9/10")], None, false),
            (200, vec![html, ("cache-control", "no-transform")], None, false),
            (200, vec![html, ("cache-control", "public, max-age=60")], None, true),
            (200, vec![("content-type", "Text/Event-Stream ; charset=utf-8")], None, false),
            (200, vec![("content-type", "Application/JSON")], None, true),
            (200, vec![("content-type", "image/svg+XML")], None, true),
            (200, vec![("content-type", "xml")], None, false),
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
