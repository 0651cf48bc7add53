//! `requestHeaders`: edits the headers that the target receives, those that the proxy adds included.

use std::sync::Arc;

use tradewind_model::rule::{Filter, HeaderEdits};

use super::header_edits::{self, ActiveEdits};
use crate::filters::active::Activation;
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::section::Section;

pub(crate) const KIND: FilterKind = FilterKind {
    name: "requestHeaders",
    effect: FilterEffect::Modifies,
    inheritance: Inheritance::ByRequestHeader,
    allowed_in: AllowedIn::RulesWithTargets,
    with_passthrough: WithPassthrough::Refused,
    in_annotation: true,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: false,
    read,
    activate,
    describe,
};

fn read(
    settings: &mut Section<'_>,
    reading: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    Some(Filter::RequestHeaders(read_edits(settings, reading, findings)))
}

/// Reads header edits, and refuses those that are not allowed on requests.
pub(super) fn read_edits(
    settings: &mut Section<'_>,
    reading: &ReadContext<'_>,
    findings: &mut Findings,
) -> HeaderEdits {
    let edits = header_edits::read(settings, reading, findings);
    if edits.security {
        let error = InvalidValue::new("security headers apply only to responses")
            .code(ProblemCode::Conflict);
        findings.add(
            &settings.pointer_to("security"),
            error.hint("move `security` to responseHeaders"),
        );
    }

    // Refuse edits of `Via` and `CDN-Loop`, which the proxy needs to detect forwarding loops.
    for (at, name) in header_edits::names(settings) {
        if ["via", "cdn-loop"].contains(&name.to_ascii_lowercase().as_str()) {
            let detail = format!("the request header {} is set by the proxy", quoted(name));
            findings.note(&at, ProblemCode::Invalid, detail);
        }
    }

    edits
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Filter::RequestHeaders(edits) = filter {
        activation.edit_request(Arc::new(ActiveEdits::of_requests(edits)));
    }
}

fn describe(filter: &Filter) -> Option<String> {
    let Filter::RequestHeaders(edits) = filter else { return None };
    Some(super::header_edits::describe(edits))
}
