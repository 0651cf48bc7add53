//! `mirror`: sends copies of requests to the targets of another rule, and drops their responses.

use std::sync::Arc;

use tradewind_model::ids::RuleId;
use tradewind_model::rule::{Filter, FilterSettings, same};

use crate::filters::active::Activation;
use crate::filters::mirror::Mirror;
use crate::filters::{
    AllowedIn, FilterEffect, FilterKind, Inheritance, KeptBySync, ReadContext, WithPassthrough,
};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::quantity::{Percent, Size, show_share};
use crate::syntax::section::Section;

pub const KIND: FilterKind = FilterKind {
    name: "mirror",
    effect: FilterEffect::Modifies,
    inheritance: Inheritance::All,
    allowed_in: AllowedIn::RulesWithTargets,
    with_passthrough: WithPassthrough::Refused,
    in_annotation: false,
    kept_by_sync: KeptBySync::Nowhere,
    repeats: true,
    read,
    activate,
    describe,
};

const DEFAULT_MAX_BODY: u64 = 1 << 20;

fn read(
    settings: &mut Section<'_>,
    _: &mut ReadContext<'_>,
    findings: &mut Findings,
) -> Option<Filter> {
    settings.require("rule", findings);
    let rule = settings.read("rule", rule_id, findings);
    let share = settings.read("percent", Percent::parse, findings).map_or(1.0, Percent::ratio);

    let size = settings.read("maxBody", Size::parse, findings).map(|size| size.0);
    let omits_body = settings.flag("omitBody", findings).unwrap_or_default();
    if omits_body && size.is_some() {
        let error = InvalidValue::new("has no effect with omitBody").code(ProblemCode::Conflict);
        findings.add(
            &settings.pointer_to("maxBody"),
            error.hint("remove either `maxBody` or `omitBody`"),
        );
    }

    let max_body = (!omits_body).then_some(size.unwrap_or(DEFAULT_MAX_BODY));
    Some(Filter::Other(Arc::new(Mirror { rule: rule?, share, max_body })))
}

fn rule_id(text: &str) -> Result<RuleId, InvalidValue> {
    RuleId::parse(text).ok_or_else(|| {
        let error = InvalidValue::new(format!("{} is not a valid rule id", quoted(text)));
        error.hint("create a rule with the mirror targets, and use its id here")
    })
}

fn activate(filter: &Filter, activation: &mut Activation<'_>) {
    if let Some(mirror) = filter.settings::<Mirror>() {
        activation.mirror(mirror.clone());
    }
}

fn describe(filter: &Filter) -> Option<String> {
    let Mirror { rule, share, .. } = filter.settings()?;
    Some(format!("mirrors {} of requests to the targets of {rule}", show_share(*share)))
}

impl FilterSettings for Mirror {
    fn equals(&self, other: &dyn FilterSettings) -> bool {
        same(self, other)
    }
}
