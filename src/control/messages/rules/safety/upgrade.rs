//! Lists the rules that behave differently once their nodes are upgraded from rule format 20.

use tradewind_model::ids::RuleId;
use tradewind_model::rule::outline::host_text;
use tradewind_rules::documents::header_use::Reader;
use tradewind_rules::documents::version::RuleVersion;
use tradewind_rules::documents::warnings::lacks_audience;
use tradewind_rules::filters::header_spelling::is_read_as;

use super::facts::{Purpose, SafetyFacts};
use super::forged_headers::HeaderSetters;
use super::hidden_settings::visit_rivals;

/// The lowest rule format of the nodes that have the new behaviour.
pub const SAFE_DEFAULTS_FORMAT: u32 = 21;

/// A difference in how nodes below `SAFE_DEFAULTS_FORMAT` and later nodes treat a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpgradeChange {
    pub kind: ChangeKind,
    pub rule: RuleId,
    /// What the rule does after the upgrade, as a predicate without its subject.
    pub effect: String,
}

/// The default that has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeKind {
    Audience,
    RemovedHeader,
    DispatchKey,
    ClaimItems,
    DormantSetting,
}

impl ChangeKind {
    /// What several rules with this change do after the upgrade.
    pub fn effect(self) -> &'static str {
        match self {
            ChangeKind::Audience => "refuse every token that has an aud claim",
            ChangeKind::RemovedHeader => {
                "remove the headers that authentication sets on their hosts"
            }
            ChangeKind::ClaimItems => {
                "limit more tokens, because `onlyFor` matches any item of a claim"
            }
            ChangeKind::DispatchKey => "dispatch by the authenticated value of `by.header`",
            ChangeKind::DormantSetting => "apply settings that an older site used to suppress",
        }
    }

    /// What to do before the upgrade.
    pub fn step(self) -> &'static str {
        match self {
            ChangeKind::Audience => "set `audience` to the aud claim of your tokens",
            ChangeKind::RemovedHeader => "use another header if clients send it on purpose",
            ChangeKind::ClaimItems => "check that the limit is meant for those tokens",
            ChangeKind::DispatchKey => "check that every value has a cell, or remove `dispatch`",
            ChangeKind::DormantSetting => "delete the settings that you do not want",
        }
    }
}

/// Returns the changes for these rules.
pub fn upgrade_changes(rules: &[&SafetyFacts]) -> Vec<UpgradeChange> {
    let setters = HeaderSetters::of(rules);
    let mut found = Vec::new();
    let mut add = |kind, rule: &SafetyFacts, effect| {
        found.push(UpgradeChange { kind, rule: rule.id.clone(), effect });
    };

    for &rule in rules {
        for (kind, effect) in
            of_tokens(rule, &setters).into_iter().chain(of_headers(rule, &setters))
        {
            add(kind, rule, effect);
        }
    }

    visit_rivals(rules, |older, newer, host| {
        let dormant = Vec::from_iter(newer.settings.added_to(&older.settings));
        if dormant.is_empty() {
            return;
        }

        let cause = match older.facts.created {
            Some(_) => format!("which the older site {} used to suppress", older.facts.id),
            None => format!("which site {} used to suppress if it is older", older.facts.id),
        };
        let effect = format!("applies {} to {}, {cause}", dormant.join(", "), host_text(host));
        add(ChangeKind::DormantSetting, newer.facts, effect);
    });

    found.sort_by_key(|change| change.kind);
    found.dedup();
    found
}

/// The changes in how a rule reads tokens, each with its effect.
fn of_tokens(rule: &SafetyFacts, setters: &HeaderSetters<'_>) -> Vec<(ChangeKind, String)> {
    let mut found = Vec::new();
    if rule.protection.is_empty() {
        return found;
    }
    let version = RuleVersion::newest(&rule.data);

    if version.filters().iter().flat_map(|filter| &filter.jwt).any(lacks_audience) {
        let effect =
            "refuses every token that has an aud claim, because its `jwt` filter has no audience";
        found.push((ChangeKind::Audience, effect.to_owned()));
    }

    let limits = version.filters().iter().flat_map(|filter| &filter.rate_limit);
    for header in limits.flat_map(|limit| limit.only_for.keys()) {
        if setters.meeting(rule, header).any(|setter| copies_claim(setter, header)) {
            let effect = format!(
                "matches `onlyFor` against each item of the claim in {header}, so the limit also \
                 applies to tokens with a list or several scopes"
            );
            found.push((ChangeKind::ClaimItems, effect));
        }
    }
    found
}

/// The changes in how a rule treats the headers that authentication sets, each with its effect.
fn of_headers(rule: &SafetyFacts, setters: &HeaderSetters<'_>) -> Vec<(ChangeKind, String)> {
    let mut found = Vec::new();
    if rule.purpose != Purpose::Forwards {
        return found;
    }

    for header in setters.headers().filter(|header| !rule.headers.replaces(header)) {
        if !setters.is_set_for(rule, header)
            && let Some(setter) = setters.meeting(rule, header).next()
        {
            let effect = format!(
                "removes the client's header {header}, which the authentication of {} sets",
                setter.name()
            );
            found.push((ChangeKind::RemovedHeader, effect));
        }
    }

    for (reader, header) in &rule.headers.read {
        if *reader == Reader::Dispatch && setters.is_set_for(rule, header) {
            let effect = format!(
                "dispatches by the authenticated value of {header}, instead of sending every \
                 request to its own targets"
            );
            found.push((ChangeKind::DispatchKey, effect));
        }
    }
    found
}

fn copies_claim(rule: &SafetyFacts, header: &str) -> bool {
    let version = RuleVersion::newest(&rule.data);
    let tokens = version.filters().iter().flat_map(|filter| &filter.jwt);
    tokens.flat_map(|jwt| jwt.copy_claims.values()).any(|name| is_read_as(name, header))
}
