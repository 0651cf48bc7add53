//! Stores certificates that were issued elsewhere, and tracks which of their private keys may be
//! exposed.
//!
//! Private keys are stored encrypted with a sealing key.
//!
//! Invariant: an upload is exposed if and only if its sealing key is not the current one. Revoking
//! a node and rotating the cluster key both change the current key, so neither has to rewrite the
//! uploads.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tradewind_control::messages::certificate_proto::{encode_upload, is_upload_of};
use tradewind_identity::sealing::SealingKey;
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::certificate::{
    CertificateRecord, FleetCertificate, SealingKeyId, Upload, upload_id,
};
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::record::Body;
use tradewind_model::limits;
use tradewind_model::moment::{WallTime, millis};
use tradewind_platform::tls::upload::CertificatePair;
use tradewind_replication::commits::write::Intent;

use super::names::NameError;
use super::writing::{put, remove, write};
use crate::indexes::certificate_records::{HeldUploads, Versioned};
use crate::records::LedgerRecords;
use crate::store::key_file::ClusterKeys;

/// How often a write is tried when it conflicts with concurrent writes.
const MAX_WRITE_ATTEMPTS: usize = 10;
/// How far the clock of an issuer may be ahead of ours.
const MAX_CLOCK_SKEW: Duration = Duration::from_mins(5);

/// The keys that encrypt (seal) the private keys in one snapshot of the uploaded certificates.
pub(crate) struct UploadKeys {
    current: SealingKey,
    /// The keys with which at least one upload is encrypted. They are derived from the current or a
    /// previous account key, so a key is missing if the key file lacks that account key.
    used: BTreeMap<SealingKeyId, SealingKey>,
}

/// A certificate that a source wants to have served for some of its names.
pub(crate) struct NewUpload {
    pub(crate) pair: CertificatePair,
    pub(crate) names: Vec<String>,
    pub(crate) source: String,
    /// The team of the uploader, if its token is limited: the first name in the token's chain.
    pub(crate) team: Option<String>,
}

impl UploadKeys {
    pub(crate) fn of(held: &HeldUploads, keys: &ClusterKeys) -> UploadKeys {
        let root = SealingKey::for_account(&keys.key);
        let sealed = held.all.iter().map(|held| &held.value);
        let needed: BTreeSet<(u64, SealingKeyId)> =
            sealed.map(|upload| (upload.generation, upload.certificate.key.key)).collect();

        let find = |(generation, id): (u64, SealingKeyId)| {
            let roots = [&root].into_iter().chain(keys.previous_account_keys.values());
            let key = roots.map(|root| root.for_uploads(generation)).find(|key| key.id() == id)?;
            Some((id, key))
        };
        let used = needed.into_iter().filter_map(find).collect();
        UploadKeys { current: root.for_uploads(held.generation.value), used }
    }

    /// Returns the keys that nodes need to decrypt the private keys of the uploads.
    pub(crate) fn used(&self) -> impl Iterator<Item = &SealingKey> {
        self.used.values()
    }

    /// Returns the key that decrypts the private key of an upload.
    pub(crate) fn key_of(&self, upload: &Upload) -> Option<&SealingKey> {
        self.used.get(&upload.certificate.key.key)
    }

    /// Whether a revoked node, or anyone with a previous cluster key, may know the private key.
    pub(crate) fn is_exposed(&self, upload: &Upload) -> bool {
        upload.certificate.key.key != self.current.id()
    }
}

/// Stores a certificate, replacing earlier uploads of the same source for the same names. Returns
/// the names whose certificate has changed. If there are none, nothing is committed.
pub(crate) async fn store(
    records: &LedgerRecords,
    keys: &ClusterKeys,
    new: &NewUpload,
    author: &str,
) -> Result<Vec<String>, NameError> {
    for _ in 0..MAX_WRITE_ATTEMPTS {
        let held = records.uploads();
        let planned = plan(&held, &UploadKeys::of(&held, keys), new, records.clock.wall())?;
        if planned.is_empty() {
            return Ok(Vec::new());
        }

        let (changed, mut intents): (Vec<String>, Vec<Intent>) = planned.into_iter().unzip();
        let added = intents.iter().filter(|intent| intent.expected == Some(0)).count();
        check_room(&records.view().ledger, held.all.len(), added, new.team.as_deref())?;

        // Write the sealing key's generation back unchanged, as a guard. If a node was revoked
        // meanwhile, the generation has changed and the commit fails.
        let generation = CertificateRecord::UploadKey(held.generation.value);
        intents.push(put(&generation, held.generation.version));

        let message =
            format!("upload a certificate from {} for {}", new.source, changed.join(", "));
        let note = CommitNote::new(author, &message);
        if write(records, intents, note).await.map_err(NameError::Driver)? {
            return Ok(changed);
        }
    }

    Err(NameError::Contested)
}

/// Removes the certificates of a source for these names. Names without an upload are ignored.
pub(crate) async fn forget(
    records: &LedgerRecords,
    source: &str,
    names: &[String],
    author: &str,
) -> Result<(), NameError> {
    let message = format!("remove the certificate from {source} for {}", names.join(", "));
    for _ in 0..MAX_WRITE_ATTEMPTS {
        let mut held = records.uploads().all;
        held.retain(|it| it.value.source == source && names.contains(&it.value.certificate.name));
        let removal =
            |it: &Versioned<Upload>| remove(upload_id(source, it.value.name()), it.version);
        let intents: Vec<Intent> = held.iter().map(removal).collect();

        let note = CommitNote::new(author, &message);
        if intents.is_empty() {
            return Ok(());
        }
        if write(records, intents, note).await.map_err(NameError::Driver)? {
            return Ok(());
        }
    }

    Err(NameError::Contested)
}

/// Changes the sealing key of uploads, because `who` has the current one. Returns a description of
/// each upload that is now exposed.
pub(crate) async fn expose_all(
    records: &LedgerRecords,
    author: &str,
    who: &str,
) -> Result<Vec<String>, NameError> {
    let message =
        format!("rotate the encryption key for uploaded certificates, which was exposed to {who}");
    for _ in 0..MAX_WRITE_ATTEMPTS {
        let HeldUploads { generation, all } = records.uploads();
        // Do nothing if there has never been an upload, because no node has received a sealing key
        // yet.
        if generation.version == 0 {
            return Ok(Vec::new());
        }

        let next = put(&CertificateRecord::UploadKey(generation.value + 1), generation.version);
        let note = CommitNote::new(author, &message);
        if write(records, vec![next], note).await.map_err(NameError::Driver)? {
            let line =
                |it: &Versioned<Upload>| format!("{} ({})", it.value.name(), it.value.source);
            return Ok(all.iter().map(line).collect());
        }
    }

    Err(NameError::Contested)
}

/// Checks that `added` more names fit within the limit on uploads. A team must leave as many slots
/// free as it uses, so that other teams always find room.
fn check_room(
    ledger: &Ledger,
    held: usize,
    added: usize,
    team: Option<&str>,
) -> Result<(), NameError> {
    if added == 0 {
        return Ok(());
    }

    let Some(free) = limits::UPLOADS.checked_sub(held + added) else {
        let why =
            format!("a fleet can hold uploaded certificates for at most {} names", limits::UPLOADS);
        return Err(NameError::Invalid(why));
    };

    // Check the team's share. This reads all records, so skip it while half of all slots are free
    // and no team can be over its share.
    if let Some(team) = team
        && held + added > free
    {
        let records = ledger.certificates().filter_map(|record| record.body.data());
        let own = records.filter(|data| is_upload_of(team, data)).count();
        if own + added > free {
            return Err(NameError::Invalid(format!(
                "{team} has uploaded certificates for {own} names and has reached its quota (half \
                 of the capacity not used by others); remove some certificates, or use an \
                 unrestricted token"
            )));
        }
    }

    Ok(())
}

/// Returns a write intent for each name whose certificate changes.
fn plan(
    held: &HeldUploads,
    keys: &UploadKeys,
    new: &NewUpload,
    now: WallTime,
) -> Result<Vec<(String, Intent)>, NameError> {
    let NewUpload { pair, names, source, team } = new;
    let of_source = held.all.iter().filter(|held| held.value.source == *source);
    let before: BTreeMap<&str, &Versioned<Upload>> =
        of_source.map(|held| (held.value.name(), held)).collect();

    // Choose the sealing key. If an exposed private key is uploaded again, reuse its old sealing
    // key, because that is what marks it as exposed.
    let mut exposed = before.values().map(|held| &held.value).filter(|it| keys.is_exposed(it));
    let same_key = exposed.find(|upload| pair.shares_key_with(&upload.certificate.chain));
    let previous = same_key.and_then(|upload| Some((keys.key_of(upload)?, upload.generation)));
    let (key, generation) = previous.unwrap_or((&keys.current, held.generation.value));

    let mut planned = Vec::new();
    for name in names {
        // Skip a name that already has this certificate.
        let known = before.get(name.as_str());
        if let Some(Versioned { value: known, .. }) = known {
            if known.certificate.chain == pair.chain && keys.key_of(known).is_some() {
                continue;
            }
            check_replacement(&known.certificate, pair, now)?;
        }

        let sealed = key.seal(&pair.key, name);
        let certificate = FleetCertificate {
            name: name.clone(),
            chain: pair.chain.clone(),
            key: sealed
                .map_err(|_| NameError::Invalid("failed to encrypt the private key".to_owned()))?,
            begins: pair.begins,
            ends: pair.ends,
        };
        // Treat a certificate without names as self-signed. Browsers reject both, so the fleet must
        // still order a certificate.
        let is_self_signed = pair.is_self_signed || pair.names.is_empty();
        let upload = Upload { certificate, source: source.clone(), generation, is_self_signed };

        let version = known.map_or(0, |known| known.version);
        let body = Body::Live(encode_upload(&upload, team.as_deref().unwrap_or_default()));
        let id = upload_id(source, name);
        planned.push((name.clone(), Intent { id, body, expected: Some(version), version: None }));
    }

    Ok(planned)
}

/// Refuses to replace a certificate that clients accept now by one that they do not accept yet.
fn check_replacement(
    known: &FleetCertificate,
    pair: &CertificatePair,
    now: WallTime,
) -> Result<(), NameError> {
    let is_early = pair.begins.0 > now.0 + millis(MAX_CLOCK_SKEW);
    if is_early && (known.begins..known.ends).contains(&now) {
        return Err(NameError::Invalid(format!(
            "the certificate is not valid yet and would replace a valid certificate for {}; \
             upload it once it becomes valid",
            known.name
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tradewind_model::ids::Version;
    use tradewind_model::ledger::Change;
    use tradewind_model::ledger::certificate::Sealed;
    use tradewind_model::samples;

    use super::*;

    fn upload_of_shop(name: &str) -> Change {
        let certificate = FleetCertificate {
            name: name.to_owned(),
            chain: Vec::new(),
            key: Sealed { key: SealingKeyId([0; 8]), content: Bytes::new() },
            begins: WallTime(0),
            ends: WallTime(1),
        };
        let upload =
            Upload { certificate, source: "a".to_owned(), generation: 0, is_self_signed: false };
        let body = Body::Live(encode_upload(&upload, "shop"));
        Change { id: upload_id("a", name), version: Version::FIRST, body }
    }

    #[test]
    fn team_cannot_take_more_than_half_of_available_upload_slots() {
        let key = samples::key(1);
        let empty = Ledger::genesis(key.public().cluster(), |head| head.sign(&key));
        let uploads = ["a", "b", "c"].map(upload_of_shop);
        let ledger = empty.commit(&uploads, WallTime(1), |head| head.sign(&key)).unwrap();
        let fits =
            |free, added, team| check_room(&ledger, limits::UPLOADS - free, added, team).is_ok();
        assert!(fits(5, 1, Some("shop")) && !fits(4, 1, Some("shop")));
        assert!(fits(4, 2, Some("bank")) && !fits(4, 3, Some("bank")));
        assert!(fits(4, 4, None) && !fits(4, 5, None));
        assert!(fits(0, 0, Some("shop")), "a renewal needs no place");
    }
}
