//! `groupHeaders`: edits the request headers for the targets of one group or pool, after `requestHeaders`.

use std::sync::Arc;

use http::{HeaderMap, HeaderName};
use tradewind_model::rule::{Filter, FilterSettings, HeaderEdits, TemplatePart, same};

use super::header_edits::{self, ActiveEdits};
use super::request_headers;
use crate::filters::active::{Activation, EditHead};
use crate::filters::received_request::ReceivedRequest;
use crate::filters::{FilterKind, Inheritance, ReadContext};
use crate::syntax::problems::Findings;
use crate::syntax::section::Section;
use crate::syntax::text;

pub const KIND: FilterKind = FilterKind {
    name: "groupHeaders",
    inheritance: Inheritance::All,
    in_annotation: false,
    repeats: true,
    read,
    activate,
    describe,
    ..request_headers::KIND
};

#[derive(Debug, PartialEq)]
pub struct GroupHeaders {
    /// The group of targets whose requests are edited. For a pool, this is the `Target::group` that
    /// the pool's targets get when they are added to the rule.
    group: Arc<str>,
    edits: HeaderEdits,
    template_parts: Vec<TemplatePart>,
}

#[derive(Debug)]
struct GroupEdits {
    group: Arc<str>,
    edits: ActiveEdits,
}

fn read(
    settings: &mut Section<'_>,
    reading: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let edits = request_headers::read_edits(settings, reading, findings);
    let group = match settings.choice(&["group", "pool"], findings)? {
        "group" => settings.read("group", text::label, findings)?.into(),
        _ => settings.read("pool", text::pool_name, findings)?.group(),
    };

    let template_parts = Filter::RequestHeaders(edits.clone()).template_parts().cloned().collect();
    Some(Filter::Other(Arc::new(GroupHeaders { group, edits, template_parts })))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(GroupHeaders { group, edits, .. }) = filter.settings() {
        let edits = ActiveEdits::of_requests(edits);
        activation.edit_request(Arc::new(GroupEdits { group: group.clone(), edits }));
    }
}

fn describe(filter: &Filter) -> Option<String> {
    let GroupHeaders { group, edits, .. } = filter.settings()?;
    Some(format!("for the targets of {group}: {}", header_edits::describe(edits)))
}

impl FilterSettings for GroupHeaders {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }

    fn template_parts(&self) -> &[TemplatePart] {
        &self.template_parts
    }
}

impl EditHead for GroupEdits {
    fn edit(&self, _: &mut HeaderMap, _: &ReceivedRequest<'_>) {}

    fn for_group(&self) -> Option<(&str, &dyn EditHead)> {
        Some((&self.group, &self.edits))
    }

    fn keyed_fields(
        &self,
        request: &ReceivedRequest<'_>,
        is_conditional: bool,
        visit: &mut dyn FnMut(&HeaderName, &[u8]),
    ) {
        self.edits.keyed_fields(request, is_conditional, visit);
    }
}
