//! `passthrough`: TLS connections for the rule's hosts go to its targets as they are.

use std::sync::Arc;

use tradewind_model::rule::Filter;
use tradewind_model::rule::passthrough::{Carried, Passthrough};

use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::{Findings, InvalidValue, quoted};
use crate::syntax::section::Section;

pub const KIND: FilterKind = FilterKind {
    name: "passthrough",
    effect: FilterEffect::Modifies,
    inheritance: Inheritance::Never,
    allowed_in: AllowedIn::RulesWithTargets,
    with_passthrough: WithPassthrough::Applies,
    in_annotation: false,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: false,
    read,
    activate: |_, _| {},
    describe: |filter| describe(filter, "passthrough"),
};

fn read(
    settings: &mut Section<'_>,
    _: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let proxy_protocol = settings.flag("proxyProtocol", findings).unwrap_or_default();
    Some(Filter::Other(Arc::new(Passthrough {
        carried: Carried::Tls,
        alpn: Vec::new(),
        proxy_protocol,
        answers_postgres: answers_postgres(settings, findings),
    })))
}

/// Reads `startTls`, and returns whether it is set. Its only valid value is `postgres`.
pub(super) fn answers_postgres(settings: &mut Section<'_>, findings: &mut Findings) -> bool {
    let protocol = |text: &str| match text {
        "postgres" => Ok("postgres"),
        _ => Err(InvalidValue::new(format!("{} is not a supported protocol", quoted(text)))
            .hint("only postgres is supported; other protocols need a dedicated port")),
    };
    settings.read("startTls", protocol, findings).is_some()
}

/// Describes a `passthrough` or `tcp` filter. Both have the same type of settings, so `name`
/// selects the kind.
pub(super) fn describe(filter: &Filter, name: &str) -> Option<String> {
    let settings = filter.settings::<Passthrough>().filter(|it| it.carried.filter() == name)?;
    let does = match settings.carried {
        Carried::Tls => "passes TLS through",
        Carried::Tcp => "forwards TCP",
        Carried::TerminatedTls => "terminates TLS and forwards TCP",
    };

    let with = if settings.proxy_protocol { ", after a PROXY header" } else { "" };
    let also = if settings.answers_postgres { ", including for PostgreSQL" } else { "" };
    Some(format!("{does}{with}{also}"))
}
