//! `responseHeaders`: edits the headers that the client receives from a target, a redirect or a
//! fixed response.

use std::sync::Arc;

use tradewind_model::rule::Filter;

use super::header_edits::{self, ActiveEdits};
use crate::filters::active::Activation;
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::Findings;
use crate::syntax::section::Section;

pub(crate) const KIND: FilterKind = FilterKind {
    name: "responseHeaders",
    effect: FilterEffect::Modifies,
    inheritance: Inheritance::ByResponseHeader,
    allowed_in: AllowedIn::AllButReady,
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
    let edits = header_edits::read(settings, reading, findings);
    Some(Filter::ResponseHeaders(edits))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Filter::ResponseHeaders(edits) = filter {
        // Add to `Vary` before the edits run, so that the rule's own edits can replace it.
        activation.vary_by_templates(filter);
        activation.edit_response(Arc::new(ActiveEdits::of(edits)));
    }
}

fn describe(filter: &Filter) -> Option<String> {
    let Filter::ResponseHeaders(edits) = filter else { return None };
    Some(super::header_edits::describe(edits))
}
