//! Decides which cluster keys a node trusts.
//!
//! The initial keys, called *anchors*, come from the configuration, or else from the first
//! orchestrator at a configured URL, or else provisionally from a peer. A chain of links leads from
//! an anchor to later keys. Every check is based on signatures, and never on which peer delivered a
//! message.

use super::head::{Beacon, Branch, SignedHead};
use super::key::{KeyLink, PublicKey};
use super::overrides::AuthorCertificate;
use crate::ids::{ClusterId, Epoch};
use crate::{limits, words};

/// The cluster keys that a node trusts, and the rotations between them.
#[derive(Clone, Debug, Default)]
pub struct Trust {
    anchors: Vec<PublicKey>,
    source: TrustSource,
    // Invariant: each link is validly signed, and its old key is an anchor or the new key of an
    // earlier link.
    links: Vec<KeyLink>,
}

words! {
    /// Where a node's initially trusted keys came from. The least reliable source sorts first.
    #[derive(Default)]
    pub enum TrustSource {
        /// No key is trusted yet.
        #[default]
        Nobody = "nobody",
        /// A peer supplied the key. The node serves with a warning, until the first orchestrator's
        /// key replaces it.
        Provisional = "provisional",
        /// The first orchestrator at a configured URL supplied the key.
        Pinned = "pinned",
        /// The node's configuration lists the keys.
        Configured = "configured",
    }
}

impl Trust {
    /// Trusts the keys from the node's configuration. With an empty list, no key is trusted yet.
    pub fn configured(keys: Vec<PublicKey>) -> Trust {
        let source = if keys.is_empty() { TrustSource::Nobody } else { TrustSource::Configured };
        Trust { anchors: keys, source, links: Vec::new() }
    }

    /// Restores stored anchors, and verifies the stored rotations again.
    pub fn stored(anchors: Vec<PublicKey>, source: TrustSource, links: &[KeyLink]) -> Trust {
        if anchors.is_empty() || source == TrustSource::Nobody {
            return Trust::default();
        }

        let mut trust = Trust { anchors, source, links: Vec::new() };
        for link in links {
            trust.follow(link);
        }
        trust
    }

    /// Combines the stored trust in `self` with the keys that are configured at a restart.
    ///
    /// A key that was removed from the configuration is no longer trusted. The stored rotations are
    /// kept if they lead to or from a configured key. Without them, a replaced key could sign
    /// again, and signatures of the fleet's other keys could not be verified.
    pub fn with_configured(self, keys: Vec<PublicKey>) -> Trust {
        if self.source != TrustSource::Configured && keys.iter().all(|key| self.knows(key)) {
            return self;
        }

        let is_configured = |link: &KeyLink| keys.contains(&link.old) || keys.contains(&link.new);
        let links = if self.links.iter().any(is_configured) { self.links } else { Vec::new() };

        // Also trust the oldest key of the kept rotations, because their chain must start at a
        // directly trusted key.
        let first = links.first().map(|link| link.old).filter(|first| !keys.contains(first));
        Trust { links, ..Trust::configured(first.into_iter().chain(keys).collect()) }
    }

    /// Where the directly trusted keys came from.
    pub fn source(&self) -> TrustSource {
        self.source
    }

    /// The directly trusted keys, at which the chain of rotations starts.
    pub fn anchors(&self) -> &[PublicKey] {
        &self.anchors
    }

    /// The rotations followed so far, oldest first.
    pub fn links(&self) -> &[KeyLink] {
        &self.links
    }

    /// Replaces all trusted keys with the key of an orchestrator or a peer, if `source` is more
    /// reliable than the current source.
    ///
    /// Returns whether the key was accepted.
    pub fn learn(&mut self, key: PublicKey, source: TrustSource) -> bool {
        if (source as u8) <= (self.source as u8) {
            return false;
        }

        self.anchors = vec![key];
        self.source = source;
        self.links.clear();
        true
    }

    /// Adds a key rotation to the chain. Returns `false` if the link is invalid or does not
    /// continue the chain, or if the chain is full.
    pub fn follow(&mut self, link: &KeyLink) -> bool {
        if self.links.contains(link) {
            return true;
        }

        let continues_chain = match self.links.last() {
            Some(last) => {
                link.serial == last.serial + 1
                    && last.new == link.old
                    && last.cluster == link.cluster
                    && last.first_epoch <= link.first_epoch
            }
            // The first link may have any serial, because the node may have begun with a later key
            // than the fleet's first.
            None => self.anchors.contains(&link.old),
        };
        if self.links.len() >= limits::KEY_LINKS || !continues_chain || !link.holds() {
            return false;
        }

        self.links.push(*link);
        true
    }

    /// The newest known cluster key.
    pub fn newest(&self) -> Option<PublicKey> {
        self.links.last().map(|link| link.new).or_else(|| self.anchors.first().copied())
    }

    /// All current and previous trusted keys, the newest last.
    pub fn keys(&self) -> Vec<PublicKey> {
        self.anchors.iter().copied().chain(self.links.iter().map(|link| link.new)).collect()
    }

    /// The rotations since this key.
    pub fn links_after(&self, key: &PublicKey) -> &[KeyLink] {
        let first = self.links.iter().position(|link| link.old == *key);
        first.map_or(&[], |first| &self.links[first..])
    }

    /// Whether `key` may sign for this epoch.
    pub fn allows(&self, key: &PublicKey, epoch: Epoch) -> bool {
        let reached = self.anchors.contains(key)
            || self.links.iter().any(|link| link.new == *key && epoch >= link.first_epoch);
        reached && !self.is_replaced(key, epoch)
    }

    /// The first epoch that `key` may sign. Returns `None` if no known link leads to the key, as
    /// for a fleet's first key.
    pub fn first_epoch(&self, key: &PublicKey) -> Option<Epoch> {
        self.links.iter().find(|link| link.new == *key).map(|link| link.first_epoch)
    }

    /// Whether a rotation replaced `key` in `epoch` or earlier.
    pub fn is_replaced(&self, key: &PublicKey, epoch: Epoch) -> bool {
        self.links.iter().any(|link| link.old == *key && epoch >= link.first_epoch)
    }

    /// Whether a head is validly signed by a key that is trusted for its epoch.
    pub fn accepts_head(&self, signed: &SignedHead) -> bool {
        self.allows(&signed.key, signed.head.epoch) && signed.holds()
    }

    /// Whether a beacon is validly signed by a key that is trusted for its epoch.
    pub fn accepts_beacon(&self, beacon: &Beacon) -> bool {
        self.allows(&beacon.key, beacon.head.epoch) && beacon.holds()
    }

    /// Whether a branch point is validly signed by a key that is trusted for the new epoch.
    pub(crate) fn accepts_branch(&self, branch: &Branch) -> bool {
        self.allows(&branch.key, branch.epoch) && branch.holds()
    }

    /// Verifies the signatures of a chain of branch points, given oldest first.
    ///
    /// A node that joined after a key rotation does not know the earlier keys. It therefore accepts
    /// an unknown key on branch points that precede one signed by its own first trusted key.
    ///
    /// This is safe because branch points only locate old positions in the history. The rules are
    /// verified against the head, which a trusted key has to sign.
    pub(crate) fn accepts_branches(&self, branches: &[Branch]) -> bool {
        let mut precedes_anchor = false;
        for branch in branches.iter().rev() {
            if self.accepts_branch(branch) {
                precedes_anchor |= self.has_unknown_predecessor(&branch.key, branch.cluster);
            } else if !precedes_anchor || self.knows(&branch.key) || !branch.holds() {
                return false;
            }
        }
        true
    }

    /// Whether this trusted key replaced another one, in a rotation that is not known here.
    fn has_unknown_predecessor(&self, key: &PublicKey, cluster: ClusterId) -> bool {
        // The cluster id is derived from the first key, so a key that yields another id has a
        // predecessor.
        key.cluster() != cluster && self.first_epoch(key).is_none()
    }

    /// Whether an author certificate is for `cluster`, and is validly signed by a current or
    /// previously trusted key.
    pub fn accepts_certificate(&self, certificate: &AuthorCertificate, cluster: ClusterId) -> bool {
        certificate.cluster == cluster && self.knows(&certificate.issuer) && certificate.holds()
    }

    /// Whether `key` is trusted, or was trusted before a rotation.
    pub fn knows(&self, key: &PublicKey) -> bool {
        self.anchors.contains(key)
            || self.links.iter().any(|link| link.new == *key || link.old == *key)
    }
}

/// Returns `first` and the keys that succeeded it, the newest last.
pub fn keys_since(first: PublicKey, links: &[KeyLink]) -> Vec<PublicKey> {
    let mut keys = vec![first];
    for link in links {
        if keys.last() == Some(&link.old) {
            keys.push(link.new);
        }
    }
    keys
}

#[cfg(test)]
mod tests;
