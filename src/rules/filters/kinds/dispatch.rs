//! `dispatch`: sends each request to the internal rule that a header or the client's identity selects.

use std::sync::Arc;

use tradewind_model::rule::Filter;
use tradewind_model::text::plural::plural;

use crate::filters::active::Activation;
use crate::filters::auth::non_blank_text;
use crate::filters::delegation::{Delegation, Trigger};
use crate::filters::request_key::HeaderKey;
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::{Findings, InvalidValue};
use crate::syntax::section::Section;
use crate::syntax::tree::Tree;

pub(crate) const KIND: FilterKind = FilterKind {
    name: "dispatch",
    effect: FilterEffect::Modifies,
    inheritance: Inheritance::Never,
    allowed_in: AllowedIn::RulesWithTargets,
    with_passthrough: WithPassthrough::Refused,
    in_annotation: false,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: false,
    read,
    activate,
    describe,
};

fn read(
    settings: &mut Section<'_>,
    _: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    settings.require("by", findings);
    let key = settings.section("by", findings).and_then(|mut by| {
        let field = by.choice(&["identity", "header"], findings)?;
        HeaderKey::read(&mut by, field, findings)
    });

    if settings.tree("rules").is_none_or(|rules| *rules == Tree::Map(Vec::new())) {
        let error = InvalidValue::new("must list at least one value with its rule");
        findings.add(&settings.pointer_to("rules"), error.hint("use rules: { VALUE: RULE }"));
    }
    let rules = Delegation::read_rules(settings, non_blank_text, findings);
    Some(Filter::Other(Arc::new(Delegation { trigger: Trigger::Dispatch(key?), rules })))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    let Some(settings) = filter.settings::<Delegation>() else { return };
    let Some(key) = settings.dispatch_key() else { return };

    activation.delegate(settings.clone());
    // A cache in front of the node must not serve one cell's response to the clients of another.
    activation.vary_by(vec![key.header().clone()]);
}

fn describe(filter: &Filter) -> Option<String> {
    let settings = filter.settings::<Delegation>()?;
    let key = settings.dispatch_key()?;
    Some(format!(
        "selects an internal rule by {key}, from {}",
        plural(settings.rules.len(), "value")
    ))
}
