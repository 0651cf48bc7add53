//! Warnings about rules that can never match, because others take all their requests.

use std::collections::BTreeMap;

use bytes::Bytes;
use tradewind_client::api::OrchestratorClient;
use tradewind_client::failure::CommandFailure;
use tradewind_matching::shadowing::Shadowing;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::text::plural::plural;
use tradewind_replication::protection::loss::{UNENFORCED_REMEDY, unenforced_protection};
use tradewind_rules::documents::document::{ParsedRule, decode_rule_data};
use tradewind_rules::documents::version::RuleVersion;

/// The id, the data and, if known, the creation time of an existing rule.
pub(super) type ExistingRule<'a> = (&'a RuleId, &'a Bytes, Option<WallTime>);

/// Asks the orchestrator which of the written rules never match, and warns about them.
///
/// Fails if such a rule has protection, such as authentication, that is missing from the rule that
/// takes its requests.
pub(super) async fn check_after(
    client: &OrchestratorClient,
    rules: &[ParsedRule],
) -> Result<(), CommandFailure> {
    let ids = rules.iter().map(|rule| rule.id.to_string()).collect();
    let mut open = Vec::new();
    // An error is ignored, because the write has already succeeded.
    for (id, by) in client.never_matching(ids).await.unwrap_or_default() {
        warn(&id, &by);

        let protecting = rules.iter().find(|rule| rule.id.as_str() == id && rule.rule.protects());
        let Some(rule) = protecting else { continue };
        let taker = client.get(&by).await.ok().and_then(|taker| taker.data);
        let outlines = RuleVersion::oldest(&rule.data)
            .outline()
            .zip(taker.and_then(|it| RuleVersion::oldest(&it).outline()));
        if let Some(kinds) = outlines.and_then(|(rule, taker)| unenforced_protection(&rule, &taker))
        {
            open.push(format!("  {id}: shadowed by rule {by}, which does not enforce {kinds}"));
        }
    }

    if open.is_empty() {
        return Ok(());
    }

    let cause = format!(
        "the rules were saved, but the access restrictions of {} are not enforced",
        plural(open.len(), "rule")
    );
    Err(CommandFailure::not_met(cause).evidence(open.join("\n")).next(UNENFORCED_REMEDY))
}

/// Warns about rules that would never match after the write, by comparing them with each other and
/// with the existing rules.
pub(super) fn warn_before<'a>(rules: &[ParsedRule], held: impl Iterator<Item = ExistingRule<'a>>) {
    let mut created = BTreeMap::new();
    let mut shadowing = Shadowing::default();
    for (id, data, at) in held {
        created.insert(id, at);
        if let Ok(rule) = decode_rule_data(data) {
            shadowing.insert(id, &rule, at.unwrap_or_default());
        }
    }

    // A rule that does not exist yet is younger than all existing rules.
    let age = |rule: &ParsedRule| created.get(&rule.id).map_or(Some(YOUNGEST), |at| *at);
    for rule in rules {
        shadowing.insert(&rule.id, &rule.rule, age(rule).unwrap_or_default());
    }

    // Skip rules of unknown age. The older of two equal rules takes precedence, so the outcome for
    // these is unknown.
    for rule in rules.iter().filter(|rule| age(rule).is_some()) {
        if let Some(by) = shadowing.shadowed_by(&rule.id) {
            warn(rule.id.as_str(), by.as_str());
        }
    }
}

/// The creation time that is assumed for a rule that is not written yet.
const YOUNGEST: WallTime = WallTime(u64::MAX);

fn warn(rule: &str, by: &str) {
    eprintln!(
        "warning: {rule}: this rule is shadowed by rule {by} and never matches; change the match \
         conditions of either rule"
    );
}
