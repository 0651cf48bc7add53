//! Finds the stored rules that a write would be refused for, and those that an upgrade changes.
//!
//! The search reads every rule, so a background task runs it and readers use its latest result.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tradewind_control::messages::rules::safety::facts::SafetyFacts;
use tradewind_control::messages::rules::safety::hazard::{Hazard, hazards, of_settings};
use tradewind_control::messages::rules::safety::upgrade::{
    SAFE_DEFAULTS_FORMAT, UpgradeChange, upgrade_changes,
};
use tradewind_control::messages::rules::safety::write_check::is_synced;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Record;
use tradewind_model::lock::Locked;
use tradewind_monitor::fleet::followers::Followers;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::{ClauseRole, Finding, named};
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_rules::documents::version::RuleVersion;

use super::ledger_index::LedgerIndex;
use crate::view::PublishedView;

/// After a search, the task rests for this many times its duration, so that a stream of writes
/// cannot keep a core busy.
const REST_FACTOR: u32 = 10;
/// The most causes of one rule, and the most rules with one remedy, that are spelt out.
const MAX_LISTED: usize = 3;

/// The latest result of the search.
#[derive(Default)]
pub(crate) struct UnsafeRules {
    state: Mutex<State>,
    problems: ArcSwap<Vec<Finding>>,
    upgrade_warnings: ArcSwap<Vec<Finding>>,
}

#[derive(Default)]
struct State {
    at: Option<Position>,
    /// The protecting rules and the sites, each with its own unsafe settings.
    settings: LedgerIndex<Vec<Hazard>>,
    /// All rules. This is empty while `settings` is, because no hazard is then possible.
    facts: LedgerIndex<SafetyFacts>,
}

impl UnsafeRules {
    /// Returns an error for each unsafe rule. While a node below `SAFE_DEFAULTS_FORMAT` remains,
    /// adds the warnings about rules that its upgrade will change.
    pub(crate) fn problems(&self, followers: &Followers) -> Vec<Finding> {
        let mut found = Vec::clone(&self.problems.load());
        let mut running = followers.iter().filter(|node| !node.shut_down);
        if running.any(|node| node.hello.rule_format < SAFE_DEFAULTS_FORMAT) {
            found.extend(self.upgrade_warnings.load().iter().cloned());
        }
        found
    }

    /// Repeats the search after changes of the ledger, until the orchestrator stops.
    pub(crate) async fn follow(
        self: Arc<Self>,
        published: Arc<PublishedView>,
        stopping: CancellationToken,
    ) {
        let mut changed = published.subscribe();
        let searching = async {
            loop {
                let began = Instant::now();
                let index = self.clone();
                let view = published.load();
                let search = tokio::task::spawn_blocking(move || index.update(&view.ledger));
                if let Err(error) = search.await {
                    tracing::error!(%error, "failed to check for unsafe rules");
                    return;
                }

                sleep(began.elapsed() * REST_FACTOR).await;
                if changed.changed().await.is_err() {
                    return;
                }
            }
        };
        stopping.run_until_cancelled(searching).await;
    }

    /// Applies the ledger's changes, and searches again unless only pools have changed.
    pub(crate) fn update(&self, ledger: &Ledger) {
        let State { at, settings, facts } = &mut *self.state.locked();
        let is_relevant = |record: &Arc<Record>| {
            facts.rules.contains_key(&record.id)
                || settings.rules.contains_key(&record.id)
                || newest(record).is_some_and(|it| !it.is_pool)
        };
        let changed = ledger.changes_for_index(at.replace(ledger.position()));
        if changed.is_some_and(|changed| !changed.iter().any(is_relevant)) {
            return;
        }

        settings.follow(ledger, |record| {
            let version =
                newest(record).filter(|it| it.may_be_unsafe() || it.is_site && !it.is_marker())?;
            Some(of_settings(&record.id, &version))
        });
        if settings.rules.is_empty() {
            *facts = LedgerIndex::default();
        } else {
            facts.follow(ledger, |record| {
                SafetyFacts::of_version(&record.id, Some(record.created), &newest(record)?)
            });
        }

        let rules = Vec::from_iter(facts.rules.values());
        let found = settings.rules.values().flatten().cloned().chain(hazards(&rules));
        self.problems.store(Arc::new(errors(found, ledger)));

        let changes = upgrade_changes(&rules);
        let alike = changes.chunk_by(|one, next| one.kind == next.kind);
        let warnings = alike.flat_map(|changes| Finding::each(changes, upgrade_warning));
        self.upgrade_warnings.store(Arc::new(warnings.collect()));
    }
}

fn newest(record: &Record) -> Option<RuleVersion> {
    record.body.data().filter(|_| record.is_live_rule()).map(RuleVersion::newest)
}

/// Returns one error for each unsafe rule. Many rules with the same remedy are shown as one line, so
/// that they do not displace other problems.
fn errors(found: impl Iterator<Item = Hazard>, ledger: &Ledger) -> Vec<Finding> {
    let mut by_rule: BTreeMap<RuleId, Vec<Hazard>> = BTreeMap::new();
    for hazard in found {
        by_rule.entry(hazard.rule.clone()).or_default().push(hazard);
    }

    let mut by_remedy: BTreeMap<String, Vec<Vec<Hazard>>> = BTreeMap::new();
    for causes in by_rule.into_values() {
        by_remedy.entry(remedy(&causes[0], ledger)).or_default().push(causes);
    }

    let mut errors = Vec::new();
    for (remedy, rules) in &by_remedy {
        let error = |rules: &[Vec<Hazard>]| unsafe_rules(rules, remedy);
        if rules.len() > MAX_LISTED {
            errors.extend(Finding::each(rules, error));
        } else {
            errors.extend(rules.chunks(1).map(error));
        }
    }
    errors
}

fn remedy(hazard: &Hazard, ledger: &Ledger) -> String {
    let data_of = |id: &RuleId| ledger.record(id)?.body.data().cloned();
    if is_synced(&hazard.rule, data_of) || is_synced(&hazard.other, data_of) {
        return format!("{}; change a rule of `sync` in its source", hazard.remedy);
    }
    hazard.remedy.clone()
}

/// Describes the hazards of one rule, or names several rules with an example.
fn unsafe_rules(rules: &[Vec<Hazard>], remedy: &str) -> Finding {
    let error = |text| Finding::new(Severity::Error, ProblemKind::RuleUnsafe, text, remedy);
    let first = &rules[0][0];

    let [causes] = rules else {
        let ids = Vec::from_iter(rules.iter().map(|causes| causes[0].rule.as_str()));
        let text = format!("{} are unsafe; for example, {}", named(&ids, "rules"), first.text);
        return error(text).with_rules(rules.iter().map(|causes| &causes[0].rule));
    };

    let more = causes.len().saturating_sub(MAX_LISTED);
    error(first.text.clone())
        .with(ClauseRole::Evidence, causes.iter().take(MAX_LISTED).skip(1).map(|it| &it.text))
        .with(ClauseRole::Evidence, (more > 0).then(|| format!("and {more} more")))
        .with_rule(first.rule.clone())
}

/// Describes one change, or several of the same kind.
fn upgrade_warning(changes: &[UpgradeChange]) -> Finding {
    let first = &changes[0];
    let mut ids = Vec::from_iter(changes.iter().map(|change| change.rule.as_str()));
    ids.dedup();

    let text = if let [id] = ids[..] {
        let effects = Vec::from_iter(changes.iter().map(|change| change.effect.as_str()));
        format!("on upgraded nodes, rule {id} {}", effects.join(", and "))
    } else {
        format!("on upgraded nodes, {} {}", named(&ids, "rules"), first.kind.effect())
    };
    let step = first.kind.step().to_owned();
    let finding = Finding::new(Severity::Warning, ProblemKind::UpgradeChangesRule, text, step);
    finding.with_rules(changes.iter().map(|change| &change.rule))
}
