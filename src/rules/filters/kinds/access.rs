//! `access`: allows or denies requests by conditions.

use std::sync::Arc;

use http::StatusCode;
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::protection::conditions::{ProtectingConditions, RegexMode, Sense};
use tradewind_matching::protection::evidence;
use tradewind_matching::protection::evidence::MatchEvidence;
use tradewind_model::limits::ALTERNATIVES_PER_RULE;
use tradewind_model::rule::outline::ProtectionKind;
use tradewind_model::rule::{Alternative, Filter, FilterSettings, same};

use crate::filters::active::{Activation, AnswerRequest, FilterAnswer};
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
    condition_text,
};
use crate::syntax::conditions;
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode};
use crate::syntax::section::Section;
use crate::syntax::tree::Tree;

pub(crate) const KIND: FilterKind = FilterKind {
    name: "access",
    effect: FilterEffect::Protects(ProtectionKind::Access, "access rule"),
    inheritance: Inheritance::All,
    allowed_in: AllowedIn::AllRules,
    with_passthrough: WithPassthrough::ByAddress,
    in_annotation: true,
    kept_by_sync: KeptBySync::OnItsHost,
    repeats: false,
    read,
    activate,
    describe,
};

#[derive(Debug, PartialEq)]
struct AccessSettings {
    allow: Vec<Alternative>,
    deny: Vec<Alternative>,
    refusal: AccessRefusal,
}

/// How a denied request is refused.
#[derive(Clone, Copy, Debug, PartialEq)]
enum AccessRefusal {
    Status(StatusCode),
    Close,
}

/// An `access` filter with compiled conditions.
#[derive(Debug)]
struct ActiveAccess {
    allow: ProtectingConditions,
    deny: ProtectingConditions,
    refusal: AccessRefusal,
}

fn read(
    settings: &mut Section<'_>,
    reading: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    let [allow, deny] = ["allow", "deny"].map(|key| {
        conditions::list(settings, (key, ALTERNATIVES_PER_RULE), reading.state, findings)
    });
    if !settings.has("allow") && !settings.has_content("deny") {
        let detail = "requires at least one condition in `allow` or `deny`";
        findings.note(&settings.at, ProblemCode::Missing, detail);
    }
    if !reading.state.is_in_store() {
        refuse_unconditional_entries(settings, findings);
    }

    let status = settings.whole("status", 400..=599, findings);
    let closes = settings.flag("close", findings).unwrap_or_default();
    if closes && settings.has("status") {
        let detail = "cannot be combined with `close`, which sends no response";
        findings.note(&settings.pointer_to("status"), ProblemCode::Conflict, detail);
    }

    let status = status.and_then(|status| StatusCode::from_u16(u16::try_from(status).ok()?).ok());
    let refusal = if closes {
        AccessRefusal::Close
    } else {
        AccessRefusal::Status(status.unwrap_or(StatusCode::FORBIDDEN))
    };
    Some(Filter::Other(Arc::new(AccessSettings { allow, deny, refusal })))
}

/// Refuses the entries of `allow` that have no condition.
fn refuse_unconditional_entries(settings: &Section<'_>, findings: &mut Findings) {
    let Some(Tree::List(entries)) = settings.tree("allow") else { return };
    let excludes_nothing =
        |(key, value): &(String, Tree)| key == "not" && *value == Tree::List(Vec::new());

    for (index, entry) in entries.iter().enumerate() {
        if matches!(entry, Tree::Map(conditions) if conditions.iter().all(excludes_nothing)) {
            let error = InvalidValue::new("has no condition, so it would allow every request");
            let hint = "add a condition, or omit `allow` to allow all requests that are not denied";
            findings.add(
                &format!("{}/{index}", settings.pointer_to("allow")),
                error.code(ProblemCode::Unsafe).hint(hint),
            );
        }
    }
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    let Some(AccessSettings { allow, deny, refusal }) = filter.settings() else { return };

    let allow = ProtectingConditions::new(allow, Sense::Certainly, RegexMode::Compiled);
    let deny = ProtectingConditions::new(deny, Sense::Possibly, RegexMode::Compiled);
    let access = ActiveAccess { allow, deny, refusal: *refusal };
    activation.answer(Arc::new(access));
}

fn describe(filter: &Filter) -> Option<String> {
    let AccessSettings { allow, deny, .. } = filter.settings()?;
    let denied = (!deny.is_empty()).then(|| format!("denies {}", condition_text::any_of(deny)));
    let allowed =
        (!allow.is_empty()).then(|| format!("allows only {}", condition_text::any_of(allow)));
    Some(denied.into_iter().chain(allowed).collect::<Vec<_>>().join("; "))
}

/// The `allow` and `deny` lists of an `access` filter.
pub(crate) fn lists(filter: &Filter) -> Option<(&[Alternative], &[Alternative])> {
    filter.settings::<AccessSettings>().map(|access| (&access.allow[..], &access.deny[..]))
}

/// Returns the `deny` list of an `access` filter that has no `allow` list.
pub fn only_denied(filter: &Filter) -> Option<&[Alternative]> {
    let access = filter.settings::<AccessSettings>()?;
    access.allow.is_empty().then_some(&access.deny[..])
}

/// Explains why an `access` filter allows or denies a request. Returns `None` for other filters.
pub fn reason(filter: &Filter, request: &MatchInput<'_>) -> Option<String> {
    let AccessSettings { allow, deny, .. } = filter.parts().0.settings()?;
    let matches = |list: &str, alternatives: &[Alternative], index: usize| {
        format!("it matches `{list}[{index}]` ({})", condition_text::of(&alternatives[index]))
    };
    let read_as = condition_text::read_as;

    match evidence::possibly(deny, request) {
        MatchEvidence::Met { alternative, reading } => {
            return Some(matches("deny", deny, alternative) + &read_as(reading.as_deref()));
        }
        MatchEvidence::TooManyReadings => return Some(TOO_MANY_READINGS.to_owned()),
        MatchEvidence::Unmet { .. } if allow.is_empty() => {
            return Some("it does not match any `deny` condition".to_owned());
        }
        MatchEvidence::Unmet { .. } => {}
    }

    Some(match evidence::certainly(allow, request) {
        MatchEvidence::Met { alternative, .. } => matches("allow", allow, alternative),
        MatchEvidence::Unmet { reading } => {
            let allowed = condition_text::any_of(allow);
            format!(
                "it does not match any `allow` condition ({allowed}){}",
                read_as(reading.as_deref())
            )
        }
        MatchEvidence::TooManyReadings => TOO_MANY_READINGS.to_owned(),
    })
}

const TOO_MANY_READINGS: &str =
    "the path is too long to check every way a target could interpret it";

impl FilterSettings for AccessSettings {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }

    fn conditions(&self) -> Vec<&Alternative> {
        self.allow.iter().chain(&self.deny).collect()
    }

    fn protects(&self) -> bool {
        true
    }
}

impl AnswerRequest for ActiveAccess {
    fn answer(&self, request: &MatchInput<'_>) -> Option<FilterAnswer<'_>> {
        let is_let_in =
            !self.deny.hold(request) && (self.allow.is_empty() || self.allow.hold(request));
        if is_let_in {
            return None;
        }

        match self.refusal {
            AccessRefusal::Status(status) => Some(FilterAnswer::Refuse(status)),
            AccessRefusal::Close => Some(FilterAnswer::Close),
        }
    }

    fn protects(&self) -> bool {
        true
    }
}
