//! Error responses, and the error pages that replace their bodies.

use std::borrow::Cow;
use std::fmt::Debug;

use http::StatusCode;

/// A filter that replaces the body of an error response.
pub trait ReplaceError: Debug + Send + Sync {
    /// Returns the filter's page for this error, if it has one.
    fn page(&self, error: &ErrorResponse<'_>) -> Option<RenderedErrorPage>;
}

/// An error that a client is about to get.
pub struct ErrorResponse<'e> {
    pub status: StatusCode,
    /// Whether the error comes from a target.
    pub of_target: bool,
    /// Whether the client asks for JSON.
    pub as_json: bool,
    /// A human-readable description of the error.
    pub detail: &'e str,
    pub request_id: &'e str,
}

/// The body that replaces the body of an error response.
pub struct RenderedErrorPage {
    pub content_type: &'static str,
    pub body: String,
}

impl ErrorResponse<'_> {
    fn reason(&self) -> &'static str {
        self.status.canonical_reason().unwrap_or("Error")
    }

    pub(super) fn json(&self) -> RenderedErrorPage {
        // The format is that of Problem Details (RFC 9457).
        let body = serde_json::json!({
            "type": "about:blank",
            "title": self.reason(),
            "status": self.status.as_u16(),
            "detail": self.detail,
            "requestId": self.request_id,
        });
        RenderedErrorPage { content_type: "application/problem+json", body: body.to_string() }
    }

    /// Fills in the placeholders of an HTML page. Other text in braces is left alone, because style
    /// sheets use braces too.
    pub(super) fn filled(&self, html: &str) -> RenderedErrorPage {
        let status = self.status.as_str();
        let values = [
            ("{status}", status),
            ("{reason}", self.reason()),
            ("{detail}", self.detail),
            ("{requestId}", self.request_id),
        ];

        let mut body = String::with_capacity(html.len() + self.request_id.len());
        let mut rest = html;
        while let Some(at) = rest.find('{') {
            body.push_str(&rest[..at]);
            rest = &rest[at..];

            let found = values.iter().find(|(name, _)| rest.starts_with(name));
            let (taken, value) = match found {
                Some((name, value)) => (name.len(), escaped(value)),
                None => (1, Cow::Borrowed("{")),
            };
            body.push_str(&value);
            rest = &rest[taken..];
        }

        body.push_str(rest);
        RenderedErrorPage { content_type: "text/html; charset=utf-8", body }
    }
}

/// Escapes text for HTML. This is needed because the client may have chosen the request id.
fn escaped(text: &str) -> Cow<'_, str> {
    if !text.contains(['&', '<', '>', '"', '\'']) {
        return Cow::Borrowed(text);
    }

    let mut escaped = String::with_capacity(text.len() + 16);
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            other => escaped.push(other),
        }
    }
    Cow::Owned(escaped)
}
