//! The logs, the issuer and the cursor on their own. `tests/sim/fleet/purges.rs` has whole fleets.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::ids::NodeId;
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::ledger::overrides::AuthorCertificate;
use tradewind_model::ledger::trust::Trust;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::protocol::purge::{LogId, Purge, PurgePositions, PurgeScope};
use tradewind_model::protocol::purge_batch::{MAX_LOGS, PurgeBatch};

use super::cursor::Cursor;
use super::issuer::{BATCH_INTERVAL, BatchSigner, Issuer, MAX_QUEUED_BYTES};
use super::logs::{Inserted, PurgeLogs, RETAINED_BYTES};

const DAY_MS: u64 = 86_400_000;

fn cluster_key() -> PrivateKey {
    PrivateKey::from_seed([1; 32])
}

fn tag(tag: &str) -> Purge {
    let scope = PurgeScope::Tag(tag.to_owned());
    Purge {
        hosts: Vec::new(),
        scope,
        soft: false,
        author: String::new(),
        rule_prefixes: Vec::new(),
    }
}

/// An orchestrator's log, with a clock that lets every purge become a batch.
struct Log {
    issuer: Issuer<u32>,
    logs: PurgeLogs,
    now: Moment,
}

impl Log {
    fn new(salt: u64) -> Log {
        Log { issuer: Issuer::new(salt), logs: PurgeLogs::default(), now: Moment::START }
    }

    fn seal(&mut self, day: u64) -> Option<(Arc<PurgeBatch>, Vec<u32>)> {
        let key = cluster_key();
        let signer = BatchSigner { cluster: key.public().cluster(), key: &key, certificate: None };
        let sealed = self.issuer.seal(signer, &self.logs, self.now, WallTime(day * DAY_MS))?;
        self.logs.insert(sealed.0.clone());
        Some(sealed)
    }

    fn issue(&mut self, purges: Vec<Purge>, day: u64) -> Arc<PurgeBatch> {
        self.now = self.now + BATCH_INTERVAL;
        self.issuer.submit(purges, false, 0).unwrap();
        self.seal(day).unwrap().0
    }
}

#[test]
fn purges_are_batched_after_first_one() {
    let mut log = Log::new(1);
    log.issuer.submit(vec![tag("a")], false, 1).unwrap();
    assert_eq!(log.seal(0).unwrap().1, [1]);

    log.issuer.submit(vec![tag("b"); 600], true, 2).unwrap();
    log.issuer.submit(vec![tag("c"); 600], false, 3).unwrap();
    assert!(log.seal(0).is_none());
    assert_eq!(log.issuer.deadline(), Some(log.now + BATCH_INTERVAL));

    for expected in [(2, 1_000, true, vec![2]), (3, 200, false, vec![3])] {
        log.now = log.now + BATCH_INTERVAL;
        let (batch, requests) = log.seal(0).unwrap();
        assert_eq!((batch.number, batch.purges.len(), batch.is_awaited, requests), expected);
    }
    assert_eq!(log.issuer.deadline(), None);

    assert_eq!(log.issuer.submit(vec![tag(&"x".repeat(MAX_QUEUED_BYTES))], false, 4), Err(4));
}

#[test]
fn missing_purge_batch_is_detected_as_gap() {
    let mut log = Log::new(1);
    let batches = ["a", "b", "c", "d", "e"].map(|name| log.issue(vec![tag(name)], 0));
    let mut logs = PurgeLogs::default();
    assert_eq!(logs.insert(batches[0].clone()), Inserted::Next);
    assert_eq!(logs.insert(batches[0].clone()), Inserted::Known);
    assert_eq!(logs.insert(batches[2].clone()), Inserted::AfterGap);
    assert_eq!(logs.insert(batches[1].clone()), Inserted::Known);
    assert_eq!(logs.insert(batches[3].clone()), Inserted::Next);
    assert_eq!(logs.insert(Arc::new(batches[4].without_purges())), Inserted::AfterGap);
    assert_eq!((logs.positions(), logs.hash()), (log.logs.positions(), log.logs.hash()));
    let passed_on = logs.page_after(&PurgePositions::default());
    assert_eq!(passed_on.iter().map(|batch| batch.number).collect::<Vec<_>>(), [1, 3, 4, 5]);
}

#[test]
fn purge_log_memory_is_bounded() {
    let (mut old, mut log) = (Log::new(1), Log::new(2));
    let last = old.issue(vec![tag("old")], 0);
    log.logs.insert(last.clone());
    let purges = vec![tag(&"x".repeat(16 << 10)); 16];
    for _ in 0..130 {
        log.issue(purges.clone(), 1);
        assert!(log.logs.bytes() <= RETAINED_BYTES);
    }
    assert!(log.logs.bytes() > RETAINED_BYTES - (1 << 20));
    let start = PurgePositions::default();
    let kept: Vec<_> = log.logs.after(&start).collect();
    assert!(kept.len() <= 65, "{}", kept.len());
    let proof = kept.last().unwrap();
    assert_eq!(***proof, last.without_purges());
    assert!(proof.is_trusted(&Trust::configured(vec![cluster_key().public()])));
}

#[test]
fn purge_log_expires_after_30_days() {
    let old = Log::new(1).issue(vec![tag("old")], 100);
    for (newest_day, own_day, is_kept) in
        [(130, 130, true), (131, 131, false), (900, 130, true), (130, 900, true)]
    {
        let mut logs = PurgeLogs::default();
        logs.insert(old.clone());
        logs.insert(Log::new(2).issue(vec![tag("new")], newest_day));
        logs.expire(WallTime(own_day * DAY_MS));
        assert_eq!(logs.positions().get(old.log) == 1, is_kept, "{newest_day}, {own_day}");
        assert_eq!(logs.insert(old.clone()), Inserted::Known, "an expired log does not return");
    }
}

#[test]
fn new_purge_log_is_started_after_idle_week() {
    let mut log = Log::new(1);
    let [first, second, third] = [0, 6, 13].map(|day| log.issue(vec![tag("a")], day));
    assert_eq!((second.log, second.number), (first.log, 2));
    assert!(third.log != first.log && third.number == 1);
}

#[test]
fn number_of_purge_logs_is_bounded() {
    let (template, mut logs) = (Log::new(0).issue(vec![tag("a")], 0), PurgeLogs::default());
    for count in 1..=MAX_LOGS + 1 {
        let log = LogId(count as u64);
        let inserted = logs.insert(Arc::new(PurgeBatch { log, ..PurgeBatch::clone(&template) }));
        assert_eq!(inserted == Inserted::Next, count < MAX_LOGS);
        assert_eq!(logs.positions().len(), count.min(MAX_LOGS));
    }
}

#[test]
fn tampered_or_forged_purge_batch_is_not_trusted() {
    let key = cluster_key();
    let (trust, cluster) = (Trust::configured(vec![key.public()]), key.public().cluster());
    let batch = PurgeBatch::clone(&Log::new(1).issue(vec![tag("a")], 0));
    assert!(batch.is_trusted(&trust) && !batch.is_trusted(&Trust::default()));
    assert!(!PurgeBatch { purges: vec![tag("b")], ..batch.clone() }.is_trusted(&trust));
    assert!(!PurgeBatch { number: 2, ..batch.clone() }.is_trusted(&trust));

    let node = PrivateKey::from_seed([2; 32]);
    let name = NodeId::parse("fra1").unwrap();
    let certificate = Some(AuthorCertificate::sign(cluster, name, node.public(), &key));
    let foreign = PurgeBatch { number: 1 << 40, certificate, ..batch };
    assert!(!foreign.clone().sign(&node).is_trusted(&trust));
    let log = LogId::derive(&node.public(), foreign.salt);
    let own = PurgeBatch { log, ..foreign }.sign(&node);
    assert!(own.is_trusted(&trust));
    assert!(!PurgeBatch { certificate: None, ..own }.is_trusted(&trust));
}

#[test]
fn unacknowledged_purges_are_resent_after_delay() {
    let (mut log, mut cursor) = (Log::new(1), Cursor::default());
    log.issue(vec![tag("a")], 0);
    assert_eq!(cursor.next_page(&log.logs), None, "no batches are sent before the first report");

    let at = |second| Moment::START + Duration::from_secs(second);
    let nothing = PurgePositions::default();
    let mut sends_page = |second| {
        assert_eq!(cursor.reported(&nothing, &log.logs, at(second)), None);
        cursor.next_page(&log.logs).is_some()
    };

    assert!(sends_page(0), "the first report triggers a page");
    assert!(!sends_page(1), "the page may still be in flight");
    assert!(!sends_page(3), "the retry interval has not passed yet");
    assert!(sends_page(4), "the page is sent again");

    let mut node = Log::new(2);
    node.issue(vec![tag("b")], 0);
    let mut requests_batch =
        |second| cursor.reported(node.logs.positions(), &log.logs, at(second)).is_some();

    assert!(requests_batch(5), "the node has a batch that the log lacks");
    assert!(!requests_batch(6), "the retry interval has not passed yet");
    assert!(requests_batch(8), "the batch is requested again");
}
