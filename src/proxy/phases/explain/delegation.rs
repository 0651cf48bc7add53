//! Explains the `dispatch` and `replay` filters.

use std::sync::Arc;

use tradewind_rules::filters::delegation::{Delegation, Trigger};
use tradewind_rules::filters::request_key::HeaderKey;

use super::explanation::{ExplainedStep, RequestVerdict, Trace};
use super::identity::{AssumedIdentity, assume};
use super::routed::RoutedRequest;
use crate::phases::delegation::{NO_INTERNAL_RULE, cell_of};
use crate::routes::active::ActiveRoute;

/// The most internal rules that one step lists.
const MAX_LISTED: usize = 8;

/// Returns the route of the request's cell, if the request is dispatched.
pub(super) fn prepare(
    request: &RoutedRequest<'_>,
    trace: &mut Trace,
) -> Result<Option<Arc<ActiveRoute>>, Box<RequestVerdict>> {
    let Some(settings) = request.filters().delegation.as_deref() else { return Ok(None) };
    match &settings.trigger {
        Trigger::Dispatch(key) => dispatch(request, settings, key, trace),
        Trigger::Replay(headers) => {
            let name = &headers.response;
            let listed = listed(settings).map(|rules| format!("; its names are {rules}"));
            let text = format!(
                "resends the request if the target responds with the header {name}{}",
                listed.unwrap_or_default()
            );
            trace.steps.push(ExplainedStep::new("replay", Some(request.route), text));
            Ok(None)
        }
    }
}

fn dispatch(
    request: &RoutedRequest<'_>,
    settings: &Delegation,
    key: &HeaderKey,
    trace: &mut Trace,
) -> Result<Option<Arc<ActiveRoute>>, Box<RequestVerdict>> {
    let step = |text: String| ExplainedStep::new("dispatch", Some(request.route), text);
    let key = &request.filters().effective_key(key);
    let name = key.header();
    let assumed = AssumedIdentity::of(request, key);
    let received = assumed.received(request);

    // `explain` verifies no credentials, so the user has to state the identity.
    let value = key.value(&received).ok().flatten();
    let value = value.as_deref().map(String::from_utf8_lossy);
    let result = assume(key, value.as_deref(), trace);

    let rules = listed(settings).unwrap_or_default();
    let cell = cell_of(request.route, settings, key, &received).map_err(|failure| {
        step(format!("{}; the values of {name} are {rules}", failure.detail()))
            .refuses("dispatch", failure)
    })?;
    let Some(cell) = cell else {
        let text = format!("uses the rule's own targets without {name}, whose values are {rules}");
        trace.steps.push(step(text).with_result(result));
        return Ok(None);
    };

    let sites = request.routes.sites_at(request.asked.port, request.asked.host);
    let route = request.routes.delegated(request.route, &sites, cell).ok_or_else(|| {
        let text = format!("rule `{cell}` is missing, is not internal, or does not list this rule");
        step(text).refuses("dispatch", NO_INTERNAL_RULE)
    })?;
    let text =
        format!("{name} is `{}`, so rule `{cell}` serves the request", value.unwrap_or_default());
    trace.steps.push(step(text).with_result(result));
    Ok(Some(route))
}

/// Lists the first values with their rules, such as `eu1 (cell-eu1), us1 (cell-us1)`.
fn listed(settings: &Delegation) -> Option<String> {
    let rules = settings.rules.iter().take(MAX_LISTED);
    let mut text =
        Vec::from_iter(rules.map(|(value, rule)| format!("{value} ({rule})"))).join(", ");
    if let Some(more @ 1..) = settings.rules.len().checked_sub(MAX_LISTED) {
        text.push_str(&format!(" and {more} more"));
    }
    (!text.is_empty()).then_some(text)
}
