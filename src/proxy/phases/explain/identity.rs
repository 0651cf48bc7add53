//! The identity that the user asks `explain` to assume, by passing the header that authentication
//! would set.

use http::header::{HeaderName, HeaderValue};
use tradewind_rules::documents::explanation::StepResult;
use tradewind_rules::filters::request_key::HeaderKey;
use tradewind_rules::filters::{ReceivedRequest, TemplateHeaders};

use super::explanation::Trace;
use super::routed::RoutedRequest;

/// The values that authentication is assumed to set for one header.
pub(super) struct AssumedIdentity {
    headers: Vec<(HeaderName, HeaderValue)>,
    /// The client's address, which no key reads.
    client: HeaderValue,
}

impl AssumedIdentity {
    pub(super) fn of(request: &RoutedRequest<'_>, key: &HeaderKey) -> AssumedIdentity {
        let name = key.header();
        let values = request.parts.headers.get_all(name).iter();
        let headers = values.map(|value| (name.clone(), value.clone())).collect();
        AssumedIdentity { headers, client: HeaderValue::from_static("") }
    }

    /// The request as it would be after authentication.
    pub(super) fn received<'r>(&'r self, request: &'r RoutedRequest<'_>) -> ReceivedRequest<'r> {
        ReceivedRequest {
            parts: request.parts,
            client: &self.client,
            scheme: request.url.scheme,
            input: &request.input,
            template_headers: self,
        }
    }
}

impl TemplateHeaders for AssumedIdentity {
    fn first(&self, _: &str) -> &[u8] {
        &[]
    }

    fn identity(&self) -> &[(HeaderName, HeaderValue)] {
        &self.headers
    }
}

/// States the assumption that authentication sets `value`, if `key` is an identity. Returns the
/// result of a step that reads the key.
pub(super) fn assume(key: &HeaderKey, value: Option<&str>, trace: &mut Trace) -> StepResult {
    let HeaderKey::Identity(name) = key else { return StepResult::Passes };

    let note = format!(
        "`explain` takes the header {name} as the value that authentication sets; nodes ignore the \
         value that a client sends"
    );
    // Two filters may read the same header.
    if !trace.notes.contains(&note) {
        trace.notes.push(note);
        trace.assume(match value {
            Some(value) => format!("authentication sets {name} to `{value}`"),
            None => format!("authentication does not set {name} to a single value"),
        });
    }
    StepResult::Depends
}
