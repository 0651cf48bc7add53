//! Finds the rules that can never match, after each change of the ledger.
//!
//! Reading a large ledger takes a second, so a background task does the search and readers use its
//! latest result. `matching/shadowing.rs` defines when a rule is certainly shadowed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use tokio::task::JoinError;
use tokio_util::sync::CancellationToken;
use tradewind_matching::shadowing::Shadowing;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Record;
use tradewind_model::lock::Locked;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::{Finding, NextStep};
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_replication::protection::loss::{UNENFORCED_REMEDY, unenforced_protection};
use tradewind_rules::documents::document::decode_rule_data;
use tradewind_rules::documents::pools::is_same_route;
use tradewind_rules::documents::version::RuleVersion;

use crate::view::PublishedView;

/// Pairs of a rule that can never match and the rule that takes its requests.
pub(crate) type Pairs = Vec<(RuleId, RuleId)>;

/// The index of the rules that another rule shadows completely.
#[derive(Default)]
pub(crate) struct NeverMatching {
    state: Mutex<State>,
    found: ArcSwap<Pairs>,
    /// For each shadowed rule, the kinds of protection that it has and the shadowing rule lacks.
    unenforced: ArcSwap<BTreeMap<RuleId, String>>,
}

#[derive(Default)]
struct State {
    at: Option<Position>,
    shadowing: Shadowing,
}

impl NeverMatching {
    /// Returns the result of the latest search.
    pub(crate) fn found(&self) -> Arc<Pairs> {
        self.found.load_full()
    }

    /// Returns a problem for each shadowed rule. Rules whose protection is not enforced are errors,
    /// and come first.
    pub(crate) fn problems(&self) -> Vec<Finding> {
        let found = self.found();
        let unenforced = self.unenforced.load();
        let problem = |(rule, by): &(RuleId, RuleId)| {
            shadowed_problem(rule, by, unenforced.get(rule).map(String::as_str))
        };

        let errors = found.iter().filter(|(rule, _)| unenforced.contains_key(rule));
        let warnings = found.iter().filter(|(rule, _)| !unenforced.contains_key(rule));
        errors.chain(warnings).map(problem).collect()
    }

    /// Repeats the search after each change of the ledger, until the orchestrator stops.
    pub(crate) async fn follow(
        self: Arc<Self>,
        published: Arc<PublishedView>,
        stopping: CancellationToken,
    ) {
        let mut changed = published.subscribe();
        while self.clone().refresh(published.clone()).await.is_some() {
            tokio::select! {
                changed = changed.changed() => if changed.is_err() { return },
                () = stopping.cancelled() => return,
            }
        }
    }

    /// Updates the index to the newest commit on a blocking thread.
    pub(crate) async fn refresh(
        self: Arc<Self>,
        published: Arc<PublishedView>,
    ) -> Option<Arc<Pairs>> {
        let updated = tokio::task::spawn_blocking(move || self.update(&published.load().ledger));
        let log = |error: &JoinError| tracing::error!(%error, "failed to check for shadowed rules");
        updated.await.inspect_err(log).ok()
    }

    /// Applies the ledger's changes and returns the shadowed rules. This may take a second.
    fn update(&self, ledger: &Ledger) -> Arc<Pairs> {
        let mut state = self.state.locked();
        let position = ledger.position();
        // Never go backwards. The caller's ledger may be older than the one that is already
        // indexed.
        if state.at >= Some(position) {
            return self.found();
        }

        // Index the changed records, or all records if the changes are unknown.
        match ledger.changes_for_index(state.at) {
            Some(mut changed) => {
                // Skip pools, which may change many times a second and never shadow a rule.
                changed.retain(|record| {
                    state.shadowing.contains(&record.id)
                        || !record.body.data().is_some_and(|data| RuleVersion::oldest(data).is_pool)
                });
                if changed.is_empty() {
                    state.at = Some(position);
                    return self.found();
                }

                for record in &changed {
                    state.index_record(record);
                }
            }
            None => {
                state.shadowing = Shadowing::default();
                for record in ledger.records() {
                    state.index_record(record);
                }
            }
        }
        state.at = Some(position);

        let mut found = state.shadowing.all();
        let data = |id: &RuleId| ledger.record(id)?.body.data();
        // Do not report a rule that is shadowed by an identical route. Two sources may write the
        // same route on purpose, so that it survives if one of them removes it.
        found.retain(|(rule, by)| {
            !data(rule).zip(data(by)).is_some_and(|(a, b)| is_same_route(a, b))
        });

        self.unenforced.store(Arc::new(unenforced(ledger, &found)));
        self.found.store(Arc::new(found));
        self.found()
    }
}

impl State {
    fn index_record(&mut self, record: &Record) {
        match record.body.data().and_then(|data| decode_rule_data(data).ok()) {
            Some(rule) => self.shadowing.insert(&record.id, &rule, record.created),
            None => self.shadowing.remove(&record.id),
        }
    }
}

fn shadowed_problem(rule: &RuleId, by: &RuleId, unenforced_kinds: Option<&str>) -> Finding {
    let mut text = format!("rule {rule} never matches: it is shadowed by rule {by}");
    let (severity, next) = match unenforced_kinds {
        Some(kinds) => {
            text.push_str(&format!(", without its {kinds}"));
            (Severity::Error, UNENFORCED_REMEDY.into())
        }
        None => (
            Severity::Warning,
            NextStep::advise(
                "change the conditions of one of the rules, or",
                format!("tradewind rule delete {rule}"),
            ),
        ),
    };

    Finding::new(severity, ProblemKind::RuleNeverMatches, text, next).with_rule(rule.clone())
}

/// Returns, for each shadowed rule, the kinds of protection that the shadowing rule lacks.
fn unenforced(ledger: &Ledger, pairs: &Pairs) -> BTreeMap<RuleId, String> {
    let data = |id: &RuleId| ledger.record(id)?.body.data();
    let of_pair = |(rule, by): &(RuleId, RuleId)| {
        let protecting = data(rule).map(RuleVersion::oldest).filter(|it| it.protects)?.outline()?;
        let shadowing = RuleVersion::oldest(data(by)?).outline()?;
        Some((rule.clone(), unenforced_protection(&protecting, &shadowing)?))
    };
    pairs.iter().filter_map(of_pair).collect()
}
