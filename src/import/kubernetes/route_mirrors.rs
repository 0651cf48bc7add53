//! Translates the `RequestMirror` filter of the Gateway API.

use serde_json::json;
use tradewind_rules::syntax::quantity::show_share;

use super::api::route::{RequestMirror, RouteRule};
use crate::draft::Draft;
use crate::mirrors;

/// Returns the mirrors of a rule that can be translated, and adds a note for every other mirror.
pub(super) fn of<'a>(
    rule: &'a RouteRule,
    is_ignored: bool,
    draft: &mut Draft,
) -> Vec<&'a RequestMirror> {
    let of_backend = if let [only] = &rule.backend_refs[..] { &only.filters[..] } else { &[] };

    let mut found = Vec::new();
    for filter in rule.filters.iter().chain(of_backend).filter(|it| it.r#type == "RequestMirror") {
        match filter.request_mirror.notes("requestMirror").first() {
            _ if is_ignored => draft.note(mirrors::ignored()),
            Some(flaw) => draft.note(mirrors::skipped(&flaw.what)),
            None => found.push(&*filter.request_mirror),
        }
    }
    found
}

/// Adds a mirror that sends requests to the targets of `service`.
pub(super) fn add(mirror: &RequestMirror, service: Draft, draft: &mut Draft) {
    let (part, whole) = match &mirror.fraction {
        Some(fraction) => (fraction.numerator, fraction.denominator.unwrap_or(100).max(1)),
        None => (mirror.percent.unwrap_or(100), 100),
    };
    let percent = show_share(f64::from(part) / f64::from(whole));
    draft.mirrors.push((json!({ "percent": percent }), service));
}
