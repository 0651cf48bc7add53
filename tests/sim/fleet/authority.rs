//! The orchestrator of the simulated fleet: the real commits and merges, a cursor per follower.
//!
//! Only what nodes can see of an orchestrator; its store and its services have tests of their own.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::delta::{Changes, Delta};
use tradewind_model::ledger::head::{Beacon, Position, SignedHead};
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::ledger::overrides::{AuthorCertificate, Override};
use tradewind_model::ledger::record::Body;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::follow::{Hello, Settled, Welcome};
use tradewind_replication::commits::fence::{Fence, HeadVerdict};
use tradewind_replication::commits::recovery::{AcceptedLosses, OfferedLedger, RecoverError};
use tradewind_replication::commits::sequencer::Commits;
use tradewind_replication::commits::write::{Intent, Write};
use tradewind_replication::effects::Ticket;
use tradewind_replication::times::reconnect_spread;

use super::protection::PlainTextReader;

pub struct Authority {
    pub key: PrivateKey,
    pub commits: Commits,
    pub up: bool,
    pub conflicts: Vec<RuleId>,
    pub followers: BTreeMap<usize, Follower>,
    /// Merges that changed something.
    pub merges: u32,
    tick: u64,
}

pub struct Follower {
    pub ticket: Ticket,
    pub node: NodeId,
    /// The last head that it holds, or that was sent.
    pub at: Option<SignedHead>,
}

/// What a follower gets next.
pub enum Next {
    Nothing,
    Delta(Ticket, Delta),
    /// It holds something else: its ledger is asked for.
    Fetch(Ticket),
}

impl Authority {
    pub fn new(seed: u8) -> Authority {
        let key = PrivateKey::from_seed([seed; 32]);
        let ledger = Ledger::genesis(key.public().cluster(), |head| head.sign(&key));
        Authority {
            commits: Commits::new(ledger, key.public(), None),
            key,
            up: true,
            conflicts: Vec::new(),
            followers: BTreeMap::new(),
            merges: 0,
            tick: 0,
        }
    }

    pub fn ledger(&self) -> &Ledger {
        self.commits.ledger()
    }

    /// Writes a rule; nothing while writes wait for a merge.
    pub fn write(&mut self, id: &str, body: Body, now: WallTime) -> Option<Position> {
        let id = RuleId::parse(id).unwrap();
        let intents = vec![Intent { id, body, expected: None, version: None }];
        let write = Write { intents, ..Write::default() };
        let decided = self.commits.decide(&write, now);
        self.commits.seal(&self.key);
        decided.is_ok().then(|| self.ledger().position())
    }

    pub fn put(&mut self, id: &str, body: &str, now: WallTime) -> Position {
        let body = Body::Live(Bytes::copy_from_slice(body.as_bytes()));
        self.write(id, body, now).expect("it takes writes")
    }

    pub fn retire(&mut self, id: &str, now: WallTime) -> Position {
        self.write(id, Body::Retired, now).expect("there is such a rule")
    }

    pub fn beacon(&mut self) -> Beacon {
        self.tick += 1;
        Beacon::sign(*self.ledger().head(), self.tick, &self.key)
    }

    pub fn welcome(&self, hello: &Hello) -> Welcome {
        let cluster = self.ledger().head().cluster;
        let certificate =
            AuthorCertificate::sign(cluster, hello.node.clone(), hello.key, &self.key);
        Welcome {
            cluster,
            key: self.key.public(),
            certificate: Some(certificate),
            fenced: self.commits.fence().is_some(),
            beacon_interval: Duration::from_secs(1),
            peers: self
                .followers
                .keys()
                .take(16)
                .map(|index| super::simulation::address(*index))
                .collect(),
            // It counts the node that it answers, as the orchestrator does.
            reconnect_spread: reconnect_spread(self.followers.len() + 1),
            summary_interval: Duration::ZERO,
            orchestrators: Vec::new(),
        }
    }

    /// What a follower lacks; moves its cursor.
    pub fn next_for(&mut self, node: usize) -> Next {
        let Some(follower) = self.followers.get_mut(&node) else { return Next::Nothing };
        let verdict = follower.at.map(|signed| (signed, self.commits.judge(&signed)));
        let cursor = match verdict {
            Some((signed, HeadVerdict::Ahead | HeadVerdict::Forked)) => {
                self.commits.saw(&follower.node, &signed);
                return Next::Fetch(follower.ticket);
            }
            Some((signed, HeadVerdict::Behind)) => Some(signed.position()),
            Some((_, HeadVerdict::Merged | HeadVerdict::Unfounded)) | None => None,
        };
        if self.commits.fence().is_some() {
            return Next::Nothing;
        }
        let ledger = self.commits.ledger();
        let changes = ledger.changes_since(cursor);
        follower.at = Some(*ledger.signed());
        match changes {
            Changes::Current => Next::Nothing,
            Changes::Delta(delta) => Next::Delta(follower.ticket, delta),
        }
    }

    /// Whether the ledger is served to a follower. The follower's state must be known, and writes
    /// must be enabled.
    pub fn serves(&self, node: usize) -> bool {
        let at = self.followers.get(&node).map(|follower| follower.at);
        let known = |signed: SignedHead| !self.commits.judge(&signed).is_news();
        self.commits.fence().is_none() && at.is_some_and(|at| at.is_none_or(known))
    }

    /// A follower sent the ledger that it was asked for.
    pub fn merge(&mut self, node: usize, ledger: Ledger, now: WallTime) {
        let Some(follower) = self.followers.get_mut(&node) else { return };
        follower.at = Some(*ledger.signed());
        let offer = OfferedLedger { from: Some(follower.node.clone()), ledger };
        let before = self.commits.ledger().position();
        self.commits.merge(&offer, &self.key, now).unwrap();
        self.commits.seal(&self.key);
        self.merges += u32::from(self.commits.ledger().position() != before);
    }

    /// Adopts overrides that were written while no orchestrator was ordering writes.
    pub fn adopt(&mut self, handed: &[Override], now: WallTime) -> Vec<Settled> {
        let adoption = self.commits.adopt_overrides(handed, &PlainTextReader, now);
        self.commits.seal(&self.key);
        self.conflicts.extend(adoption.conflicts);
        adoption.settled
    }

    /// Resumes from another store, as after restoring a backup or losing the store.
    pub fn restore(&mut self, ledger: Ledger, fence: Option<Fence>) {
        self.commits = Commits::new(ledger, self.key.public(), fence);
        self.tick += 1_000_000;
    }

    /// An operator's recovery from what these nodes hold.
    pub fn recover(&mut self, ledgers: &[Ledger], now: WallTime) -> Result<(), RecoverError> {
        let offer = |ledger: &Ledger| OfferedLedger { from: None, ledger: ledger.clone() };
        let offers = ledgers.iter().map(offer).collect();
        self.commits.recover(offers, AcceptedLosses::default(), &self.key, now)?;
        self.tick += 1_000_000;
        Ok(())
    }
}
