//! Whose signature counts at a node.
//!
//! Keys come from configuration, from the first orchestrator at a configured URL, or, for want of
//! both, from a peer (provisional). A chain of links leads from those to later keys. Nothing is
//! trusted because of who relayed it: every check here is over signed bytes.

use super::head::{Beacon, Branch, SignedHead};
use super::key::{KeyLink, PublicKey};
use super::overrides::AuthorCertificate;
use crate::ids::{ClusterId, Epoch};
use crate::{limits, words};

/// Whose signature counts.
#[derive(Clone, Debug, Default)]
pub struct Trust {
    anchors: Vec<PublicKey>,
    source: TrustSource,
    // Invariant: each link holds, and its old key is an anchor or the new key of an earlier one.
    links: Vec<KeyLink>,
}

words! {
    /// Where the anchors came from.
    #[derive(Default)]
    pub enum TrustSource {
        /// Nowhere: no key is trusted yet.
        #[default]
        Nobody = "nobody",
        /// From peers only: served with, warned about, replaced by the first orchestrator.
        Provisional = "provisional",
        /// From the first orchestrator at a configured URL.
        Pinned = "pinned",
        /// From configuration.
        Configured = "configured",
    }
}

impl Trust {
    /// Trusts these keys because configuration says so; none means nobody is trusted yet.
    pub fn configured(keys: Vec<PublicKey>) -> Trust {
        let source = if keys.is_empty() { TrustSource::Nobody } else { TrustSource::Configured };
        Trust { anchors: keys, source, links: Vec::new() }
    }

    /// Trusts the keys that were stored, with the rotations that were followed from them.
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

    /// The trust of a node that stored this one and starts again with these configured keys.
    ///
    /// A key that was removed from the configuration is no longer trusted. The stored rotations are
    /// kept if they lead to or from a configured key: without them, a replaced key could sign again,
    /// and what the other keys of the cluster have signed could not be verified.
    pub fn with_configured(self, keys: Vec<PublicKey>) -> Trust {
        if self.source != TrustSource::Configured && keys.iter().all(|key| self.knows(key)) {
            return self;
        }
        let is_configured = |link: &KeyLink| keys.contains(&link.old) || keys.contains(&link.new);
        let links = if self.links.iter().any(is_configured) { self.links } else { Vec::new() };
        let first = links.first().map(|link| link.old).filter(|first| !keys.contains(first));
        Trust { links, ..Trust::configured(first.into_iter().chain(keys).collect()) }
    }

    /// Where the anchors came from.
    pub fn source(&self) -> TrustSource {
        self.source
    }

    /// The keys that everything else follows from.
    pub fn anchors(&self) -> &[PublicKey] {
        &self.anchors
    }

    /// The rotations followed so far, oldest first.
    pub fn links(&self) -> &[KeyLink] {
        &self.links
    }

    /// Takes the key of the first orchestrator at a configured URL, or of a peer.
    ///
    /// Returns whether anything changed: a stronger source replaces a weaker one only.
    pub fn learn(&mut self, key: PublicKey, source: TrustSource) -> bool {
        if (source as u8) <= (self.source as u8) {
            return false;
        }
        self.anchors = vec![key];
        self.source = source;
        self.links.clear();
        true
    }

    /// Follows a rotation; `false` when it does not hold or does not follow from what is trusted.
    pub fn follow(&mut self, link: &KeyLink) -> bool {
        let known = self.links.iter().any(|held| held == link);
        if known {
            return true;
        }
        // Who began to trust a later key has no link to it.
        let next = self.links.last().map_or(link.serial, |last| last.serial + 1);
        let follows = self.links.last().map_or_else(
            || self.anchors.contains(&link.old),
            |last| {
                last.new == link.old
                    && last.cluster == link.cluster
                    && last.first_epoch <= link.first_epoch
            },
        );
        if self.links.len() >= limits::KEY_LINKS || link.serial != next || !follows || !link.holds()
        {
            return false;
        }
        self.links.push(*link);
        true
    }

    /// The key that signs now, as far as is known.
    pub fn newest(&self) -> Option<PublicKey> {
        self.links.last().map(|link| link.new).or_else(|| self.anchors.first().copied())
    }

    /// Every key that counts or has counted, the newest last.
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

    /// The first epoch that a key signs; none for the first key of a cluster.
    pub fn first_epoch(&self, key: &PublicKey) -> Option<Epoch> {
        self.links.iter().find(|link| link.new == *key).map(|link| link.first_epoch)
    }

    /// Whether another key has taken over from this one by this epoch.
    pub fn is_replaced(&self, key: &PublicKey, epoch: Epoch) -> bool {
        self.links.iter().any(|link| link.old == *key && epoch >= link.first_epoch)
    }

    /// Whether a head is signed by a key that counts.
    pub fn accepts_head(&self, signed: &SignedHead) -> bool {
        self.allows(&signed.key, signed.head.epoch) && signed.holds()
    }

    /// Whether a beacon is signed by a key that counts.
    pub fn accepts_beacon(&self, beacon: &Beacon) -> bool {
        self.allows(&beacon.key, beacon.head.epoch) && beacon.holds()
    }

    /// Whether a branch point is signed by a key that counts in the epoch it opens.
    pub fn accepts_branch(&self, branch: &Branch) -> bool {
        self.allows(&branch.key, branch.epoch) && branch.holds()
    }

    /// Whether these consecutive branch points of one history, oldest first, are accepted.
    ///
    /// A node that began to trust the cluster after a rotation does not know the earlier keys. The
    /// branch points before one that its first key signed are accepted with any valid signature.
    /// They only say which earlier positions lead to this history: the rules are verified against
    /// the head, which a trusted key has to sign.
    pub fn accepts_branches(&self, branches: &[Branch]) -> bool {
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
        // The id of a cluster is derived from its first key.
        key.cluster() != cluster && self.first_epoch(key).is_none()
    }

    /// Whether an author certificate was given by a key that counts, now or before a rotation.
    pub fn accepts_certificate(&self, certificate: &AuthorCertificate, cluster: ClusterId) -> bool {
        certificate.cluster == cluster && self.knows(&certificate.issuer) && certificate.holds()
    }

    /// Whether a key counts, now or before a rotation.
    pub fn knows(&self, key: &PublicKey) -> bool {
        self.anchors.contains(key)
            || self.links.iter().any(|link| link.new == *key || link.old == *key)
    }
}

/// A key and those that replaced it, the newest last.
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
