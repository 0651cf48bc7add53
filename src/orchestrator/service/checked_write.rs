//! Commits a client's write, and collects the warnings for its author.

use tradewind_control::messages::rules::relay_use::relay_use;
use tradewind_control::messages::rules::safety::write_check::check_write;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::record_kind::RecordKind;
use tradewind_monitor::problems::relay_warnings::{RelayUse, relay_warnings};
use tradewind_monitor::protection_warnings::Warning;
use tradewind_replication::commits::write::{Intent, Write, WriteResponse};
use tradewind_rules::documents::version::RuleVersion;

use crate::command::{DriverCommand, DriverError};
use crate::fleet::state::{FleetState, relay_regions};
use crate::host_claim::HostClaim;
use crate::indexes::balance::shared_cookies;
use crate::indexes::ports::published_rules;
use crate::indexes::protection::ProtectionChanges;
use crate::indexes::side_effects;
use crate::records::LedgerRecords;

/// Where the rules of a write come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Provenance {
    /// A client has composed them, so they are refused if they are unsafe and not a rollback.
    Composed,
    /// They were stored before, as in a recovery, or the orchestrator has built them.
    Known,
}

/// Commits a write, and logs its warnings unless it is a dry run.
pub(crate) async fn write_and_warn(
    records: &ErasedArc<LedgerRecords>,
    fleet: &ErasedArc<FleetState>,
    write: Write,
    provenance: Provenance,
    claim: Option<Box<HostClaim>>,
) -> Result<(WriteResponse, Vec<Warning>), DriverError> {
    let reading = records.clone();
    let fleet = fleet.clone();
    // The checks need a blocking thread, because comparing a whole configuration or indexing a
    // large ledger takes long.
    let comparing = tokio::task::spawn_blocking(move || {
        if !write.note.is_forced() {
            let checked = reading.facts().readiness.check(&reading.view().ledger, &write.intents);
            checked.map_err(DriverError::NoHealthCheck)?;
        }

        let written = write.intents.iter().filter(|intent| intent.id.kind() == RecordKind::Rule);
        let written = written.map(|intent| (&intent.id, intent.body.data())).collect();
        let mut found = match check_write(&written, &reading.view().hosts) {
            Ok(warnings) => warnings,
            Err(refusal) if provenance == Provenance::Known || is_rollback(&reading, &write) => {
                refusal.into_warnings(&written)
            }
            Err(refusal) => return Err(DriverError::Unsafe(refusal)),
        };
        found.extend(warnings(&reading, &fleet, &write));
        Ok::<_, DriverError>((write, found))
    });

    let failed = |_| DriverError::Unavailable("failed to compare the rules".to_owned());
    let (mut write, warnings) = comparing.await.map_err(failed)??;
    write.is_restoring = provenance == Provenance::Known;

    let author = write.note.author().to_owned();
    let is_dry_run = write.dry_run;
    let answer = records.ask(|reply| DriverCommand::Write(write, claim, reply)).await??;

    if !is_dry_run {
        for (rule, warning) in &warnings {
            tracing::warn!(%rule, %author, "{warning}");
        }
    }
    Ok((answer, warnings))
}

/// Whether a write only returns rules to earlier versions. A rollback names the versions that it
/// replaces, unlike a file that happens to bring back a deleted rule.
fn is_rollback(records: &LedgerRecords, write: &Write) -> bool {
    write.intents.iter().all(|intent| {
        let is_earlier = |data| records.store.remembers(&intent.id, data);
        intent.expected.is_some() && intent.body.data().is_none_or(is_earlier)
    })
}

fn warnings(records: &LedgerRecords, fleet: &FleetState, write: &Write) -> Vec<Warning> {
    let view = records.view();
    // This also makes the index see every version of a rule that a client replaces.
    let facts = records.facts();
    let intents = &write.intents;
    let changes = ProtectionChanges::of(&view.ledger, intents);
    let has_rollouts = !records.rollouts_under_way().is_empty();

    let mut warnings = facts.protection.warnings(&view.hosts, intents, &changes, has_rollouts);
    warnings.extend(facts.passthrough.warnings(intents));
    warnings.extend(published_rules(&view.ledger, intents));
    warnings.extend(changes.unused(&fleet.followers()));
    warnings.extend(shared_cookies(&view.hosts, intents));
    warnings.extend(side_effects::warnings(&view.hosts, intents));
    warnings.extend(records.pools.warnings(&view.ledger, intents));
    warnings.extend(warnings_about_relays(fleet, intents));
    warnings
}

fn warnings_about_relays(fleet: &FleetState, intents: &[Intent]) -> Vec<Warning> {
    let rules = intents.iter().filter(|intent| intent.id.kind() == RecordKind::Rule);
    let written: Vec<RelayUse> = rules
        .filter_map(|intent| relay_use(&intent.id, &RuleVersion::newest(intent.body.data()?)))
        .collect();
    if written.is_empty() {
        return Vec::new();
    }

    let traffic = fleet.intake.relay_reports();
    relay_warnings(&written, &relay_regions(&fleet.followers()), &traffic, fleet.clock.now())
}
