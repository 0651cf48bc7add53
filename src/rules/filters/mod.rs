//! The filters of rules: their settings, their validation and their behaviour.
//!
//! Each kind of filter has a field of `Filter` in `rule.proto`, a file in `kinds/` and a line in
//! `KINDS`. A request passes the filters of its rule in stages, which are the fields of
//! `ActiveFilters`. Within a stage, filters run in the order of `KINDS`, whatever their order in
//! the rule.

mod active;
mod active_limit;
pub mod applied;
pub mod client_name;
mod coding;
mod combined;
pub mod compressed_head;
pub mod condition_text;
pub mod connections;
pub mod delegation;
pub mod entity_tag;
mod error_response;
mod filter_input;
pub mod header_removal;
pub mod header_spelling;
mod kind;
mod mirror;
mod origin;
mod received_request;
pub mod replay_header;
pub mod request_key;
mod source;
mod vary;

mod auth;
pub mod kinds;
mod sign_in;
mod template;

use tradewind_model::ids::RuleId;
use tradewind_model::limits::ALTERNATIVES_PER_RULE;
use tradewind_model::rule::{ConditionalFilter, Filter};

pub use self::active::{ActiveFilters, AnswerRequest, EditHead, FilterAnswer, FilterStage};
pub use self::active_limit::{ActiveLimit, Allowance, ClientBuckets, LimitClient};
pub use self::auth::{
    AuthMethod, BasicAuth, CertificateAuth, CertificateField, ForwardAuth, RememberBy, TokenAuth,
    TokenLocation,
};
pub use self::coding::{AcceptEncoding, Coding, CompressResponse};
pub use self::error_response::ErrorResponse;
pub use self::filter_input::FilterInput;
pub(crate) use self::kind::{AllowedIn, Inheritance, ReadContext, RuleMatch, WithPassthrough};
pub use self::kind::{FilterEffect, FilterKind, KeptBySync};
pub use self::kinds::KINDS;
pub use self::kinds::access::{only_denied, reason as access_reason};
pub(crate) use self::kinds::header_edits::fixed_headers;
pub(crate) use self::kinds::redirect::read_redirect;
pub use self::mirror::Mirror;
pub use self::received_request::{ReceivedRequest, TemplateHeaders, cookie, cookie_pairs, cookies};
pub use self::sign_in::SignInUrl;
pub use self::source::{FilterSource, SourcedStep};
pub use self::template::show as shown;
pub(crate) use self::template::{has_named_value, has_only_placeholders};
pub use self::vary::{vary_by, vary_by_templates};
use crate::syntax::conditions;
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode};
use crate::syntax::section::Section;
use crate::syntax::tree::Tree;

/// Reads the `filters` list of a rule.
pub(crate) fn read(
    data: &mut Section<'_>,
    reading: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Vec<Filter> {
    let mut filters: Vec<Filter> = Vec::new();
    let mut unconditional = Vec::new();
    let is_site = data.has("site");

    for element in data.elements("filters", MAX_FILTERS, findings) {
        let Some(mut section) = element.open(findings) else { continue };
        let kind = findings.take(&section.at, key_of(&section));

        // Read the filter's conditions.
        let when = conditions::list(
            &mut section,
            ("when", ALTERNATIVES_PER_RULE),
            reading.state,
            findings,
        );

        // Read its settings, which may use the groups that the conditions capture.
        let Some(kind) = kind.and_then(named) else { continue };
        let settings = section.section(kind.name, findings);
        let matching = &reading.matching.with_groups_of(&when, reading.state);
        let mut reading = ReadContext { matching, state: reading.state };
        let filter = settings.and_then(|mut it| (kind.read)(&mut it, &mut reading, findings));
        let Some(filter) = filter else { continue };

        // Add the filter, unless it is misplaced or a duplicate.
        if kind.inheritance == Inheritance::Never && (is_site || section.has("when")) {
            let error =
                InvalidValue::new(format!("{} cannot be used in a site or with `when`", kind.name));
            let hint = "add the filter to the rule that defines the targets, without `when`";
            findings.add(&section.at, error.code(ProblemCode::Conflict).hint(hint));
        } else if kind.name == "tenant" && section.has("when") {
            let error = InvalidValue::new("tenant cannot be used with `when`");
            let hint = "use a separate rule for the requests that name their tenant differently";
            findings.add(&section.at, error.code(ProblemCode::Conflict).hint(hint));
        } else if section.has("when") {
            filters.push(Filter::Conditional(Box::new(ConditionalFilter { when, filter })));
        } else if unconditional.contains(&kind.name) && !kind.repeats {
            let detail = format!("duplicate {} filter", kind.name);
            let error = InvalidValue::new(detail).code(ProblemCode::Duplicate);
            findings.add(
                &section.at,
                error.hint("merge the two filters, or add `when` to one of them"),
            );
        } else {
            unconditional.push(kind.name);
            filters.push(filter);
        }
    }

    filters
}

/// Returns the key of the filter in an entry of `filters`, which must have exactly one.
fn key_of(entry: &Section<'_>) -> Result<&'static str, InvalidValue> {
    entry.chosen(&Vec::from_iter(names())).map_err(|error| match error.code {
        ProblemCode::Conflict => error.hint("put each filter in a separate entry of `filters`"),
        _ if entry.has("when") => error.hint("put `when` in the same entry as its filter"),
        _ => error,
    })
}

/// Compiles the filters of a rule. The rule's expressions must be known to compile.
pub fn activate(rule: &RuleId, filters: &[Filter]) -> ActiveFilters {
    ActiveFilters::of(rule, filters, KINDS.iter().map(|kind| kind.activate))
}

/// Returns a filter's key and a summary of its settings, without its `when`.
pub fn describe(filter: &Filter) -> (&'static str, String) {
    let (filter, _) = filter.parts();
    let described = KINDS.iter().find_map(|kind| Some((kind.name, (kind.describe)(filter)?)));
    // The fallback is for a kind that is not in `KINDS`. Only a program that uses `model` as a
    // library can create one.
    described.unwrap_or(("filter", String::new()))
}

/// The keys of all filters, in the order in which requests pass them.
pub fn names() -> impl Iterator<Item = &'static str> {
    KINDS.iter().map(|kind| kind.name)
}

/// Looks up a kind of filter by its key.
pub fn named(name: &str) -> Option<&'static FilterKind> {
    KINDS.iter().find(|kind| kind.name == name)
}

pub(crate) fn kind_of(filter: &Filter) -> Option<&'static FilterKind> {
    named(describe(filter).0)
}

/// Returns the JSON pointer of each filter of a `wanted` kind in a document.
pub(crate) fn pointers(data: &Section<'_>, wanted: impl Fn(&FilterKind) -> bool) -> Vec<String> {
    let Some(Tree::List(filters)) = data.tree("filters") else { return Vec::new() };

    let mut pointers = Vec::new();
    for (index, filter) in filters.iter().enumerate() {
        for kind in KINDS.iter().filter(|kind| wanted(kind) && filter.get(kind.name).is_some()) {
            pointers.push(format!("{}/{index}/{}", data.pointer_to("filters"), kind.name));
        }
    }
    pointers
}

/// The most filters in a rule. It bounds the work for a request, which checks all filters of each
/// stage.
const MAX_FILTERS: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::syntax::descriptor::MESSAGES;

    #[test]
    fn filter_kinds_match_protobuf_fields() {
        let message = MESSAGES.named("Filter").unwrap();
        let fields: Vec<_> = message.declared().filter(|field| field.name != "when").collect();
        assert!(fields.iter().all(|field| field.optional), "a field is not `optional`");
        let mut kinds = Vec::from_iter(names());
        let mut fields: Vec<&str> = fields.iter().map(|field| field.name.as_str()).collect();
        kinds.sort_unstable();
        fields.sort_unstable();
        assert_eq!(fields, kinds);
    }
}
