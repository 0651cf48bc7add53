//! Claims about whose signature counts.

use super::*;
use crate::ledger::Ledger;
use crate::ledger::head::Head;
use crate::ledger::key::PrivateKey;

fn key(seed: u8) -> PrivateKey {
    PrivateKey::from_seed([seed; 32])
}

fn link(old: u8, new: u8, serial: u64, first_epoch: u64) -> KeyLink {
    let cluster = key(1).public().cluster();
    KeyLink::sign(&key(old), key(new).public(), (cluster, serial, Epoch(first_epoch)))
}

fn trust() -> Trust {
    Trust::configured(vec![key(1).public()])
}

#[test]
fn signing_key_is_valid_only_for_its_epochs() {
    let mut trust = trust();
    assert!(trust.follow(&link(1, 2, 1, 3)));
    assert!(trust.follow(&link(2, 3, 2, 5)));
    let allowed = |seed: u8, epoch| trust.allows(&key(seed).public(), Epoch(epoch));
    for (epoch, signer) in [(1, 1), (2, 1), (3, 2), (4, 2), (5, 3), (9, 3)] {
        for seed in 1..5 {
            assert_eq!(allowed(seed, epoch), seed == signer, "key {seed} in epoch {epoch}");
        }
    }
}

#[test]
fn invalid_key_rotations_are_rejected() {
    let mut trust = trust();
    assert!(!trust.follow(&link(9, 2, 1, 3)), "by a stranger");
    assert!(!trust.follow(&KeyLink { new: key(9).public(), ..link(1, 2, 1, 3) }), "altered");
    assert!(trust.follow(&link(1, 2, 1, 3)));
    assert!(trust.follow(&link(1, 2, 1, 3)), "again");
    assert!(!trust.follow(&link(1, 9, 1, 3)), "another in its place");
    assert!(!trust.follow(&link(1, 9, 2, 4)), "by a key that was left");
    assert!(!trust.follow(&link(2, 3, 3, 4)), "with a gap");
    assert!(!trust.follow(&link(2, 3, 2, 2)), "back into an epoch of the key before");
    assert_eq!(trust.links().len(), 1);
}

#[test]
fn node_starting_with_newer_key_follows_next_rotation() {
    let mut trust = Trust::configured(vec![key(2).public()]);
    assert!(!trust.follow(&link(1, 2, 1, 3)), "it needs no link to its first key");
    assert!(trust.follow(&link(2, 3, 2, 5)));
    assert_eq!(trust.newest(), Some(key(3).public()));
    assert_eq!(trust.links_after(&key(2).public()), [link(2, 3, 2, 5)]);
    assert!(trust.links_after(&key(3).public()).is_empty());
}

#[test]
fn only_stronger_trust_source_can_replace_key() {
    let mut trust = Trust::configured(Vec::new());
    assert!(trust.learn(key(1).public(), TrustSource::Provisional));
    assert!(!trust.learn(key(2).public(), TrustSource::Provisional));
    assert!(trust.follow(&link(1, 3, 1, 3)));
    assert!(trust.learn(key(2).public(), TrustSource::Pinned));
    assert!(!trust.allows(&key(1).public(), Epoch(1)));
    assert!(trust.links().is_empty());
    assert!(!trust.learn(key(4).public(), TrustSource::Pinned));
    assert!(!trust.learn(key(4).public(), TrustSource::Provisional));
    assert_eq!(trust.anchors(), [key(2).public()]);
}

/// What a node stored that began with key 1 and followed two rotations.
fn after_two_rotations() -> Trust {
    let links = [link(1, 2, 1, 3), link(2, 3, 2, 5)];
    Trust::stored(vec![key(1).public(), key(8).public()], TrustSource::Configured, &links)
}

#[test]
fn key_rotations_survive_restart() {
    for configured in 1..=3 {
        let trust = after_two_rotations().with_configured(vec![key(configured).public()]);
        assert_eq!(trust.newest(), Some(key(3).public()), "with key {configured}");
        assert!((1..=3).all(|seed| trust.knows(&key(seed).public())));
        for replaced in [1, 2] {
            assert!(!trust.allows(&key(replaced).public(), Epoch(5)), "key {replaced} signs again");
        }
        assert!(!trust.knows(&key(8).public()), "key 8 was removed from the configuration");
    }
}

#[test]
fn restart_with_different_configured_keys_discards_stored_keys() {
    let other = after_two_rotations().with_configured(vec![key(8).public()]);
    assert_eq!(other.keys(), [key(8).public()]);
    let nobody = after_two_rotations().with_configured(Vec::new());
    assert_eq!((nobody.source(), nobody.keys()), (TrustSource::Nobody, Vec::new()));

    let pinned = Trust::stored(vec![key(1).public()], TrustSource::Pinned, &[link(1, 2, 1, 3)]);
    assert_eq!(pinned.clone().with_configured(Vec::new()).keys(), pinned.keys());
    assert_eq!(pinned.with_configured(vec![key(8).public()]).keys(), [key(8).public()]);
}

/// The branch points of a history in which these keys opened the epochs 2, 3, 4 and so on.
fn branches(signers: &[u8]) -> Vec<Branch> {
    let genesis = Ledger::genesis(key(1).public().cluster(), |head| head.sign(&key(1)));
    let ledger = signers.iter().zip(2..).fold(genesis, |ledger, (signer, epoch)| {
        let (signer, epoch) = (key(*signer), Epoch(epoch));
        let branch = |parent: &Head| Branch::sign(parent, epoch, &signer);
        ledger.open_epoch(epoch, branch, |head| head.sign(&signer))
    });
    ledger.branches().to_vec()
}

#[test]
fn node_starting_with_newer_key_accepts_earlier_history() {
    let late = Trust::configured(vec![key(3).public()]);
    assert!(late.accepts_branches(&branches(&[1, 2, 2, 3, 3])));
    assert!(!late.accepts_branches(&branches(&[1, 2])), "its own key signed none");
    assert!(!late.accepts_branches(&branches(&[2, 3, 9])), "a stranger signed after its key");
    let mut altered = branches(&[2, 3]);
    altered[0].key = key(1).public();
    assert!(!late.accepts_branches(&altered));
}

#[test]
fn branch_point_signed_by_untrusted_key_is_rejected() {
    assert!(!trust().accepts_branches(&branches(&[9, 1])));
    let all = after_two_rotations().with_configured(vec![key(3).public()]);
    assert!(all.accepts_branches(&branches(&[1, 2, 2, 3])));
    assert!(!all.accepts_branches(&branches(&[1, 9, 2, 3])));
    assert!(!all.accepts_branches(&branches(&[1, 1, 2, 3])), "a key beyond its epochs");
}
