//! `forwardAuth`: an auth service decides about each request.
//!
//! The auth service is a separate rule, which defines its targets, timeouts and health checks.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::ids::RuleId;
use tradewind_model::limits::CONDITIONS;
use tradewind_model::rule::outline::ProtectionKind;
use tradewind_model::rule::{Filter, FilterSettings, same};

use crate::filters::active::Activation;
use crate::filters::auth::{AuthMethod, ForwardAuth, RememberBy, header};
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, SignInUrl,
    WithPassthrough,
};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::quantity::parse_duration_for;
use crate::syntax::section::Section;
use crate::syntax::text;

pub(crate) const KIND: FilterKind = FilterKind {
    name: "forwardAuth",
    effect: FilterEffect::Protects(ProtectionKind::Authentication, "forward authentication"),
    inheritance: Inheritance::All,
    allowed_in: AllowedIn::AllButReady,
    with_passthrough: WithPassthrough::Refused,
    in_annotation: false,
    kept_by_sync: KeptBySync::OnItsHost,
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
    settings.require("rule", findings);
    settings.require("path", findings);
    let rule = settings.read("rule", rule_id, findings);
    let path = settings.read("path", text::target_path, findings);

    // Read what is copied from the auth service's response.
    let copied = settings.read_list("copyHeaders", CONDITIONS, header, findings);
    let copied = copied.iter().filter_map(|name| name.parse().ok()).collect();
    let copied_cookies = settings.read_list("copyCookies", CONDITIONS, text::cookie_name, findings);

    // Read how approvals are reused.
    let remembered = settings.read("remember", remembered, findings).unwrap_or_default();
    let remembered_by = settings
        .section("rememberBy", findings)
        .and_then(|mut section| read_remember_by(&mut section, findings));
    if settings.has("rememberBy") && !settings.has("remember") {
        let error =
            InvalidValue::new("has no effect without `remember`").code(ProblemCode::Conflict);
        findings.add(
            &settings.pointer_to("rememberBy"),
            error.hint("add a duration, such as remember: 30s"),
        );
    }

    let sign_in = settings.read("signInUrl", SignInUrl::parse, findings);
    Some(Filter::Other(Arc::new(ForwardAuth {
        rule: RuleId::parse(&rule?)?,
        path: path?,
        copied,
        copied_cookies,
        remembered,
        remembered_by,
        sign_in,
    })))
}

fn read_remember_by(section: &mut Section<'_>, findings: &mut Findings) -> Option<RememberBy> {
    let cookies = section.read_list("cookies", CONDITIONS, text::cookie_name, findings);
    let headers = section.read_list("headers", CONDITIONS, text::header_name, findings);
    if !section.has_content("cookies") && !section.has_content("headers") {
        let error = InvalidValue::new("either `cookies` or `headers` is required")
            .code(ProblemCode::Missing);
        findings.add(
            &section.at,
            error.hint("list the cookies or headers that the auth service reads credentials from"),
        );
    }

    if !section.has("identityHeader") {
        let error = InvalidValue::new("is required").code(ProblemCode::Missing);
        let hint = "name the auth service response header that identifies the user";
        findings.add(&section.pointer_to("identityHeader"), error.hint(hint));
    }

    let identity_header = section.read("identityHeader", text::header_name, findings)?;
    Some(RememberBy {
        cookies,
        headers: headers.iter().filter_map(|name| name.parse().ok()).collect(),
        identity_header: identity_header.parse().ok()?,
    })
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(forward) = filter.settings::<ForwardAuth>() {
        activation.authenticate(AuthMethod::Forward(forward.clone()));
    }
}

fn describe(filter: &Filter) -> Option<String> {
    filter.settings::<ForwardAuth>().map(|forward| format!("auth service {}", forward.rule))
}

impl FilterSettings for ForwardAuth {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }

    fn protects(&self) -> bool {
        true
    }
}

fn rule_id(text: &str) -> Result<String, InvalidValue> {
    if RuleId::parse(text).is_some() {
        return Ok(text.to_owned());
    }
    let error = InvalidValue::new(format!("{} is not a valid rule id", quoted(text)));
    Err(error.hint("create a rule for the auth service, and use its id here"))
}

fn remembered(text: &str) -> Result<Duration, InvalidValue> {
    let time = parse_duration_for(text, |time| time <= MAX_REMEMBER_TIME)?;
    if time > MAX_REMEMBER_TIME {
        return Err(InvalidValue::new(
            "is too long: users would stay authenticated this long after logging out",
        )
        .hint("use at most 5m"));
    }
    Ok(time)
}

const MAX_REMEMBER_TIME: Duration = Duration::from_mins(5);
