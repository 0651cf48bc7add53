//! Removes header fields by a condition on their names.

use http::header::{HeaderMap, HeaderName};

/// Removes all headers whose name matches. Usually there are none, so one pass over the headers
/// costs less than looking up each unwanted name.
pub fn remove_matching(headers: &mut HeaderMap, matches: impl Fn(&HeaderName) -> bool) {
    while let Some(name) = headers.keys().find(|name| matches(name)).cloned() {
        headers.remove(name);
    }
}
