//! Sample values for the tests of all crates, and for the benchmarks.
//!
//! The module is always compiled, because a Cargo feature for tests would compile every crate a
//! second time.

#![allow(clippy::unwrap_used, reason = "only tests and benchmarks call these")]

pub mod outlines;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::ids::{ClusterId, Epoch, NodeId, Revision, RuleId, Version};
use crate::ledger::delta::{Basis, Delta};
use crate::ledger::fingerprint::Fingerprint;
use crate::ledger::head::{Beacon, Branch, Head, Position, SignedHead};
use crate::ledger::key::{KeyLink, PrivateKey, PublicKey, Signature};
use crate::ledger::overrides::{AuthorCertificate, Override};
use crate::ledger::record::{Body, Record};
use crate::moment::{Moment, WallTime};
use crate::protocol::follow::{FeedState, Hello, Path, Report};
use crate::protocol::purge::PurgePositions;
use crate::reports::summary::{NodeDetails, RuleSummary, TrafficSummary};
use crate::reports::traffic::RuleTraffic;
use crate::rule::{Action, Rule, Scheme, Target, TargetAddress};

pub fn key(seed: u8) -> PrivateKey {
    PrivateKey::from_seed([seed; 32])
}

pub fn cluster() -> ClusterId {
    key(1).public().cluster()
}

pub fn id(text: &str) -> RuleId {
    RuleId::parse(text).unwrap()
}

pub fn node() -> NodeId {
    NodeId::parse("fra2").unwrap()
}

pub fn version(number: u64) -> Version {
    Version::new(number).unwrap()
}

pub fn head() -> Head {
    Head {
        cluster: cluster(),
        epoch: Epoch(2),
        revision: Revision(48_211),
        floor: Revision(47_000),
        top: 9,
        fingerprint: Fingerprint([5; 32]),
    }
}

pub fn signed_head() -> SignedHead {
    head().sign(&key(1))
}

pub fn beacon() -> Beacon {
    Beacon::sign(head(), 77, &key(1))
}

pub fn branch() -> Branch {
    let parent = Head { epoch: Epoch(1), revision: Revision(40_000), floor: Revision(3), ..head() };
    Branch::sign(&parent, Epoch(2), &key(1))
}

pub fn link() -> KeyLink {
    KeyLink::sign(&key(1), key(2).public(), (cluster(), 1, Epoch(3)))
}

pub fn certificate() -> AuthorCertificate {
    AuthorCertificate::sign(cluster(), node(), key(3).public(), &key(1))
}

pub fn override_of(data: Option<&[u8]>) -> Override {
    Override {
        cluster: cluster(),
        id: id("shop-api"),
        version: version(8),
        base: 7,
        body: data.map_or(Body::Retired, |data| Body::Live(Bytes::copy_from_slice(data))),
        node: node(),
        written: WallTime(1_790_000_000_000),
        key: key(3).public(),
        signature: Signature([0; 64]),
        certificate: Some(certificate()),
        writer: None,
        requires: Vec::new(),
    }
    .sign(&key(3))
}

pub fn record(name: &str, revision: u64, data: Option<Vec<u8>>) -> Record {
    Record {
        id: id(name),
        version: version(3),
        revision: Revision(revision),
        created: WallTime(1_700_000_000_000),
        changed: WallTime(1_790_000_000_000),
        body: data.map_or(Body::Retired, |data| Body::Live(Bytes::from(data))),
    }
}

pub fn delta(records: Vec<Record>) -> Delta {
    let after = Position { epoch: Epoch(1), revision: Revision(40_000) };
    let records = records.into_iter().map(Arc::new).collect();
    Delta { basis: Basis::After(after), to: signed_head(), branches: vec![branch()], records }
}

pub fn hello(node: &str) -> Hello {
    Hello {
        trusted_key: None,
        certified_by: None,
        peer_auth: String::new(),
        relay_address: String::new(),
        caches: false,
        node: NodeId::parse(node).unwrap(),
        region: String::new(),
        labels: BTreeMap::new(),
        traffic_addresses: Vec::new(),
        peer_address: None,
        beside_orchestrator: false,
        writes: Vec::new(),
        head: None,
        key: PublicKey([1; 32]),
        program_version: String::new(),
        rule_format: crate::release::LOWEST_RULE_FORMAT,
        beacon_tick: 0,
    }
}

pub fn at(revision: u64) -> Position {
    Position { epoch: Epoch(1), revision: Revision(revision) }
}

pub fn report(revision: u64) -> Report {
    Report {
        accepted: Some(at(revision)),
        active: Some(at(revision)),
        path: Path::Stream,
        rejected: Vec::new(),
        feed: FeedState::Live,
        overrides: 0,
        draining: false,
        requests: 0,
        alarm: String::new(),
        neighbours: None,
        purges: PurgePositions::default(),
        indirect_reports: Vec::new(),
        keeps_drain: None,
        ahead_of_beacon_ms: None,
        links: None,
        balancer: None,
        ports: Vec::new(),
    }
}

pub fn s(seconds: u64) -> Moment {
    Moment::START + Duration::from_secs(seconds)
}

/// The address of the target with this port in a rule built by `forwarding`.
pub fn address(port: u16) -> TargetAddress {
    TargetAddress { scheme: Scheme::Http, host: "10.1.0.10".to_owned(), port, via: None }
}

/// A rule with one target per weight, from port 8080 on.
pub fn forwarding(weights: &[u32]) -> Rule {
    let targets = (8_080..).zip(weights).map(|(port, weight)| Target {
        weight: *weight,
        region: "fra".to_owned(),
        ..Target::new(address(port))
    });
    Rule { alternatives: Vec::new(), ..Rule::new(Action::Forward(targets.collect())) }
}

/// The entry of a rule that has only traffic.
pub fn rule_traffic(id: RuleId, traffic: RuleTraffic) -> RuleSummary {
    RuleSummary { traffic: Some(traffic), ..RuleSummary::new(id) }
}

/// The traffic of the first rule in a summary.
pub fn first_traffic(summary: &mut TrafficSummary) -> &mut RuleTraffic {
    summary.rules[0].traffic.get_or_insert_default()
}

/// A copy of a summary with these details.
pub fn with_details(summary: &TrafficSummary, details: &NodeDetails) -> TrafficSummary {
    TrafficSummary { details: Some(details.clone()), ..summary.clone() }
}
