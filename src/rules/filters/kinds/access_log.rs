//! `accessLog`: keeps requests out of the access log, such as the health checks of a load balancer.

use std::sync::Arc;

use tradewind_model::rule::{Filter, FilterSettings, same};

use crate::filters::active::Activation;
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::Findings;
use crate::syntax::section::Section;

pub const KIND: FilterKind = FilterKind {
    name: "accessLog",
    effect: FilterEffect::Modifies,
    inheritance: Inheritance::MostSpecific,
    allowed_in: AllowedIn::AllRules,
    with_passthrough: WithPassthrough::Applies,
    in_annotation: true,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: false,
    read,
    activate,
    describe,
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct AccessLogSettings {
    pub off: bool,
}

fn read(
    settings: &mut Section<'_>,
    _: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let off = settings.flag("off", findings).unwrap_or_default();
    Some(Filter::Other(Arc::new(AccessLogSettings { off })))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(AccessLogSettings { off }) = filter.settings() {
        activation.access_log(!off);
    }
}

fn describe(filter: &Filter) -> Option<String> {
    let state = if filter.settings::<AccessLogSettings>()?.off { "off" } else { "on" };
    Some(format!("turns the access log {state}"))
}

impl FilterSettings for AccessLogSettings {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}
