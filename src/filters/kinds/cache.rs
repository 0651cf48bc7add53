//! `cache`: reads the settings of the response cache.
//!
//! Its decisions are in `routing/cache/`, and its store and request path in `proxy/cache/`.

use std::sync::Arc;
use std::time::Duration;

use crate::filters::active::Activation;
use crate::filters::kind::{Kind, Reading};
use crate::model::limits::CONDITIONS;
use crate::model::rule::Filter;
use crate::routing::cache::freshness::MAX_UNCONFIRMED;
use crate::routing::cache::settings::{CacheSettings, ParentChoice};
use crate::schema::problems::{Findings, Flaw, ProblemCode, quoted};
use crate::schema::quantity::{parse_duration_for, show_duration};
use crate::schema::section::Section;
use crate::schema::text;

pub(crate) const KIND: Kind =
    Kind { name: "cache", needs_targets: true, repeats: false, read, activate, describe };

fn read(
    settings: &mut Section<'_>,
    _: &mut Reading<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let ttl = settings.read("ttl", ttl, findings);
    let stale_if_error = settings.read("staleIfError", duration, findings);
    let ignore_query = settings.read_list("ignoreQuery", CONDITIONS, parameter_name, findings);
    let parent = match settings.read("parent", text::label, findings).as_deref() {
        None | Some("auto") => ParentChoice::Auto,
        Some("none") => ParentChoice::None,
        Some(region) => ParentChoice::Region(region.into()),
    };
    let off = settings.flag("off", findings).unwrap_or(false);
    for key in ["ttl", "staleIfError", "ignoreQuery", "parent"] {
        if off && settings.has(key) {
            let flaw = Flaw::new("has no effect with off: true").code(ProblemCode::Conflict);
            findings.add(&settings.place(key), flaw.hint("remove one of the two"));
        }
    }
    Some(Filter::Other(Arc::new(CacheSettings { ttl, stale_if_error, ignore_query, parent, off })))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(settings) = filter.settings::<CacheSettings>() {
        activation.cache(Arc::new(settings.clone()));
    }
}

fn describe(filter: &Filter) -> Option<String> {
    let settings = filter.settings::<CacheSettings>()?;
    Some(match settings.ttl {
        _ if settings.off => "turns the cache off".to_owned(),
        Some(ttl) => format!("caches responses, for {} if they state no time", show_duration(ttl)),
        None => "caches responses".to_owned(),
    })
}

fn ttl(text: &str) -> Result<Duration, Flaw> {
    let ttl = duration(text)?;
    if ttl.is_zero() {
        let hint = "leave it out to store only responses that state a lifetime";
        return Err(Flaw::new("must be longer than zero").hint(hint));
    }
    Ok(ttl)
}

fn duration(text: &str) -> Result<Duration, Flaw> {
    let time = parse_duration_for(text, |time| time <= MAX_UNCONFIRMED)?;
    if time > MAX_UNCONFIRMED {
        let flaw = Flaw::new("is longer than the 30 days for which a node keeps a response");
        return Err(flaw.hint(format!("write at most {}", show_duration(MAX_UNCONFIRMED))));
    }
    Ok(time)
}

/// Reads the name of a query parameter, or its beginning and a `*`.
fn parameter_name(text: &str) -> Result<String, Flaw> {
    let name = text::query_part(text)?;
    if name.is_empty() || name.strip_suffix('*').unwrap_or(&name).contains(['*', '=']) {
        let flaw = Flaw::new(format!("{} is not the name of a query parameter", quoted(text)));
        return Err(flaw.hint("write a name such as fbclid, or a beginning such as \"utm_*\""));
    }
    Ok(name)
}
