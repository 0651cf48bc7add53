//! Claims about taking overrides in.

use bytes::Bytes;
use tradewind_model::ids::{ClusterId, NodeId, Version};
use tradewind_model::ledger::key::{PrivateKey, Signature};
use tradewind_model::ledger::marks::revocation_of_person;
use tradewind_model::ledger::overrides::AuthorCertificate;
use tradewind_model::ledger::record::Body;
use tradewind_model::ledger::writer::{WriterCertificate, WriterKey};
use tradewind_model::rule::outline::{Outline, Protection, ProtectionKind};

use super::*;
use crate::commits::log_entry::LogEntry;
use crate::commits::sequencer::tests::{NOW, commits, id, key, live, put, write};
use crate::commits::write::{Intent, Write};

/// Reads rules such as `shop password=a`, which has authentication with the settings `a`.
struct PlainTextReader;

impl OutlineReader for PlainTextReader {
    fn protects(&self, data: &[u8]) -> bool {
        self.outline(data).is_some_and(|outline| outline.protects())
    }

    fn outline(&self, data: &[u8]) -> Option<Outline> {
        let password = std::str::from_utf8(data).ok()?.split_once("password=");
        let protection = password.map(|(_, password)| Protection {
            kind: ProtectionKind::Authentication,
            when: Vec::new(),
            settings: Bytes::from(password.to_owned()),
            admits_strangers: false,
        });
        Some(Outline { protections: Vec::from_iter(protection), ..Outline::default() })
    }
}

fn adopt(commits: &mut Commits, submitted: &[Override]) -> Adoption {
    commits.adopt_overrides(submitted, &PlainTextReader, NOW)
}

fn author(seed: u8) -> PrivateKey {
    PrivateKey::from_seed([seed; 32])
}

fn offered(rule: &str, version: u64, base: u64, text: &str) -> Override {
    let (node, cluster) = (NodeId::parse("fra2").unwrap(), key().public().cluster());
    let certificate = AuthorCertificate::sign(cluster, node.clone(), author(9).public(), &key());
    Override {
        cluster,
        id: id(rule),
        version: Version::new(version).unwrap(),
        base,
        body: live(text),
        node,
        written: NOW,
        key: author(9).public(),
        signature: Signature([0; 64]),
        certificate: Some(certificate),
        writer: None,
        requires: Vec::new(),
    }
    .sign(&author(9))
}

fn open_mode(rule: &str, seed: u8) -> Override {
    let node = NodeId::parse(&format!("n{seed}")).unwrap();
    let bare = offered(rule, 1, 0, "x");
    Override { cluster: ClusterId([0; 32]), node, certificate: None, ..bare }.sign(&author(seed))
}

fn outcomes(adoption: &Adoption) -> Vec<SettledOutcome> {
    adoption.settled.iter().map(|settled| settled.outcome).collect()
}

#[test]
fn adopted_override_keeps_its_version_and_body() {
    let mut commits = commits();
    commits.decide(&write(vec![put("a", "1")]), NOW).unwrap();
    let one = offered("a", 5, 1, "by hand");
    let adoption = adopt(&mut commits, std::slice::from_ref(&one));
    assert_eq!(outcomes(&adoption), [SettledOutcome::Adopted]);
    assert!(adoption.conflicts.is_empty());
    let record = commits.ledger().record(&id("a")).unwrap();
    assert_eq!((record.version, &record.body), (one.version, &one.body));
    assert!(one.void_beside(Some(commits.ledger())).is_some());
    let again = adopt(&mut commits, &[one]);
    assert_eq!(outcomes(&again), [SettledOutcome::Void]);
}

#[test]
fn outdated_override_is_recorded_as_conflict_once() {
    let mut commits = commits();
    for text in ["1", "2"] {
        commits.decide(&write(vec![put("a", text)]), NOW).unwrap();
    }
    let late = offered("a", 2, 1, "by hand");
    let adoption = adopt(&mut commits, std::slice::from_ref(&late));
    assert_eq!(outcomes(&adoption), [SettledOutcome::Conflict]);
    assert_eq!(adoption.filed[0].kind, HistoryKind::Conflict);
    assert_eq!(adoption.filed[0].record.body, late.body);
    assert_eq!(commits.ledger().record(&id("a")).unwrap().body, live("2"));
    assert_eq!(outcomes(&adopt(&mut commits, &[late])), [SettledOutcome::Void]);
}

#[test]
fn active_override_is_adopted_despite_stale_base_version() {
    let mut commits = commits();
    for text in ["1", "2"] {
        commits.decide(&write(vec![put("a", text)]), NOW).unwrap();
    }
    let adoption = adopt(&mut commits, &[offered("a", 7, 1, "by hand")]);
    assert_eq!(outcomes(&adoption), [SettledOutcome::Adopted]);
    assert_eq!(adoption.conflicts, [id("a")]);
    let filed: Vec<_> = adoption.filed.into_iter().map(|it| (it.kind, it.record.body)).collect();
    assert_eq!(
        filed,
        [(HistoryKind::Adopted, live("by hand")), (HistoryKind::Conflict, live("2"))]
    );
}

#[test]
fn override_with_highest_version_is_adopted() {
    let mut commits = commits();
    let adoption = adopt(&mut commits, &[offered("a", 1, 0, "x"), offered("a", 3, 0, "z")]);
    assert_eq!(outcomes(&adoption), [SettledOutcome::Void, SettledOutcome::Adopted]);
    assert_eq!(commits.ledger().record(&id("a")).unwrap().version.get(), 3);
}

#[test]
fn successive_offline_edits_on_one_node_do_not_conflict() {
    for backwards in [false, true] {
        let mut commits = commits();
        let mut edits = vec![offered("a", 2, 0, "earlier"), offered("a", 3, 0, "later")];
        if backwards {
            edits.reverse();
        }
        for edit in edits {
            let adoption = adopt(&mut commits, &[edit]);
            assert_eq!(adoption.conflicts, [], "backwards: {backwards}");
        }
        assert_eq!(commits.ledger().record(&id("a")).unwrap().version.get(), 3);
    }
}

#[test]
fn edits_on_two_nodes_conflict_unless_clearly_ordered() {
    let edit = |seed, version, ms| {
        let (version, written) = (Version::new(version).unwrap(), WallTime(NOW.0 + ms));
        let body = live(&format!("by {seed}"));
        Override { version, written, body, ..open_mode("a", seed) }.sign(&author(seed))
    };
    for (version, ms, needs_decision) in [(3, 9, false), (3, 1, true), (2, 9, true)] {
        let edits = [edit(3, 2, 5), edit(4, version, ms)];
        for order in [[0, 1], [1, 0]] {
            let mut commits = commits();
            let filed = order.map(|at| adopt(&mut commits, &edits[at..=at]).filed).concat();
            assert_eq!(
                filed.iter().any(RuleHistoryEntry::needs_decision),
                needs_decision,
                "{filed:?}"
            );
            assert!(edits.iter().all(|edit| filed.iter().any(|it| it.record.body == edit.body)));
        }
    }
}

#[test]
fn edit_that_loses_its_protection_is_always_a_conflict() {
    let edit = |seed: u8, body: &Body| {
        let version = Version::new(seed.into()).unwrap();
        let written = WallTime(NOW.0 + u64::from(seed));
        Override { version, written, body: body.clone(), ..open_mode("a", seed) }
            .sign(&author(seed))
    };

    for (earlier, later, is_conflict) in [
        (live("old password=a"), live("new"), true),
        (live("old password=a"), live("new password=b"), true),
        (live("old password=a"), Body::Retired, true),
        (live("old password=a"), live("new password=a"), false),
        (live("old"), live("new password=a"), false),
    ] {
        let edits = [edit(2, &earlier), edit(3, &later)];
        for adoption_requests in [[0..1, 1..2], [1..2, 0..1], [0..2, 0..0]] {
            let mut commits = commits();

            let filed =
                adoption_requests.map(|some| adopt(&mut commits, &edits[some]).filed).concat();

            let lost = filed.iter().find(|entry| entry.needs_decision());
            let lost = lost.map(|entry| (&entry.record.body, entry.node.as_ref()));
            assert_eq!(lost, is_conflict.then_some((&earlier, Some(&edits[0].node))), "{filed:?}");
            assert_eq!(commits.ledger().record(&id("a")).unwrap().body, later);
        }
    }
}

#[test]
fn orchestrators_agree_on_conflicts_between_offline_edits() {
    let edit = |node, version, ms| {
        let (node, cluster) = (NodeId::parse(node).unwrap(), key().public().cluster());
        let edit = offered("a", version, 0, &format!("v{version}"));
        let certificate = Some(AuthorCertificate::sign(cluster, node.clone(), edit.key, &key()));
        Override { node, certificate, written: WallTime(NOW.0 + ms), ..edit }.sign(&author(9))
    };

    for (node, ms, needs_decision) in [("iad1", 9, false), ("iad1", 1, true), ("fra2", 9, false)] {
        let edits = [edit("fra2", 2, 5), edit(node, 3, ms)];
        for (first, second) in [(0, 1), (1, 0)] {
            let (mut one, mut other) = (commits(), commits());
            let filed = adopt(&mut one, &edits[first..=first]).filed;
            one.seal(&key());
            other.take_entry(&LogEntry { filed, ..LogEntry::between(&other, &one) }).unwrap();
            let filed = adopt(&mut other, &edits[second..=second]).filed;
            assert_eq!(
                filed.iter().any(RuleHistoryEntry::needs_decision),
                needs_decision,
                "{filed:?}"
            );
            assert_eq!(filed, adopt(&mut one, &edits[second..=second]).filed);
        }
    }
}

#[test]
fn uncertified_node_key_is_pinned_on_first_use() {
    let mut commits = commits();
    let adoption = adopt(&mut commits, &[open_mode("a", 3), open_mode("b", 4)]);
    assert_eq!(outcomes(&adoption), [SettledOutcome::Adopted; 2]);
    assert!(adoption.pinned);

    // Overrides arrive in several messages, so a node in a later message is pinned too.
    let late = open_mode("c", 5);
    let pinned = open_mode("d", 3);
    let stolen = Override { id: id("e"), ..open_mode("e", 4) }.sign(&author(6));
    let foreign = Override { cluster: ClusterId([7; 32]), ..open_mode("f", 7) }.sign(&author(7));
    let adoption = adopt(&mut commits, &[late, pinned, stolen, foreign]);
    let (refused, adopted) = (SettledOutcome::Refused, SettledOutcome::Adopted);
    assert_eq!(outcomes(&adoption), [adopted, adopted, refused, refused]);
}

#[test]
fn existing_fleet_rejects_uncertified_override_from_unknown_node() {
    let mut commits = commits();
    commits.decide(&write(vec![put("a", "1")]), NOW).unwrap();
    let (member, stranger) = (open_mode("b", 3), open_mode("c", 4));
    commits.admit(member.node.clone(), member.key);
    let adoption = adopt(&mut commits, &[member, stranger]);
    assert_eq!(outcomes(&adoption), [SettledOutcome::Adopted, SettledOutcome::Refused]);
    assert!(commits.ledger().record(&id("c")).is_none());
}

#[test]
#[ignore = "slow"]
fn new_rule_is_adopted_after_tombstones_are_pruned() {
    let mut commits = commits();
    let names: Vec<String> = (0..=limits::RETIRED).map(|number| format!("r{number}")).collect();
    for names in names.chunks(5_000) {
        let puts: Vec<Intent> = names.iter().map(|name| put(name, "x")).collect();
        let retire = |put: &Intent| Intent { body: Body::Retired, ..put.clone() };
        let retired = puts.iter().map(retire).collect();
        commits.decide(&write(puts), NOW).unwrap();
        commits.decide(&write(retired), NOW).unwrap();
    }
    assert_eq!(commits.ledger().head().top, 2, "the floor has moved");
    let late = offered("mine", 1, 0, "by hand");
    let adoption = adopt(&mut commits, std::slice::from_ref(&late));
    assert_eq!(outcomes(&adoption), [SettledOutcome::Adopted]);
    let record = commits.ledger().record(&late.id).unwrap();
    assert_eq!((record.version.get(), &record.body), (3, &late.body));
    assert_eq!(outcomes(&adopt(&mut commits, &[late])), [SettledOutcome::Void]);
}

#[test]
fn overrides_from_cloned_nodes_are_both_kept_in_history() {
    let mut commits = commits();
    commits.decide(&write(vec![put("a", "1")]), NOW).unwrap();
    let twins = [offered("a", 2, 1, "one"), offered("a", 2, 1, "other")];
    let adoption = adopt(&mut commits, &twins);
    assert_eq!(adoption.filed.len(), 2, "{:?}", outcomes(&adoption));
    assert_eq!(adoption.conflicts, [id("a")]);
    assert_eq!(outcomes(&adopt(&mut commits, &twins)), [SettledOutcome::Void; 2]);
}

#[test]
fn invalid_overrides_leave_ledger_unchanged() {
    let mut commits = commits();
    let good = offered("a", 1, 0, "x");
    let altered = Override { body: live("y"), ..good.clone() };
    let too_far = offered("a", 5_000_000, 0, "x");
    let mut foreign = good.clone();
    foreign.certificate =
        Some(AuthorCertificate::sign(good.cluster, good.node.clone(), good.key, &author(7)));
    let adoption = adopt(&mut commits, &[altered, too_far, foreign]);
    assert_eq!(outcomes(&adoption), [SettledOutcome::Refused; 3]);
    assert_eq!(commits.ledger().head().revision.0, 0);
}

#[test]
fn fenced_orchestrator_adopts_no_overrides() {
    let mut commits = commits();
    commits.raise_fence(crate::commits::fence::Fence::LostStore);
    assert!(adopt(&mut commits, &[offered("a", 1, 0, "x")]).settled.is_empty());
}

/// A rule in the name of Anna, who may write `shop-` rules.
fn by_anna(rule: &str, issuer: &PrivateKey) -> Override {
    let certificate = WriterCertificate {
        cluster: key().public().cluster(),
        name: "anna".to_owned(),
        writes: vec!["shop-".to_owned()],
        hosts: Vec::new(),
        issued: WallTime(1),
        expires: WallTime(NOW.0 + 1),
        key: author(5).public(),
        issuer: issuer.public(),
        signature: Signature([0; 64]),
    };
    let writer = WriterKey { certificate: certificate.sign(issuer), key: author(5) };
    writer.sign(offered(rule, 1, 0, "x"))
}

#[test]
fn override_requires_valid_writer_permissions() {
    let mut commits = commits();
    let written = by_anna("shop-a", &key());

    let adoption = adopt(&mut commits, std::slice::from_ref(&written));
    assert_eq!(outcomes(&adoption), [SettledOutcome::Adopted]);
    assert_eq!(adoption.filed[0].note.author(), "anna");
    assert_eq!(adoption.filed[0].node, Some(written.node.clone()));

    let other = by_anna("shop-b", &key());
    let mut late = by_anna("shop-d", &key());
    late.written = WallTime(NOW.0 + 1);
    let wrong = [
        by_anna("blog", &key()),
        by_anna("shop-c", &author(6)),
        // The signature of one rule on another.
        Override { writer: written.writer, ..offered("shop-b", 1, 0, "y") },
        WriterKey { certificate: late.writer.clone().unwrap().certificate, key: author(5) }
            .sign(late.sign(&author(9))),
    ];

    let adoption = adopt(&mut commits, &wrong);
    assert_eq!(outcomes(&adoption), [SettledOutcome::Refused; 4], "{:?}", adoption.settled);

    let revocation = revocation_of_person("anna").unwrap();
    let revoke = Write { marks: vec![revocation], ..Write::default() };
    commits.decide(&revoke, NOW).unwrap();
    let adoption = adopt(&mut commits, &[other]);
    assert_eq!(outcomes(&adoption), [SettledOutcome::Refused]);
}

#[test]
fn override_is_rejected_when_its_dependency_is_rejected() {
    use SettledOutcome::{Adopted, Refused};
    let site = offered("site", 1, 0, "password");
    let rule = Override { requires: vec![site.mark()], ..offered("admin", 1, 0, "private") };
    let altered = Override { body: live("other"), ..site.clone() };
    let mut commits = commits();
    let submitted = [rule.clone(), altered, offered("blog", 1, 0, "x")];
    assert_eq!(outcomes(&adopt(&mut commits, &submitted)), [Refused, Refused, Adopted]);
    assert_eq!(outcomes(&adopt(&mut commits, std::slice::from_ref(&rule))), [Refused]);
    let site = Override { requires: vec![rule.mark()], ..site };
    assert_eq!(outcomes(&adopt(&mut commits, &[rule, site])), [Adopted, Adopted]);
}
