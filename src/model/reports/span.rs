//! A span of a distributed trace, and the context that connects spans of different programs.
//!
//! The context travels in the `traceparent` header (W3C Trace Context).

use crate::moment::Moment;

/// One timed operation in a distributed trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// The id of the trace.
    pub trace: u128,
    /// The id of the span, which is never 0.
    pub id: u64,
    /// The id of the parent span, or 0 for a root span.
    pub parent: u64,
    /// A low-cardinality name, such as `GET shop-api`.
    pub name: String,
    /// Whether the span is for a received or a sent request.
    pub kind: SpanKind,
    /// When the operation began.
    pub begun: Moment,
    /// When the operation ended.
    pub ended: Moment,
    /// The span's attributes, named by OpenTelemetry's semantic conventions.
    pub attributes: Vec<(&'static str, SpanValue)>,
    /// The error, if the operation failed.
    pub error: Option<String>,
}

/// The role of a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanKind {
    /// A request that this program answers.
    Server,
    /// A request that this program sends.
    Client,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpanValue {
    /// A text.
    Text(String),
    /// A number.
    Number(i64),
}

/// The trace context that the `traceparent` header propagates between programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceContext {
    /// The id of the trace.
    pub trace: u128,
    /// The id of the span that is the parent of the receiver's spans.
    pub parent: u64,
    /// Whether the spans of this trace are recorded.
    pub is_sampled: bool,
}

impl TraceContext {
    /// Parses a `traceparent` header. Returns `None` if it is malformed, in which case the caller
    /// starts a new trace.
    pub fn parse(text: &[u8]) -> Option<TraceContext> {
        let text = std::str::from_utf8(text).ok()?;
        let (version, rest) = text.split_at_checked(2)?;
        let is_lower = |part: &str| part.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));

        // Later versions of the header may append further fields.
        let known = rest.get(..53)?;
        let ends = rest.len() == 53 || (version != "00" && rest.as_bytes()[53] == b'-');
        let mut parts = known.split('-');
        let (Some(""), Some(trace), Some(parent), Some(flags), None) =
            (parts.next(), parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return None;
        };

        let is_whole = (trace.len(), parent.len(), flags.len()) == (32, 16, 2);
        let parts = [version, trace, parent, flags];
        if !ends || !is_whole || version == "ff" || !parts.iter().all(|part| is_lower(part)) {
            return None;
        }

        let trace = u128::from_str_radix(trace, 16).ok().filter(|trace| *trace != 0)?;
        let parent = u64::from_str_radix(parent, 16).ok().filter(|parent| *parent != 0)?;
        let is_sampled = u8::from_str_radix(flags, 16).ok()? & 1 == 1;
        Some(TraceContext { trace, parent, is_sampled })
    }
}

/// Formats the context as the value of a `traceparent` header.
impl std::fmt::Display for TraceContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let TraceContext { trace, parent, is_sampled } = self;
        write!(f, "00-{trace:032x}-{parent:016x}-{:02x}", u8::from(*is_sampled))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traceparent_parsing_follows_w3c_spec() {
        let example = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        let context = TraceContext::parse(example.as_bytes()).unwrap();
        assert!(context.is_sampled && context.parent == 0xb7ad_6b71_6920_3331);
        assert_eq!(context.to_string(), example);
        let later = format!("cc{}-more", &example[2..]);
        assert_eq!(TraceContext::parse(later.as_bytes()), Some(context));
    }

    #[test]
    fn malformed_traceparent_is_rejected() {
        let example = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        for wrong in [
            "",
            "00",
            &example[..54],
            &format!("{example}-more"),
            &format!("{example}0"),
            &format!("ff{}", &example[2..]),
            &example.to_uppercase(),
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "00-0af7651916cd43dd8448eb211c80319-cb7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-0é",
        ] {
            assert_eq!(TraceContext::parse(wrong.as_bytes()), None, "{wrong}");
        }
    }
}
