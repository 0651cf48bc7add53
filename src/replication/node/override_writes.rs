//! Turns writes into signed overrides while the node cannot reach an orchestrator.
//!
//! The writes of one request form a batch. The node checks their preconditions, assigns versions
//! and signs them. The overrides only take effect once they are on disk. Batches are processed one
//! at a time, so each is checked against the result of the previous one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tradewind_model::ids::{ClusterId, RuleId, Version};
use tradewind_model::ledger::key::{PrivateKey, PublicKey, Signature};
use tradewind_model::ledger::overrides::{OVERRIDE_JUMP, Override, OverrideMark};
use tradewind_model::ledger::rule_set::{Effective, Origin, RuleSet};
use tradewind_model::ledger::writer::WriterKey;
use tradewind_model::limits;
use tradewind_model::moment::WallTime;

use super::replica::RuleReplica;
use crate::effects::{Expected, OverrideWrite, Ticket, WriteRefused, Written};

/// The largest plausible difference between the clocks of a fleet, in milliseconds: one day.
const MAX_CLOCK_SKEW_MS: u64 = 24 * 3600 * 1000;
const MAX_QUEUED_BATCHES: usize = 1_024;

/// The queued batches of writes, and the batch that is being stored.
#[derive(Default)]
pub(super) struct OverrideWrites {
    pub(super) waiting: VecDeque<OverrideBatch>,
    pub(super) storing: Option<Storing>,
}

/// The writes of one request.
pub(super) struct OverrideBatch {
    pub(super) ticket: Ticket,
    pub(super) writes: Vec<OverrideWrite>,
    pub(super) writer: Option<WriterKey>,
    pub(super) wall: WallTime,
}

/// An accepted batch that is being written to disk.
pub(super) struct Storing {
    /// The ticket of the write request.
    pub(super) answer: Ticket,
    /// The ticket of the `Effect::Store`.
    pub(super) store: Ticket,
    pub(super) overrides: Vec<Override>,
    pub(super) written: Vec<Written>,
}

impl OverrideWrites {
    /// Queues a batch. Returns `false` if the queue is full.
    pub(super) fn queue(&mut self, batch: OverrideBatch) -> bool {
        if self.waiting.len() >= MAX_QUEUED_BATCHES {
            return false;
        }
        self.waiting.push_back(batch);
        true
    }
}

/// Checks a batch. Returns its signed overrides, and the response to send once they are stored.
pub(super) fn decide(
    replica: &RuleReplica,
    key: &PrivateKey,
    node: &tradewind_model::ids::NodeId,
    batch: &OverrideBatch,
) -> Result<(Vec<Override>, Vec<Written>), WriteRefused> {
    // Require an author certificate, unless the node belongs to no cluster yet.
    let open = replica.open_mode();
    let certificate = replica.certificate.clone().filter(|own| own.key == key.public());
    if !open && certificate.is_none() {
        return Err(WriteRefused::NotCertified);
    }

    let certificate = if open { None } else { certificate };
    // A renamed node keeps the name in its certificate until an orchestrator issues a new
    // certificate.
    let author = certificate.as_ref().map_or(node, |own| &own.node);
    let cluster = certificate.as_ref().map_or(ClusterId([0; 32]), |own| own.cluster);
    let now = next_time(replica, batch.wall);

    let mut overrides = Vec::new();
    let mut written = Vec::new();
    for write in &batch.writes {
        let held = replica.set.effective(&write.id).filter(|rule| rule.origin != Origin::File);
        check_preconditions(write, held.as_ref())?;

        // Skip a write that changes neither the body nor the version.
        let current = held.as_ref().map(|rule| rule.version);
        let same = held.as_ref().is_some_and(|rule| rule.body == write.body);
        let raised = write.version.is_some_and(|named| Some(named) > current);
        if same && !raised {
            let version = current.unwrap_or(Version::FIRST);
            written.push(Written { id: write.id.clone(), version, unchanged: true });
            continue;
        }

        // Build the override on top of the ledger's version.
        let version = next_version(replica, write, current)?;
        let base = replica
            .set
            .ledger
            .as_ref()
            .and_then(|ledger| ledger.record(&write.id))
            .map_or(0, |record| record.version.get());
        let unsigned = Override {
            cluster,
            id: write.id.clone(),
            version,
            base,
            body: write.body.clone(),
            node: author.clone(),
            written: now,
            key: PublicKey([0; 32]),
            signature: Signature([0; 64]),
            certificate: certificate.clone(),
            writer: None,
            requires: Vec::new(),
        };

        // Sign with the node's key, and then with the writer's.
        let own = unsigned.sign(key);
        // Ignore a writer that is not certified for this cluster. Without a cluster, that is every
        // writer.
        let writer = batch.writer.as_ref().filter(|writer| writer.certificate.cluster == cluster);
        overrides.push(match writer {
            Some(writer) => writer.sign(own),
            None => own,
        });
        written.push(Written { id: write.id.clone(), version, unchanged: false });
    }

    if replica.set.overrides.len() + overrides.len() > limits::OVERRIDES {
        return Err(WriteRefused::TooMany);
    }
    name_prerequisites(&mut overrides, &batch.writes, &replica.set)?;
    Ok((overrides, written))
}

/// Fills in `requires` of each override. An override inherits the prerequisites of the override
/// that it replaces, because a peer may never receive the replaced one.
///
/// The rule data and the prerequisites must fit into one frame together. Prerequisites from earlier
/// writes are left out if they do not fit, but those from the same write never are.
fn name_prerequisites(
    overrides: &mut [Override],
    writes: &[OverrideWrite],
    set: &RuleSet,
) -> Result<(), WriteRefused> {
    let new: BTreeMap<RuleId, OverrideMark> =
        overrides.iter().map(|signed| (signed.id.clone(), signed.mark())).collect();
    let asked: BTreeMap<&RuleId, &[RuleId]> =
        writes.iter().map(|write| (&write.id, &write.requires[..])).collect();

    for signed in overrides {
        // Add the prerequisites from this batch, which must all fit.
        let asked = asked[&signed.id];
        let mut requires: Vec<OverrideMark> =
            asked.iter().filter_map(|id| new.get(id)).cloned().collect();
        let data = signed.body.data().map_or(0, |data| data.len());
        let used = data + requires.iter().map(OverrideMark::size).sum::<usize>();
        let mut room =
            limits::RULE_BYTES.checked_sub(used).ok_or(WriteRefused::TooManyPrerequisites)?;

        // Fill the remaining room with prerequisites from earlier writes.
        let mut named: BTreeSet<RuleId> = requires.iter().map(|mark| mark.id.clone()).collect();
        let held = asked.iter().filter_map(|id| set.overrides.of(id)).map(|held| held.mark());
        let inherited =
            set.overrides.of(&signed.id).into_iter().flat_map(|held| held.requires.clone());
        for mark in held.chain(inherited) {
            if mark.size() > room {
                continue;
            }
            let is_new = named.insert(mark.id.clone());
            if is_new {
                room -= mark.size();
                requires.push(mark);
            }
        }
        signed.requires = requires;
    }
    Ok(())
}

/// Returns the timestamp for a write.
///
/// The timestamp is later than that of every known rule, even if the local clock is behind. This
/// matters because the older of two otherwise equal rules takes precedence. Times far in the future
/// come from a wrong clock and are ignored.
fn next_time(replica: &RuleReplica, wall: WallTime) -> WallTime {
    let ledger = replica.set.ledger.as_ref().map(|ledger| ledger.newest_time());
    let known = replica.set.overrides.iter().map(|held| held.written).chain(ledger);
    let plausible = known.filter(|at| at.0 < wall.0.saturating_add(MAX_CLOCK_SKEW_MS));
    plausible.max().map_or(wall, |newest| wall.max(WallTime(newest.0 + 1)))
}

fn check_preconditions(
    write: &OverrideWrite,
    held: Option<&Effective>,
) -> Result<(), WriteRefused> {
    let id = || write.id.clone();
    let current = held.map(|rule| rule.version);
    let lives = held.is_some_and(|rule| !rule.body.is_retired());

    let met = match &write.expected {
        Expected::Anything => true,
        Expected::Absent => !lives,
        Expected::Version(version, author) => held.is_some_and(|rule| {
            let by = match &rule.origin {
                Origin::Override(node) => Some(node),
                Origin::Ledger | Origin::File => None,
            };
            rule.version == *version && by == author.as_ref()
        }),
    };
    if !met {
        return Err(WriteRefused::Precondition(id(), current));
    }

    if write.body.is_retired() && !lives {
        return Err(WriteRefused::NotFound(id()));
    }
    if write.version.is_some_and(|named| Some(named) < current) {
        return Err(WriteRefused::VersionTooLow(id(), current));
    }
    Ok(())
}

fn next_version(
    replica: &RuleReplica,
    write: &OverrideWrite,
    current: Option<Version>,
) -> Result<Version, WriteRefused> {
    let too_high = || WriteRefused::VersionTooHigh(write.id.clone(), current);
    let ledger = replica.set.ledger.as_ref();
    let known = ledger.map_or(0, |ledger| ledger.last_version(&write.id));
    let floor = current.map_or(0, Version::get).max(known);
    let named = write.version.filter(|named| named.get() > floor);
    let version = match named {
        Some(named) => named,
        None => Version::new(floor + 1).ok_or_else(too_high)?,
    };

    // Refuse a version that jumps too far. Other nodes and the orchestrator would refuse one that
    // is more than `OVERRIDE_JUMP` above the ledger's.
    let is_far = version.get() - floor > limits::VERSION_JUMP
        || ledger.is_some() && version.get() - known > OVERRIDE_JUMP;
    if is_far { Err(too_high()) } else { Ok(version) }
}
