//! Collects the sources of `sync`, the certificates and the relays for the fleet document and for
//! `/metrics`.

use std::collections::BTreeMap;

use tradewind_control::messages::fleet::document::FleetDocument;
use tradewind_control::messages::fleet::inventory::Inventory;
use tradewind_model::ledger::Ledger;
use tradewind_monitor::problems::certificate_states::{
    CertificateState, CertificateStates, CertificateStatus,
};
use tradewind_monitor::problems::relay_states::{RelayCondition, cut_off_nodes, relay_overviews};
use tradewind_monitor::problems::sync_sources::SourceState;
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_monitor::traffic::overview::Rules;
use tradewind_telemetry::metric_text::samples;

use super::shared::OrchestratorContext;

/// Adds the `sync` sources, certificates and relays to a fleet document that lists these `rules`.
/// The caller must hold no lock.
pub(super) fn add_to_document(
    shared: &OrchestratorContext,
    traffic: &FleetTraffic,
    rules: &Rules,
    document: &mut FleetDocument,
) {
    let view = shared.records.view();
    let sources = shared.fleet.heartbeats.statuses(&view.ledger);
    let now = shared.clock.now();
    let wall = shared.clock.wall();

    let mut in_ledger = ordered_certificates(shared, &view.ledger);
    let uploads = shared.records.certificate_records.uploads(&view.ledger).all;
    in_ledger.extend(uploads.iter().map(|held| CertificateStatus::of_upload(&held.value, wall)));

    let relays = relay_overviews(&shared.fleet.followers(), traffic, now);
    let certificates = CertificateStates::new(in_ledger, traffic, now, wall);
    let inventory = Inventory {
        sources: &sources,
        certificates: &certificates,
        relays: &relays,
        ledger: &view.ledger,
        rules,
        now,
        wall,
    };
    inventory.add_to(document);
}

/// Writes the metrics of `sync` sources, certificates and relays.
pub(super) fn write_metrics(shared: &OrchestratorContext, text: &mut String) {
    let view = shared.records.view();
    let sources = shared.fleet.heartbeats.statuses(&view.ledger);
    let sources = sources.iter().take(MAX_SERIES).map(|status| {
        let labels = [("prefix", status.prefix.as_str()), ("kind", status.source.kind.as_str())];
        (labels, u8::from(status.state == SourceState::Live))
    });
    let help = "1 if a sync process is keeping the rules with this prefix up to date.";
    samples("tradewind_sync_up", "gauge", help, sources, text);

    let ordered = ordered_certificates(shared, &view.ledger);
    let states = CertificateState::ALL.into_iter().filter(|it| *it != CertificateState::Uncovered);
    let counts = states.map(|state| {
        let count = ordered.iter().filter(|status| status.state == state).count();
        ([("state", state.as_str())], count)
    });
    let help = "Number of names with ACME-managed certificates, by state.";
    samples("tradewind_acme_certificates", "gauge", help, counts, text);

    write_relay_metrics(shared, text);
}

fn write_relay_metrics(shared: &OrchestratorContext, text: &mut String) {
    let traffic = shared.fleet.traffic();
    let now = shared.clock.now();
    let relays = relay_overviews(&shared.fleet.followers(), &traffic, now);
    let mut cut_off = cut_off_nodes(&traffic, now);

    let mut counts: BTreeMap<(&str, RelayCondition), usize> = BTreeMap::new();
    for relay in &relays {
        cut_off.entry(&relay.region).or_default();
        for state in RelayCondition::ALL {
            *counts.entry((&relay.region, state)).or_default() += usize::from(relay.state == state);
        }
    }

    let counts = counts
        .into_iter()
        .take(MAX_SERIES)
        .map(|((region, state), count)| ([("region", region), ("state", state.as_str())], count));
    samples("tradewind_relays", "gauge", "Relays by region and state.", counts, text);

    let cut_off = cut_off.into_iter().take(MAX_SERIES);
    let cut_off = cut_off.map(|(region, count)| ([("region", region)], count));
    let help = "Nodes that cannot reach required targets in a region through any relay.";
    samples("tradewind_relay_cut_off_nodes", "gauge", help, cut_off, text);
}

fn ordered_certificates(shared: &OrchestratorContext, ledger: &Ledger) -> Vec<CertificateStatus> {
    let now = shared.clock.wall();
    let records = &shared.records.certificate_records;
    records.map_names(ledger, |name, issued| CertificateStatus::of_ordered(name, issued, now))
}

/// The maximum number of series of one metric.
const MAX_SERIES: usize = 1_000;
