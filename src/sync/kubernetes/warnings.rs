//! Collects the problems of a cluster's objects, for `tradewind check` and for Events.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_import::choices::gateway_verdict::GatewayObstacle;
use tradewind_import::kubernetes::Cluster;
use tradewind_import::kubernetes::api::object::Gateway;
use tradewind_import::missing::Note;
use tradewind_model::protocol::sync_source::SyncFailure;

use super::gateway_choice::{NOT_CHOSEN, is_excluded, is_served, is_unclaimed};
use super::listener_status::PENDING;
use super::outcome::SyncOutcome;

/// The most objects that one warning of `tradewind check` lists by name.
const MAX_NAMED: usize = 3;

/// Maps each note to the objects or flags that it concerns.
pub(super) struct Warnings(pub(super) BTreeMap<Note, BTreeSet<String>>);

impl Warnings {
    pub(super) fn of(cluster: &Cluster, outcome: &SyncOutcome) -> Warnings {
        let mut warnings = Warnings(BTreeMap::new());

        // Add the notes of the translation. Include advice only for ConfigMaps, because other
        // advice concerns objects that another fleet may serve.
        let config_maps: Vec<String> = cluster.of_kind("ConfigMap").map(|it| it.source()).collect();
        let is_shown = |(location, note): &(&str, &Note)| {
            !note.is_advice || config_maps.iter().any(|it| it == location)
        };
        for (location, note) in outcome.import.all_notes().filter(is_shown) {
            warnings.add(location, note.clone());
        }

        // Add the refused rules. Their notes are not marked as faults, because the heartbeats
        // already report them to `tradewind check` as a failure.
        for ((location, _), refusal) in &outcome.refused {
            let note = Note::new(
                format!("the generated rule was rejected: {refusal}"),
                "see `tradewind check`",
            );
            warnings.add(location, note);
        }

        // Add the TLS Secrets that cannot be used.
        for reference in &outcome.tls_references {
            if let Some(fault) =
                outcome.secrets.as_ref().and_then(|it| it.faults.get(&reference.secret))
            {
                warnings.add(&reference.object, Note::fault(fault, "create or fix the Secret"));
            }
        }

        for gateway in cluster.gateways() {
            if let Some(note) = gateway_problem(gateway, outcome) {
                warnings.add(&gateway.source(), note);
            }
        }

        warnings
    }

    fn add(&mut self, location: &str, note: Note) {
        self.0.entry(note).or_default().insert(object_of(location).to_owned());
    }

    /// Returns the warnings for `tradewind check`: the problems that keep requests from being
    /// served. Routes that merely behave differently are left out.
    pub(super) fn for_check(&self) -> Vec<SyncFailure> {
        let warning = |(note, objects): (&Note, &BTreeSet<String>)| {
            let mut names = Vec::from_iter(objects.iter().take(MAX_NAMED).cloned()).join(", ");
            if objects.len() > MAX_NAMED {
                names = format!("{names} and {} more", objects.len() - MAX_NAMED);
            }
            SyncFailure { cause: format!("{names}: {}", cause(note)), next: note.instead.clone() }
        };

        self.0.iter().filter(|(note, _)| note.closes || note.is_fault).map(warning).collect()
    }
}

fn gateway_problem(gateway: &Gateway, outcome: &SyncOutcome) -> Option<Note> {
    let name = gateway.full_name();
    let gateways = &outcome.gateways;
    let is_unclaimed = is_unclaimed(gateway, gateways);

    if let Some(unlisted @ GatewayObstacle::UnlistedClass(_)) =
        &gateways.choices.verdict(&name).obstacle
        && (is_unclaimed || is_served(&name, gateways))
    {
        let cause = format!(
            "the Gateway does not accept new routes because {}",
            unlisted.condition().message
        );
        return Some(Note::fault(cause, unlisted.next_step()));
    }
    if is_excluded(&name, gateways) {
        return is_unclaimed.then(|| Note::fault(NOT_CHOSEN.0, NOT_CHOSEN.1));
    }

    match outcome.address_problem(&name) {
        Some(problem) if problem.reason != PENDING => {
            Some(Note::fault(problem.message, "see docs/guides/gateway-api.md#addresses"))
        }
        _ => outcome.service_notes.get(&name).cloned(),
    }
}

pub(super) fn cause(note: &Note) -> String {
    let effect = if note.closes { "requests are denied with 403: " } else { "" };
    format!("{effect}{}", note.what)
}

/// Returns the sources of the objects that have a closed or refused route, or share a host with
/// such a route.
pub(super) fn closed_objects(outcome: &SyncOutcome) -> BTreeSet<&str> {
    let closed =
        outcome.import.all_notes().filter(|(_, note)| note.closes).map(|(location, _)| location);
    let closed: BTreeSet<&str> =
        closed.chain(outcome.refused.keys().map(|(source, _)| source.as_str())).collect();

    let rules =
        || outcome.import.rules.iter().map(|one| (one.source.as_str(), &one.rule.rule.hosts));
    let hosts: BTreeSet<_> = rules()
        .filter(|(location, _)| closed.contains(location))
        .flat_map(|(_, hosts)| hosts)
        .collect();

    let beside = rules().filter(|(_, own)| own.iter().any(|host| hosts.contains(host)));
    beside.map(|(location, _)| location).chain(closed).map(object_of).collect()
}

/// Extracts the object from the source of a route, such as `Ingress shop/web` from `Ingress
/// shop/web, path /`.
fn object_of(location: &str) -> &str {
    location.split_once(',').map_or(location, |(object, _)| object)
}
