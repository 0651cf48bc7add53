//! Signed statements about a ledger: heads, beacons and branch points.
//!
//! This module creates and verifies the signatures. The module `trust` decides which keys are
//! trusted.

use super::fingerprint::Fingerprint;
use super::key::{Domain, PrivateKey, PublicKey, Signature};
use crate::ids::{ClusterId, Epoch, Revision};

/// A point in the fleet's history. Positions are ordered by epoch, and then by revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The epoch to which the revision belongs.
    pub epoch: Epoch,
    /// The number of the commit.
    pub revision: Revision,
}

/// A summary of a ledger that identifies its position and its whole content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    /// The fleet that owns the ledger.
    pub cluster: ClusterId,
    /// The ledger's current epoch.
    pub epoch: Epoch,
    /// The ledger's last commit.
    pub revision: Revision,
    /// The revision up to which the ledger has dropped the tombstones of deleted rules.
    pub floor: Revision,
    /// The highest version among the deleted rules whose tombstones were dropped, or 0 if there are
    /// none.
    pub top: u64,
    /// The hash of all records.
    pub fingerprint: Fingerprint,
}

/// A head with its signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignedHead {
    /// The head that was signed.
    pub head: Head,
    /// The cluster key that signed the head.
    pub key: PublicKey,
    /// The signature over `head`.
    pub signature: Signature,
}

/// A signed heartbeat, which proves that the orchestrator was alive at `tick`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Beacon {
    /// The orchestrator's head when it signed the beacon.
    pub head: Head,
    /// A counter that increases with every beacon of a fleet.
    pub tick: u64,
    /// The cluster key that signed the beacon.
    pub key: PublicKey,
    /// The signature over `head` and `tick`.
    pub signature: Signature,
}

/// A branch point: the position at which a new epoch leaves its parent. Both share the history up
/// to that position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Branch {
    /// The fleet that owns the ledger.
    pub cluster: ClusterId,
    /// The epoch from which the new epoch branches off.
    pub parent: Epoch,
    /// The last revision that both epochs share.
    pub revision: Revision,
    /// The ledger's fingerprint at `revision`.
    pub fingerprint: Fingerprint,
    /// The new epoch.
    pub epoch: Epoch,
    /// The cluster key that signed the branch point.
    pub key: PublicKey,
    /// The signature over all other fields except `key`.
    pub signature: Signature,
}

impl Head {
    /// The head's epoch and revision.
    pub fn position(&self) -> Position {
        Position { epoch: self.epoch, revision: self.revision }
    }

    /// Signs the head with a cluster key.
    pub fn sign(self, key: &PrivateKey) -> SignedHead {
        let signature = key.sign(Domain::Head, &self.statement());
        SignedHead { head: self, key: key.public(), signature }
    }

    fn statement(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(104);
        bytes.extend_from_slice(&self.cluster.0);
        for number in [self.epoch.0, self.revision.0, self.floor.0, self.top] {
            bytes.extend_from_slice(&number.to_be_bytes());
        }
        bytes.extend_from_slice(&self.fingerprint.0);
        bytes
    }
}

impl SignedHead {
    /// The head's epoch and revision.
    pub fn position(&self) -> Position {
        self.head.position()
    }

    /// Whether the signature is valid. This does not check that `key` is trusted.
    pub fn holds(&self) -> bool {
        self.key.verifies(Domain::Head, &self.head.statement(), &self.signature)
    }
}

impl Beacon {
    /// Creates a signed heartbeat for this head. `tick` must increase with every heartbeat.
    pub fn sign(head: Head, tick: u64, key: &PrivateKey) -> Beacon {
        let signature = key.sign(Domain::Beacon, &beacon_statement(&head, tick));
        Beacon { head, tick, key: key.public(), signature }
    }

    /// Whether the signature is valid. This does not check that `key` is trusted.
    pub fn holds(&self) -> bool {
        self.key.verifies(Domain::Beacon, &beacon_statement(&self.head, self.tick), &self.signature)
    }

    /// Whether this beacon has a later epoch than `other`, or a higher tick in the same epoch.
    pub fn is_newer_than(&self, other: &Beacon) -> bool {
        (self.head.epoch, self.tick) > (other.head.epoch, other.tick)
    }
}

impl Branch {
    /// Signs the point where `epoch` leaves the history of `parent`.
    pub fn sign(parent: &Head, epoch: Epoch, key: &PrivateKey) -> Branch {
        let branch = Branch {
            cluster: parent.cluster,
            parent: parent.epoch,
            revision: parent.revision,
            fingerprint: parent.fingerprint,
            epoch,
            key: key.public(),
            signature: Signature([0; 64]),
        };
        Branch { signature: key.sign(Domain::Branch, &branch.statement()), ..branch }
    }

    /// Whether the signature is valid. This does not check that `key` is trusted.
    pub fn holds(&self) -> bool {
        self.key.verifies(Domain::Branch, &self.statement(), &self.signature)
    }

    fn statement(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(96);
        bytes.extend_from_slice(&self.cluster.0);
        for number in [self.parent.0, self.revision.0, self.epoch.0] {
            bytes.extend_from_slice(&number.to_be_bytes());
        }
        bytes.extend_from_slice(&self.fingerprint.0);
        bytes
    }
}

fn beacon_statement(head: &Head, tick: u64) -> Vec<u8> {
    let mut bytes = head.statement();
    bytes.extend_from_slice(&tick.to_be_bytes());
    bytes
}
