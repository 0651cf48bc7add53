//! `accessLog`: keeps requests out of the access log, such as the health checks of a load balancer.

use std::sync::Arc;

use tradewind_model::rule::{Filter, FilterSettings, same};

use crate::filters::active::Activation;
use crate::filters::{AllowedIn, Effect, Inheritance, KeptBySync, Kind, Reading, WithPassthrough};
use crate::schema::problems::Findings;
use crate::schema::section::Section;

pub const KIND: Kind = Kind {
    name: "accessLog",
    format: 14,
    effect: Effect::Modifies,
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
pub struct AccessLog {
    pub off: bool,
}

fn read(
    settings: &mut Section<'_>,
    _: &mut Reading<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let off = settings.flag("off", findings).unwrap_or_default();
    Some(Filter::Other(Arc::new(AccessLog { off })))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(AccessLog { off }) = filter.settings() {
        activation.access_log(!off);
    }
}

fn describe(filter: &Filter) -> Option<String> {
    let state = if filter.settings::<AccessLog>()?.off { "off" } else { "on" };
    Some(format!("turns the access log {state}"))
}

impl FilterSettings for AccessLog {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}
