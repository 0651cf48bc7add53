//! The keys of the fleet document that only an orchestrator knows: `sources`, `certificates`,
//! `relays` and `rules[].tls`.
//!
//! Each list has at most `MAX_ROWS` entries, the worst first, and a total beside it.

use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::moment::{Moment, WallTime, millis};
use tradewind_model::protocol::sync_source::MARKER;
use tradewind_monitor::problems::certificate_states::{CertificateStates, CertificateStatus};
use tradewind_monitor::problems::relay_states::RelayOverview;
use tradewind_monitor::problems::sync_sources::SourceStatus;
use tradewind_monitor::traffic::overview::Rules;

use super::document::FleetDocument;
use super::document::inventory::{CertificateEntry, RelayEntry, SyncEntry};
use super::document::rules::Tls;

/// The inputs for the keys `sources`, `certificates`, `relays` and `rules[].tls`.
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
    /// Adds the sync sources, relays and certificates to a fleet document.
    pub fn add_to(&self, document: &mut FleetDocument) {
        let sources = self.sources.iter().take(MAX_ROWS);
        document.sources = Some(sources.map(|status| self.source(status)).collect());
        document.sources_total = Some(self.sources.len());

        document.relays = Some(self.relays.iter().take(MAX_ROWS).map(relay).collect());
        document.relays_total = Some(self.relays.len());

        let certificates = self.certificates.worst_first();
        document.certificates_total = Some(certificates.len());
        document.certificates =
            Some(certificates.into_iter().take(MAX_ROWS).map(certificate).collect());

        for row in &mut document.rules {
            row.tls = self.tls(&row.id);
        }
    }

    fn source(&self, status: &SourceStatus) -> SyncEntry {
        let wall_at = |moment| self.wall.0.saturating_sub(millis(self.now.since(moment)));
        SyncEntry {
            kind: status.source.kind.into(),
            name: status.source.name.clone(),
            prefix: status.prefix.clone(),
            rules: count_rules(self.ledger, &status.prefix),
            state: status.state.into(),
            detail: status.detail(self.now),
            last_heard_at: status.last_heard.map(wall_at),
        }
    }

    fn tls(&self, id: &str) -> Option<Tls> {
        let (_, rule) = self.rules.get(&RuleId::parse(id)?)?;
        let (state, expires) = self.certificates.of_hosts(&rule.hosts)?;
        Some(Tls { state: state.into(), expires_at: expires.map(|at| at.0) })
    }
}

fn certificate(status: &CertificateStatus) -> CertificateEntry {
    let failure = status.failure.as_ref();
    CertificateEntry {
        name: status.name.clone(),
        state: status.state.into(),
        expires_at: status.expires.map(|at| at.0),
        last_error: failure.map(|(error, _)| error.clone()),
        next_attempt_at: failure.map(|(_, at)| at.0).filter(|at| *at > 0),
        node: status.node.as_ref().map(|node| node.as_str().to_owned()),
        source: status.source.as_ref().map(|source| source.as_str().to_owned()),
    }
}

fn relay(relay: &RelayOverview) -> RelayEntry {
    RelayEntry {
        node: relay.node.to_string(),
        region: relay.region.clone(),
        address: relay.address.to_string(),
        state: relay.state.into(),
        detail: relay.detail.clone(),
    }
}

/// Counts the live rules whose ids start with `prefix`, except the markers in which `sync` records
/// its own state. Only records near the prefix are read.
fn count_rules(ledger: &Ledger, prefix: &str) -> usize {
    // Shorten the prefix to a valid id that sorts before it, because the search has to start after
    // such an id.
    let mut before = prefix.to_owned();
    before.pop();
    let before = before.trim_end_matches(['-', '.', '_']);

    let records = ledger.records_from(before, "").skip_while(|it| it.id.as_str() < prefix);
    let names = records.map_while(|it| Some((it.id.as_str().strip_prefix(prefix)?, it)));
    names.filter(|(name, record)| record.is_live_rule() && !name.starts_with(MARKER)).count()
}

const MAX_ROWS: usize = 200;
