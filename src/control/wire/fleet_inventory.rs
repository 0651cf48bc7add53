//! The keys of the fleet document that only an orchestrator knows: `sources`, `certificates`,
//! `relays` and `rules[].tls`.
//!
//! Each list has at most `MAX_ROWS` entries, the worst first, and a total beside it.

use serde_json::{Value, json};
use tradewind_engine::problems::certificate_states::{CertificateStates, CertificateStatus};
use tradewind_engine::problems::relay_states::RelayOverview;
use tradewind_engine::problems::sync_sources::SourceStatus;
use tradewind_engine::traffic::overview::Rules;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::moment::{Moment, WallTime, millis};
use tradewind_model::sync_source::MARKER;

/// What these keys are made from.
pub struct Inventory<'a> {
    pub sources: &'a [SourceStatus],
    pub certificates: &'a CertificateStates,
    pub relays: &'a [RelayOverview],
    pub ledger: &'a Ledger,
    /// The rules that the document lists.
    pub rules: &'a Rules,
    pub now: Moment,
    /// The wall clock at `now`.
    pub wall: WallTime,
}

impl Inventory<'_> {
    /// Adds the keys to a fleet document.
    pub fn add_to(&self, document: &mut Value) {
        let sources = self.sources.iter().take(MAX_ROWS);
        document["sources"] = sources.map(|status| self.source(status)).collect();
        document["sourcesTotal"] = self.sources.len().into();
        document["relays"] = self.relays.iter().take(MAX_ROWS).map(relay).collect();
        document["relaysTotal"] = self.relays.len().into();
        let certificates = self.certificates.worst_first();
        document["certificatesTotal"] = certificates.len().into();
        document["certificates"] =
            certificates.into_iter().take(MAX_ROWS).map(certificate).collect();
        for row in document["rules"].as_array_mut().into_iter().flatten() {
            if let Some(tls) = row["id"].as_str().and_then(|id| self.tls(id)) {
                row["tls"] = tls;
            }
        }
    }

    fn source(&self, status: &SourceStatus) -> Value {
        let mut row = json!({
            "kind": status.source.kind.as_str(),
            "name": status.source.name,
            "prefix": status.prefix,
            "rules": count_rules(self.ledger, &status.prefix),
            "state": status.state.as_str(),
            "detail": status.detail(self.now),
        });
        if let Some(heard) = status.last_heard {
            row["lastHeardAt"] = self.wall.0.saturating_sub(millis(self.now.since(heard))).into();
        }
        row
    }

    fn tls(&self, id: &str) -> Option<Value> {
        let (_, rule) = self.rules.get(&RuleId::parse(id)?)?;
        let (state, expires) = self.certificates.of_hosts(&rule.hosts)?;
        let mut tls = json!({ "state": state.as_str() });
        if let Some(expires) = expires {
            tls["expiresAt"] = expires.0.into();
        }
        Some(tls)
    }
}

fn certificate(status: &CertificateStatus) -> Value {
    let mut row = json!({ "name": status.name, "state": status.state.as_str() });
    if let Some(expires) = status.expires {
        row["expiresAt"] = expires.0.into();
    }
    if let Some((error, next_attempt)) = &status.failure {
        row["lastError"] = error.as_str().into();
        if next_attempt.0 > 0 {
            row["nextAttemptAt"] = next_attempt.0.into();
        }
    }
    if let Some(node) = &status.node {
        row["node"] = node.as_str().into();
    }
    if let Some(source) = &status.source {
        row["source"] = source.as_str().into();
    }
    row
}

fn relay(relay: &RelayOverview) -> Value {
    json!({
        "node": relay.node.as_str(),
        "region": relay.region,
        "address": relay.address.to_string(),
        "state": relay.state.as_str(),
        "detail": relay.detail,
    })
}

/// The number of live rules with a prefix, without its markers. Only records near the prefix are
/// read.
fn count_rules(ledger: &Ledger, prefix: &str) -> usize {
    // The search starts after a valid id that sorts before the prefix.
    let mut before = prefix.to_owned();
    before.pop();
    let before = before.trim_end_matches(['-', '.', '_']);
    let records = ledger.records_from(before, "").skip_while(|it| it.id.as_str() < prefix);
    let names = records.map_while(|it| Some((it.id.as_str().strip_prefix(prefix)?, it)));
    names.filter(|(name, record)| record.is_live_rule() && !name.starts_with(MARKER)).count()
}

const MAX_ROWS: usize = 200;
