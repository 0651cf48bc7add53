//! Explains the filters that change a response, in the order of `Pipeline::after_target`.

use tradewind_model::rule::Filter;
use tradewind_rules::filters::{AcceptEncoding, EditHead, ErrorResponse, FilterStage};

use super::explanation::{ExplainedStep, RequestVerdict, Trace};
use super::routed::RoutedRequest;
use crate::transport::failure::RequestFailure;

/// Adds the steps for the response that this verdict leads to.
pub(super) fn edit_response(
    request: &RoutedRequest<'_>,
    verdict: &RequestVerdict,
    trace: &mut Trace,
) {
    let filters = request.filters();
    match verdict.failure {
        Some(RequestFailure::Closed) => return,
        Some(failure) => {
            edit_headers(request, &filters.own_errors, trace);
            replace_error(request, failure, trace);
        }
        None => {
            if verdict.is_forwarded() {
                let pages = filters.errors.sourced(&request.input).filter(|it| it.applies);
                trace.steps.extend(pages.map(|filter| request.described(filter.source)));
            }
            edit_headers(request, &filters.response, trace);
        }
    }

    if let Some(cors) = filters.cors.sourced(&request.input).find(|it| request.applies(it, trace)) {
        trace.steps.push(request.described(cors.source));
    }

    let may_have_body =
        verdict.failure.is_none() && !matches!(verdict.action, "redirect" | "preflight");
    if may_have_body {
        compress(request, trace);
    }
}

/// Adds a step for each `requestHeaders` or `responseHeaders` filter of a stage.
pub(super) fn edit_headers(
    request: &RoutedRequest<'_>,
    stage: &FilterStage<dyn EditHead>,
    trace: &mut Trace,
) {
    let steps: Vec<_> = stage.sourced(&request.input).collect();
    // Group the steps by filter, because a filter with templates has a second step that adds
    // `Vary`.
    for same in steps.chunk_by(|one, next| one.source == next.source) {
        let source = same[0].source;

        // Describe a filter that applies only to one group of targets.
        if same[0].does.for_group().is_some() && request.applies(&same[0], trace) {
            trace.steps.push(request.described(source));
        }

        let (Filter::RequestHeaders(edits) | Filter::ResponseHeaders(edits)) =
            request.filter(source).parts().0
        else {
            continue;
        };
        if !request.applies(&same[0], trace) {
            continue;
        }

        // Describe the filter, and name its headers that a more specific rule or site overrides.
        let edited: Vec<_> = same.iter().flat_map(|step| step.does.names()).collect();
        let written = edits.set.iter().chain(&edits.add).map(|(name, _)| name).chain(&edits.remove);
        let overridden: Vec<&str> =
            written.map(String::as_str).filter(|name| edited.iter().all(|it| it != name)).collect();

        let mut step = request.described(source);
        if !overridden.is_empty() {
            let names = overridden.join(", ");
            step.text.push_str(&format!(" (a more specific rule or site overrides {names})"));
        }
        trace.steps.push(step);
    }
}

fn replace_error(request: &RoutedRequest<'_>, failure: RequestFailure, trace: &mut Trace) {
    let error = ErrorResponse {
        status: failure.status(),
        of_target: false,
        as_json: false,
        detail: failure.detail(),
        request_id: "",
    };

    let mut pages = request.filters().errors.sourced(&request.input);
    if let Some(filter) = pages.find(|it| it.applies && it.does.page(&error).is_some()) {
        let text = format!("provides the error page for status {}", error.status.as_u16());
        trace.steps.push(ExplainedStep { text, ..request.described(filter.source) });
    }
}

fn compress(request: &RoutedRequest<'_>, trace: &mut Trace) {
    let mut filters = request.filters().compression.sourced(&request.input);
    let Some(filter) = filters.find(|it| request.applies(it, trace)) else { return };

    let text = match AcceptEncoding::of(&request.parts.headers).best(filter.does.codings()) {
        Some(coding) => format!("compresses eligible responses with {}", coding.name()),
        None => {
            "does not compress, because `accept-encoding` lists none of the configured encodings"
                .to_owned()
        }
    };
    trace.steps.push(request.step(filter.source, text));
}
