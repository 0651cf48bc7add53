//! The rules of the ledger that can never match, found anew after each change.
//!
//! Reading a large ledger takes a second: a task of its own does that, and readers take what was
//! found last. What is certain stands in `routing/matching/shadowing.rs`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use tokio::task::JoinError;
use tokio_util::sync::CancellationToken;
use tradewind_engine::fleet::node_state::Severity;
use tradewind_engine::fleet::problem::{Finding, Next};
use tradewind_engine::fleet::problem_kind::ProblemKind;
use tradewind_engine::protection::warnings::{UNENFORCED_REMEDY, unenforced_protection};
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::record::Record;
use tradewind_model::lock::Locked;
use tradewind_model::rule::outline::OutlineReader;
use tradewind_routing::matching::shadowing::Shadowing;
use tradewind_rules::wire::document::decode_rule_data;
use tradewind_rules::wire::pools::{is_pool, is_same_route};
use tradewind_rules::wire::protection::StoredRules;

use crate::view::Published;

/// Rules that can never match, each with the one that takes its requests.
pub(crate) type Pairs = Vec<(RuleId, RuleId)>;

/// What the rules of the ledger ask for.
#[derive(Default)]
pub(crate) struct NeverMatching {
    state: Mutex<State>,
    found: ArcSwap<Pairs>,
    /// The kinds of protection that rules in `found` have, and the rules that take their requests lack.
    unenforced: ArcSwap<BTreeMap<RuleId, String>>,
}

#[derive(Default)]
struct State {
    at: Option<Position>,
    shadowing: Shadowing,
}

impl NeverMatching {
    /// What was found last.
    pub(crate) fn found(&self) -> Arc<Pairs> {
        self.found.load_full()
    }

    /// What was found, as problems. A rule whose protection does not apply is an error, and comes first.
    pub(crate) fn problems(&self) -> Vec<Finding> {
        let (found, unenforced) = (self.found(), self.unenforced.load());
        let problem = |(rule, by): &(RuleId, RuleId)| {
            let mut text = format!("rule {rule} never matches: rule {by} takes all its requests");
            let (severity, next) = match unenforced.get(rule) {
                Some(kinds) => {
                    text.push_str(&format!(", without its {kinds}"));
                    (Severity::Error, UNENFORCED_REMEDY.into())
                }
                None => (
                    Severity::Warning,
                    Next::advise(
                        "change the conditions of one of them, or",
                        format!("tradewind rule delete {rule}"),
                    ),
                ),
            };
            let about = Finding::new(severity, ProblemKind::RuleNeverMatches, text, next);
            about.with_rule(rule.clone())
        };
        let errors = found.iter().filter(|(rule, _)| unenforced.contains_key(rule));
        let warnings = found.iter().filter(|(rule, _)| !unenforced.contains_key(rule));
        errors.chain(warnings).map(problem).collect()
    }

    /// Follows the ledger until the orchestrator ends.
    pub(crate) async fn follow(
        self: Arc<Self>,
        published: Arc<Published>,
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

    /// Catches up with the newest commit, on a thread that may take its time.
    pub(crate) async fn refresh(self: Arc<Self>, published: Arc<Published>) -> Option<Arc<Pairs>> {
        let updated = tokio::task::spawn_blocking(move || self.update(&published.load().ledger));
        let log =
            |error: &JoinError| tracing::error!(%error, "the search for shadowed rules failed");
        updated.await.inspect_err(log).ok()
    }

    /// Takes in what has changed, and gives what is found now; may take a second.
    fn update(&self, ledger: &Ledger) -> Arc<Pairs> {
        let mut state = self.state.locked();
        let position = ledger.position();
        // A reader may come with an older view than the last one.
        if state.at >= Some(position) {
            return self.found();
        }
        match ledger.changes_for_index(state.at) {
            Some(mut changed) => {
                // Pools may change many times a second, and hide no rule.
                changed.retain(|record| {
                    state.shadowing.contains(&record.id)
                        || !record.body.data().is_some_and(|data| is_pool(data))
                });
                if changed.is_empty() {
                    state.at = Some(position);
                    return self.found();
                }
                changed.iter().for_each(|record| state.take(record));
            }
            None => {
                state.shadowing = Shadowing::default();
                ledger.records().for_each(|record| state.take(record));
            }
        }
        state.at = Some(position);
        let mut found = state.shadowing.all();
        let data = |id: &RuleId| ledger.record(id)?.body.data();
        // Two sources may write the same route, which then stays when one of them is gone.
        found.retain(|(rule, by)| {
            !data(rule).zip(data(by)).is_some_and(|(a, b)| is_same_route(a, b))
        });
        self.unenforced.store(Arc::new(unenforced(ledger, &found)));
        self.found.store(Arc::new(found));
        self.found()
    }
}

impl State {
    fn take(&mut self, record: &Record) {
        match record.body.data().and_then(|data| decode_rule_data(data).ok()) {
            Some(rule) => self.shadowing.set(&record.id, &rule, record.created),
            None => self.shadowing.remove(&record.id),
        }
    }
}

/// The protection that these rules have in vain, by rule.
fn unenforced(ledger: &Ledger, pairs: &Pairs) -> BTreeMap<RuleId, String> {
    let data = |id: &RuleId| ledger.record(id)?.body.data();
    let of_pair = |(rule, by): &(RuleId, RuleId)| {
        let protecting =
            StoredRules.outline(data(rule).filter(|data| StoredRules.protects(data))?)?;
        Some((rule.clone(), unenforced_protection(&protecting, &StoredRules.outline(data(by)?)?)?))
    };
    pairs.iter().filter_map(of_pair).collect()
}
