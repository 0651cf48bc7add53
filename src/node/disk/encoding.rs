//! Encodes the state of a node for its database, and decodes it.
//!
//! Decoding verifies the ledger against its signed head. The engine decides whether the key that
//! signed it is trusted, and verifies the signatures of overrides. No IO here.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tradewind_control::messages::ledger_proto as proto;
use tradewind_control::messages::stream::orchestrator_url;
use tradewind_model::ids::{Epoch, NodeId, PeerAddr, Revision, RuleId, Version};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::delta::{Basis, Delta, Refusal};
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::ledger::overrides::OverrideSet;
use tradewind_model::ledger::trust::{Trust, TrustSource};
use tradewind_proto::error::WireError;
use tradewind_replication::commits::recovery::named_ledger;
use tradewind_replication::config::{NamedOrchestrators, StoredState};

/// The content of the meta table: individual values of the state, by name.
pub(super) struct Meta {
    pub(super) entries: BTreeMap<String, Vec<u8>>,
}

/// Why stored state cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum DecodeError {
    /// This field cannot be decoded.
    #[error("failed to decode stored field {0}")]
    Field(&'static str),
    /// The ledger does not match its signed head.
    #[error("the stored ledger {0}")]
    Ledger(Refusal),
}

impl Meta {
    fn one<T>(
        &self,
        name: &'static str,
        decode: impl Fn(&[u8]) -> Result<T, WireError>,
    ) -> Result<Option<T>, DecodeError> {
        let bytes = self.entries.get(name);
        bytes.map(|bytes| decode(bytes)).transpose().map_err(|_| DecodeError::Field(name))
    }

    fn list<T>(
        &self,
        name: &'static str,
        decode: impl Fn(&[u8]) -> Result<T, WireError>,
    ) -> Result<Vec<T>, DecodeError> {
        let Some(mut rest) = self.entries.get(name).map(Vec::as_slice) else {
            return Ok(Vec::new());
        };

        let mut list = Vec::new();
        while let Some((length, after)) = rest.split_first_chunk::<4>() {
            let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
            let item = after.get(..length).ok_or(DecodeError::Field(name))?;
            list.push(decode(item).map_err(|_| DecodeError::Field(name))?);
            rest = &after[length..];
        }
        Ok(list)
    }
}

/// The keys in the meta table for the set-aside ledger, which another history has replaced. They
/// hold its head and its branch points.
const SET_ASIDE: [&str; 2] = ["set_aside_head", "set_aside_branches"];

/// The raw entries of the tables that hold records and overrides.
pub(super) struct Tables {
    pub(super) records: Entries,
    pub(super) set_aside: Entries,
    pub(super) overrides: Entries,
    pub(super) authored: Entries,
}

type Entries = BTreeMap<String, Vec<u8>>;

/// Decodes and verifies the content of the tables.
pub(super) fn assemble(meta: &Meta, tables: &Tables) -> Result<StoredState, DecodeError> {
    let ledger = ledger_from(meta, ["head", "branches"], &tables.records)?;
    let set_aside = ledger_from(meta, SET_ASIDE, &tables.set_aside)?;

    let mut overrides = OverrideSet::default();
    for bytes in tables.overrides.values() {
        let held = proto::decode_override(bytes).map_err(|_| DecodeError::Field("overrides"))?;
        overrides.merge(Arc::new(held));
    }

    let mut authored = imbl::OrdMap::new();
    for bytes in tables.authored.values() {
        let held = proto::decode_override(bytes).map_err(|_| DecodeError::Field("authored"))?;
        authored.insert((held.id.clone(), held.version), Arc::new(held));
    }

    let high_water = meta.one("high_water", read_high_water)?;

    Ok(StoredState {
        ledger,
        set_aside,
        high_water,
        overrides,
        authored,
        certificate: meta.one("certificate", proto::decode_certificate)?,
        trust: trust_from(meta)?,
        pins: pins_from(meta)?,
        beacon: meta.one("beacon", proto::decode_beacon)?,
        orchestrators: orchestrators_from(meta)?,
        neighbours: neighbours_from(meta)?,
    })
}

/// Decodes and verifies a ledger. `head` and `branches` are its keys in the meta table.
fn ledger_from(
    meta: &Meta,
    [head, branches]: [&'static str; 2],
    records: &Entries,
) -> Result<Option<Ledger>, DecodeError> {
    let Some(to) = meta.one(head, proto::decode_signed_head)? else { return Ok(None) };
    let branches = meta.list(branches, proto::decode_branch)?;
    let mut list = records
        .values()
        .map(|bytes| proto::decode_record(bytes).map(Arc::new))
        .collect::<Result<Vec<_>, _>>()
        .map_err(|_| DecodeError::Field("records"))?;
    list.sort_by(|a, b| (a.revision, &a.id).cmp(&(b.revision, &b.id)));

    let delta = Delta { basis: Basis::Nothing, to, branches, records: list };
    // Verify the ledger without checking that its signing key is trusted. The configured keys may
    // have changed, so an untrusted key does not indicate corruption.
    named_ledger(&delta).map(Some).map_err(DecodeError::Ledger)
}

fn trust_from(meta: &Meta) -> Result<Trust, DecodeError> {
    let source = meta.entries.get("trust_source").and_then(|bytes| bytes.first().copied());
    let source = match source {
        Some(1) => TrustSource::Provisional,
        Some(2) => TrustSource::Pinned,
        Some(3) => TrustSource::Configured,
        _ => TrustSource::Nobody,
    };

    let links = meta.list("links", proto::decode_key_link)?;
    Ok(Trust::stored(meta.list("trust", read_key)?, source, &links))
}

fn pins_from(meta: &Meta) -> Result<BTreeMap<NodeId, PublicKey>, DecodeError> {
    let pins = meta.list("pins", |bytes| {
        let invalid = WireError::Invalid("pins");
        let (key, name) = bytes.split_at_checked(32).ok_or(invalid)?;
        let name = std::str::from_utf8(name).ok().and_then(NodeId::parse).ok_or(invalid)?;
        Ok((name, read_key(key)?))
    })?;
    Ok(pins.into_iter().collect())
}

/// Decodes the addresses of the neighbours. Skips unreadable ones, which the node can do without.
fn neighbours_from(meta: &Meta) -> Result<Vec<PeerAddr>, DecodeError> {
    let read = |bytes: &[u8]| Ok(std::str::from_utf8(bytes).ok().and_then(PeerAddr::parse));
    Ok(meta.list("neighbours", read)?.into_iter().flatten().collect())
}

/// Decodes the list of orchestrators. Its first item is the key of the orchestrator that sent the
/// list, and the other items are URLs.
fn orchestrators_from(meta: &Meta) -> Result<Option<NamedOrchestrators>, DecodeError> {
    let list = meta.list("orchestrators", |bytes| Ok(bytes.to_vec()))?;
    let Some((key, urls)) = list.split_first() else { return Ok(None) };
    let key = read_key(key).map_err(|_| DecodeError::Field("orchestrators"))?;
    let urls: Vec<String> =
        urls.iter().map(|url| String::from_utf8_lossy(url).into_owned()).collect();
    Ok(Some(NamedOrchestrators { key, urls: orchestrator_url::read_list(&urls) }))
}

fn orchestrators_of(named: &NamedOrchestrators) -> Vec<u8> {
    let urls = named.urls.iter().map(|url| url.as_bytes().to_vec());
    join(std::iter::once(named.key.0.to_vec()).chain(urls))
}

fn read_key(bytes: &[u8]) -> Result<PublicKey, WireError> {
    <[u8; 32]>::try_from(bytes).map(PublicKey).map_err(|_| WireError::Invalid("key"))
}

fn read_high_water(bytes: &[u8]) -> Result<Position, WireError> {
    let numbers = <[u8; 16]>::try_from(bytes).map_err(|_| WireError::Invalid("high_water"))?;
    let half = |range: std::ops::Range<usize>| {
        numbers[range].iter().fold(0u64, |sum, byte| sum << 8 | u64::from(*byte))
    };
    Ok(Position { epoch: Epoch(half(0..8)), revision: Revision(half(8..16)) })
}

/// Encodes the entries of the meta table. A value of `None` means that the entry is to be removed.
pub(super) fn meta_of(state: &StoredState) -> Vec<(&'static str, Option<Vec<u8>>)> {
    let ledger = state.ledger.as_ref();
    let source = state.trust.source() as u8;
    let pins =
        state.pins.iter().map(|(node, key)| [key.0.as_slice(), node.as_str().as_bytes()].concat());
    let high_water =
        state.high_water.map(|at| [at.epoch.0.to_be_bytes(), at.revision.0.to_be_bytes()].concat());

    let mut entries = vec![
        ("certificate", state.certificate.as_ref().map(proto::encode_certificate)),
        ("beacon", state.beacon.as_ref().map(proto::encode_beacon)),
        ("orchestrators", state.orchestrators.as_ref().map(orchestrators_of)),
        ("neighbours", Some(join(state.neighbours.iter().map(|at| at.to_string().into_bytes())))),
        ("trust_source", Some(vec![source])),
        ("trust", Some(join(state.trust.anchors().iter().map(|key| key.0.to_vec())))),
        ("links", Some(join(state.trust.links().iter().map(proto::encode_key_link)))),
        ("pins", Some(join(pins))),
        ("high_water", high_water),
    ];

    if let Some(ledger) = ledger {
        entries.push(("head", Some(proto::encode_signed_head(ledger.signed()))));
        entries.push(("branches", Some(branches_of(ledger))));
    }

    let set_aside = state.set_aside.as_ref();
    let [head, branches] = SET_ASIDE;
    entries.push((head, set_aside.map(|ledger| proto::encode_signed_head(ledger.signed()))));
    entries.push((branches, set_aside.map(branches_of)));

    entries
}

fn branches_of(ledger: &Ledger) -> Vec<u8> {
    join(ledger.branches().iter().map(proto::encode_branch))
}

/// Concatenates the items, each with a four-byte length prefix.
fn join(items: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    let mut all = Vec::new();
    for item in items {
        all.extend_from_slice(&u32::try_from(item.len()).unwrap_or(u32::MAX).to_be_bytes());
        all.extend_from_slice(&item);
    }
    all
}

/// Encodes the last active version of a rejected rule.
pub(super) fn encode_fallback(version: Version, data: &[u8]) -> Vec<u8> {
    [version.get().to_be_bytes().as_slice(), data].concat()
}

/// Decodes the last active versions of rejected rules. Skips entries that can't be decoded: the
/// node can do without a fallback.
pub(super) fn fallbacks(table: BTreeMap<String, Vec<u8>>) -> BTreeMap<RuleId, (Version, Bytes)> {
    table
        .into_iter()
        .filter_map(|(id, bytes)| {
            let (version, data) = bytes.split_first_chunk::<8>()?;
            let version = Version::new(u64::from_be_bytes(*version))?;
            Some((RuleId::parse(&id)?, (version, Bytes::copy_from_slice(data))))
        })
        .collect()
}
