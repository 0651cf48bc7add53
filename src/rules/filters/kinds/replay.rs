//! `replay`: lets a target respond with a header that makes the node resend the request elsewhere.

use std::sync::Arc;

use tradewind_model::rule::Filter;

use crate::filters::active::Activation;
use crate::filters::auth::header;
use crate::filters::delegation::{Delegation, ReplayHeaders, Trigger};
use crate::filters::{FilterKind, ReadContext};
use crate::syntax::problems::{Findings, InvalidValue, quoted};
use crate::syntax::section::Section;
use crate::syntax::text;

pub(crate) const KIND: FilterKind =
    FilterKind { name: "replay", read, activate, describe, ..super::dispatch::KIND };

/// The default of `buffering.request` in a rule with this filter. Only a buffered body can be
/// replayed.
pub(crate) const DEFAULT_BUFFER_BYTES: u64 = 1 << 20;
const DEFAULT_HEADER: &str = "proxy-replay";

fn read(
    settings: &mut Section<'_>,
    _: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let name = settings.read("header", response_header, findings);
    let name = name.as_deref().unwrap_or(DEFAULT_HEADER);
    // With `fly-replay`, the request headers get the names that Fly.io uses.
    let prefix = name.trim_suffix("-replay");
    let headers = ReplayHeaders {
        response: name.parse().ok()?,
        source: format!("{name}-src").parse().ok()?,
        unavailable: format!("{prefix}-preferred-instance-unavailable").parse().ok()?,
    };

    let rules = Delegation::read_rules(settings, text::label, findings);
    Some(Filter::Other(Arc::new(Delegation { trigger: Trigger::Replay(headers), rules })))
}

fn response_header(text: &str) -> Result<String, InvalidValue> {
    let name = header(text)?;
    if name.starts_with("tradewind-") {
        let error = InvalidValue::new(format!("{} is reserved for relays", quoted(&name)));
        return Err(error.hint(format!("use a name such as {DEFAULT_HEADER}")));
    }
    Ok(name)
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(settings) =
        filter.settings::<Delegation>().filter(|it| it.replay_headers().is_some())
    {
        activation.delegate(settings.clone());
    }
}

fn describe(filter: &Filter) -> Option<String> {
    let name = &filter.settings::<Delegation>()?.replay_headers()?.response;
    Some(format!("resends a request if its target responds with the header {name}"))
}
