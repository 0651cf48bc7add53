//! `redirect`: sends clients elsewhere before the rule responds. A rule that only redirects uses
//! its field `redirect` instead of this filter. Both have the same settings.

use std::sync::Arc;

use tradewind_matching::matcher::MatchInput;
use tradewind_model::rule::{Filter, PathRewrite, Redirect};

use super::rewrite::check_url_conflicts;
use super::url_templates;
use crate::filters::active::{Activation, AnswerRequest, FilterAnswer};
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, RuleMatch,
    WithPassthrough,
};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::section::Section;
use crate::syntax::text;

pub(crate) const KIND: FilterKind = FilterKind {
    name: "redirect",
    effect: FilterEffect::Responds,
    // The sites' filters apply too, because a redirect to the requested URL is skipped in favour of
    // the next one.
    inheritance: Inheritance::All,
    allowed_in: AllowedIn::AllButReady,
    with_passthrough: WithPassthrough::Refused,
    in_annotation: true,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: false,
    read,
    activate,
    describe,
};

fn read(
    settings: &mut Section<'_>,
    reading: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    Some(Filter::Other(Arc::new(read_redirect(settings, reading.matching, findings))))
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(redirect) = filter.settings::<Redirect>() {
        activation.answer(Arc::new(redirect.clone()));
        activation.vary_by_templates(filter);
    }
}

fn describe(filter: &Filter) -> Option<String> {
    Some(match filter.settings::<Redirect>()?.status {
        Some(status) => format!("redirects with {status}"),
        None => "redirects GET and HEAD with 302, and other methods with 307".to_owned(),
    })
}

impl AnswerRequest for Redirect {
    fn answer(&self, _: &MatchInput<'_>) -> Option<FilterAnswer<'_>> {
        Some(FilterAnswer::Redirect(self))
    }
}

pub(crate) fn read_redirect(
    section: &mut Section<'_>,
    matching: &RuleMatch,
    findings: &mut Findings,
) -> Redirect {
    section.require_any(findings);
    check_url_conflicts(section, matching, findings);

    let templates = url_templates::read(section, matching, findings);
    let scheme = section.read("scheme", text::client_scheme, findings);
    let host = section.read("host", url_templates::fixed_host, findings);

    let port = section.whole("port", 1..=u32::from(u16::MAX), findings);
    let keeps_port = section.only_true("keepPort", findings).is_some();
    if keeps_port && port.is_some() {
        let detail = "only one of `port` and `keepPort` may be set";
        findings.note(&section.pointer_to("keepPort"), ProblemCode::Conflict, detail);
    }

    let path = section.read("path", redirect_path, findings).map(PathRewrite::Whole);
    let prefix = section.read("prefix", text::prefix, findings).map(PathRewrite::Prefix);

    let status = section.whole("status", 0..=u32::MAX, findings);
    if let Some(status) = status
        && !REDIRECT_STATUSES.contains(&status)
    {
        let detail = format!("{status} is not one of 301, 302, 303, 307, 308");
        findings.note(&section.pointer_to("status"), ProblemCode::Invalid, detail);
    }

    Redirect {
        scheme: scheme.map(|scheme| scheme.as_str().to_owned()),
        host,
        port: port.and_then(|port| u16::try_from(port).ok()),
        keeps_port,
        path: path.or(prefix),
        status: status.and_then(|status| u16::try_from(status).ok()),
        templates,
    }
}

fn redirect_path(text: &str) -> Result<String, InvalidValue> {
    let path = text::target_path(text)?;
    if path.starts_with("//") {
        return Err(InvalidValue::new(format!(
            "{} would be interpreted as a different host",
            quoted(text)
        )));
    }
    Ok(path)
}

const REDIRECT_STATUSES: [u32; 5] = [301, 302, 303, 307, 308];
