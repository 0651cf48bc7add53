//! An error that a client is about to get, and the page in its place.

use std::borrow::Cow;
use std::fmt::Debug;

use http::StatusCode;

/// What a filter does with an error.
pub trait ReplaceError: Debug + Send + Sync {
    /// The page in its place, if there is one.
    fn page(&self, error: &ErrorResponse<'_>) -> Option<Page>;
}

/// An error that a client is about to get.
pub struct ErrorResponse<'e> {
    pub status: StatusCode,
    /// Whether a target has responded with it.
    pub of_target: bool,
    /// Whether the client asks for JSON.
    pub as_json: bool,
    /// What went wrong, for people.
    pub detail: &'e str,
    pub request_id: &'e str,
}

/// What a client gets in place of the body of an error.
pub struct Page {
    pub content_type: &'static str,
    pub body: String,
}

impl ErrorResponse<'_> {
    fn reason(&self) -> &'static str {
        self.status.canonical_reason().unwrap_or("Error")
    }

    pub(super) fn json(&self) -> Page {
        // RFC 9457.
        let body = serde_json::json!({
            "type": "about:blank",
            "title": self.reason(),
            "status": self.status.as_u16(),
            "detail": self.detail,
            "requestId": self.request_id,
        });
        Page { content_type: "application/problem+json", body: body.to_string() }
    }

    /// A page with what is known of the error. Only these names count: style sheets have braces, too.
    pub(super) fn filled(&self, html: &str) -> Page {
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
            let (taken, value) =
                found.map_or((1, Cow::Borrowed("{")), |(name, value)| (name.len(), escaped(value)));
            body.push_str(&value);
            rest = &rest[taken..];
        }
        body.push_str(rest);
        Page { content_type: "text/html; charset=utf-8", body }
    }
}

/// A text within HTML: the client may have chosen its request id.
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
