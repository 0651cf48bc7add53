//! Removes header fields by a condition on their names.

use http::header::{HeaderMap, HeaderName};

/// Removes all matching fields. Usually there are none, so one pass costs less than a look-up for
/// each name.
pub fn remove_matching(headers: &mut HeaderMap, matches: impl Fn(&HeaderName) -> bool) {
    while let Some(name) = headers.keys().find(|name| matches(name)).cloned() {
        headers.remove(name);
    }
}
