//! `passthrough`: TLS connections for the rule's hosts go to its targets as they are.

use std::sync::Arc;

use tradewind_model::rule::Filter;
use tradewind_model::rule::passthrough::Passthrough;

use crate::filters::{AllowedIn, Effect, Inheritance, KeptBySync, Kind, Reading, WithPassthrough};
use crate::schema::problems::Findings;
use crate::schema::section::Section;

pub const KIND: Kind = Kind {
    name: "passthrough",
    format: 13,
    effect: Effect::Modifies,
    inheritance: Inheritance::Never,
    allowed_in: AllowedIn::RulesWithTargets,
    with_passthrough: WithPassthrough::Applies,
    in_annotation: false,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: false,
    read,
    activate: |_, _| {},
    describe,
};

fn read(
    settings: &mut Section<'_>,
    _: &mut Reading<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let proxy_protocol = settings.flag("proxyProtocol", findings).unwrap_or_default();
    Some(Filter::Other(Arc::new(Passthrough { proxy_protocol })))
}

fn describe(filter: &Filter) -> Option<String> {
    let with = if filter.settings::<Passthrough>()?.proxy_protocol {
        ", after a PROXY header"
    } else {
        ""
    };
    Some(format!("passes TLS through{with}"))
}
