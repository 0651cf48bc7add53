//! The fleet's document as this orchestrator knows it, made at most twice a second and only while
//! somebody reads it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};

use super::problems::problems_with;
use super::shared::Shared;
use super::store::recent_changes::RecentChange;
use crate::engine::fleet_traffic::FleetTraffic;
use crate::engine::followers::{Follower, Followers};
use crate::engine::node_state::{Observation, node_state};
use crate::engine::overview::{Overview, Rules};
use crate::model::ids::RuleId;
use crate::model::ledger::Ledger;
use crate::model::moment::Moment;
use crate::wire::fleet_document::{FleetFacts, NodeRow, RULES, fleet_document};
use crate::wire::rules::document::decode_rule_data;

/// The last document, and what the next one is made with.
#[derive(Default)]
pub(crate) struct FleetDocument {
    /// With the time until which it serves all readers.
    last: Mutex<Option<(Moment, Bytes)>>,
    /// The rules that it lists: decoding them anew each second would cost more than the rest.
    rules: Mutex<Rules>,
}

impl Shared {
    /// The document as JSON text.
    pub(crate) fn fleet_document(&self) -> Bytes {
        let mut last = self.document.last.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.clock.now();
        match &*last {
            Some((until, text)) if now < *until => text.clone(),
            _ => {
                let text = Bytes::from(make(self, now).to_string());
                let took = self.clock.now().since(now);
                *last = Some((now + FRESH.max(took * REST), text.clone()));
                text
            }
        }
    }

    /// The traffic of the rules that matter now.
    pub(crate) fn overview(&self, now: Moment) -> (Overview, Rules) {
        let view = self.published.load();
        let mut kept = self.document.rules.lock().unwrap_or_else(PoisonError::into_inner);
        *kept = choose_rules(&view.ledger, &self.traffic(), &kept, now);
        let rules = kept.clone();
        drop(kept);
        let overview = Overview::new(&self.traffic(), &rules, now);
        (overview, rules)
    }
}

/// The rules with traffic, and some others. Those that have not changed are taken from `before`.
fn choose_rules(ledger: &Ledger, traffic: &FleetTraffic, before: &Rules, now: Moment) -> Rules {
    let mut chosen: BTreeSet<&RuleId> = traffic.rules(now);
    let live = ledger.records().filter(|record| record.is_live_rule());
    chosen.extend(live.take(RULES).map(|record| &record.id));
    let current = |id: &RuleId| {
        let record = ledger.record(id)?;
        let held = before.get(id).filter(|(version, _)| *version == record.version);
        let rule = match held {
            Some((_, rule)) => rule.clone(),
            None => Arc::new(decode_rule_data(record.body.data()?).ok()?),
        };
        Some((id.clone(), (record.version, rule)))
    };
    chosen.into_iter().filter_map(current).collect()
}

fn make(shared: &Shared, now: Moment) -> Value {
    let view = shared.published.load();
    let (overview, rules) = shared.overview(now);
    let problems = problems_with(shared, &overview, &rules, now);
    let (nodes, changes) = {
        let followers = shared.followers();
        let position = view.ledger.position();
        let seen = Observation::of(&followers, position, shared.beacon_interval, now);
        let recent = shared.recent_changes();
        let changes =
            recent.iter().take(CHANGES).map(|one| change(one, &followers, &view.ledger)).collect();
        (node_rows(&followers, &seen), changes)
    };
    let never_matching = shared.never_matching.found();
    let traffic = shared.traffic();
    let mut document = fleet_document(FleetFacts {
        source: ("orchestrator", &shared.name),
        cluster: shared.cluster.to_string(),
        position: view.ledger.position(),
        now,
        wall: shared.clock.wall(),
        traffic: &traffic,
        overview: &overview,
        rules: &rules,
        rules_total: view.ledger.live_count(),
        never_matching: &never_matching,
        problems: &problems,
        nodes,
        changes,
    });
    // For the commands that start a fleet.
    document["source"]["grpcPort"] = shared.grpc_addr.port().into();
    document["rollouts"] = shared.rollouts.documents().into();
    document["source"]["requires"] = shared.token.required().into();
    document
}

fn node_rows(followers: &Followers, seen: &Observation) -> Vec<NodeRow> {
    let rows = followers.iter().map(|follower| {
        let condition = node_state(follower, seen);
        let active = follower.report.as_ref().and_then(|report| report.active);
        NodeRow {
            name: follower.hello.node.clone(),
            region: follower.hello.region.clone(),
            state: condition.state.as_str(),
            draining: follower.report.as_ref().is_some_and(|report| report.draining),
            needs_attention: condition.state.severity().is_some(),
            detail: condition.detail,
            next: condition.next,
            revision: active.map(|active| active.revision.0),
            program_version: follower.hello.program_version.clone(),
            last_message: follower.last_seen,
        }
    });
    rows.collect()
}

/// A commit, and how far it has come among the connected nodes.
fn change(change: &RecentChange, followers: &Followers, ledger: &Ledger) -> Value {
    let connected = followers.iter().filter(|follower| follower.stream.is_some());
    let revision = change.position.revision;
    let (rejecting, willing): (Vec<&Follower>, Vec<&Follower>) =
        connected.partition(|follower| follower.rejects(ledger, revision).next().is_some());
    let willing = willing.iter().map(|follower| &follower.hello.node);
    let connected = rejecting.len() + willing.len();
    let spread = followers.propagation.spread(change.position, willing);
    let rules = change
        .rules
        .iter()
        .map(|rule| json!({ "id": rule.id.to_string(), "from": rule.from, "to": rule.to }));
    let mut shown = json!({
        "revision": change.position.revision.0,
        "at": change.at.0,
        "author": change.note.author(),
        "message": change.note.message(),
        "rules": rules.collect::<Vec<Value>>(),
        "rulesTotal": change.rules_total,
        "reached": spread.reached.len(),
        "nodes": connected,
        "rejected": rejecting.len(),
    });
    if spread.timed && !spread.reached.is_empty() {
        shown["afterMs"] = (spread.last.as_secs_f64() * 1e3).round().into();
    }
    shown
}

/// How long a document serves all readers at least.
const FRESH: Duration = Duration::from_millis(450);
/// One that took long to make serves so many times longer: the page of a very large fleet takes a
/// twentieth of a core, and is renewed less often.
const REST: u32 = 20;
/// Changes that are listed.
const CHANGES: usize = 50;
