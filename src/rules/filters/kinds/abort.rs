//! `abort`: fails a share of the requests, as the Gateway API demands for a backend that does not exist.

use std::sync::Arc;

use tradewind_model::rule::{Filter, FilterSettings, same};

use crate::filters::active::Activation;
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::Findings;
use crate::syntax::quantity::{Percent, show_share};
use crate::syntax::section::Section;

pub const KIND: FilterKind = FilterKind {
    name: "abort",
    effect: FilterEffect::Responds,
    inheritance: Inheritance::MostSpecific,
    allowed_in: AllowedIn::RulesWithTargets,
    with_passthrough: WithPassthrough::Applies,
    in_annotation: false,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: false,
    read,
    activate,
    describe,
};

/// The share of requests that fail, from 0 to 1.
#[derive(Debug, PartialEq)]
pub struct Abort(f64);

fn read(
    settings: &mut Section<'_>,
    _: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    settings.require("percent", findings);
    let percent = settings.read("percent", Percent::parse, findings)?;
    Some(Filter::Other(Arc::new(Abort(percent.ratio()))))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(Abort(share)) = filter.settings() {
        activation.abort(*share);
    }
}

fn describe(filter: &Filter) -> Option<String> {
    filter.settings().map(|Abort(share)| format!("fails {} of requests", show_share(*share)))
}

impl FilterSettings for Abort {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}
