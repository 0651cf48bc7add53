//! Tests of the data directory: durability, corrupt files, refused directories and full disks.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use redb::backends::FileBackend;
use redb::{BackendError, StorageBackend};
use tradewind_model::ids::Epoch;
use tradewind_model::ledger::head::{Branch, Head};
use tradewind_model::ledger::record::Body;
use tradewind_model::ledger::trust::{Trust, TrustSource};
use tradewind_model::ledger::{Change, Ledger};
use tradewind_model::moment::WallTime;
use tradewind_model::samples;
use tradewind_platform::storage::format::{FORMAT_NAME, META};

use super::file::{Files, builder};
use super::*;

/// A state with `count` rules, by the orchestrator with key 1.
fn state_with_rules(count: u32) -> StoredState {
    let key = samples::key(1);
    let mut ledger = Ledger::genesis(key.public().cluster(), |head| head.sign(&key));
    for number in 0..count {
        let change = Change {
            id: RuleId::parse(&format!("rule-{number}")).unwrap(),
            version: Version::FIRST,
            body: Body::Live(Bytes::from(vec![b'x'; 1_000])),
        };
        ledger = ledger.commit(&[change], WallTime(1), |head| head.sign(&key)).unwrap();
    }
    let mut trust = Trust::default();
    trust.learn(key.public(), TrustSource::Pinned);
    StoredState {
        high_water: Some(ledger.position()),
        ledger: Some(ledger),
        trust,
        ..StoredState::default()
    }
}

/// A summary that differs for different states.
fn summary(stored: &StoredState) -> String {
    let head = stored.ledger.as_ref().map(|ledger| *ledger.head());
    format!("{head:?} {:?} {:?}", stored.high_water, stored.overrides.summary())
}

fn override_of(rule: &str) -> Override {
    Override { id: RuleId::parse(rule).unwrap(), ..samples::override_of(Some(b"by hand")) }
}

/// An open data directory and the reports of its thread.
struct TestDisk {
    disk: Disk,
    reports: mpsc::Receiver<(Ticket, bool)>,
    tickets: u64,
}

impl TestDisk {
    fn of(
        open: impl FnOnce(mpsc::Sender<(Ticket, bool)>) -> OpenedDisk,
    ) -> (TestDisk, StoredState) {
        let (report, reports) = mpsc::channel();
        let opened = open(report);
        (TestDisk { disk: opened.disk, reports, tickets: 0 }, opened.state)
    }

    fn at(directory: &Path) -> (TestDisk, StoredState) {
        TestDisk::of(|report| {
            open(directory, move |ticket, done| report.send((ticket, done)).unwrap_or_default())
                .unwrap()
        })
    }

    /// Stores a state; returns whether it is on the disk.
    fn store(&mut self, stored: &StoredState, extra: Vec<Override>) -> bool {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        self.disk.store(stored.clone(), extra, Some(ticket));
        let (answered, done) = self.reports.recv_timeout(TIMEOUT).unwrap();
        assert_eq!(answered, ticket);
        done
    }

    /// Waits until a retry succeeds.
    fn wait_for_recovery(&self) {
        let begun = std::time::Instant::now();
        while self.disk.last_error().is_some() {
            assert!(begun.elapsed() < TIMEOUT, "no retry succeeded");
            std::thread::yield_now();
        }
    }

    fn end(self) {
        self.disk.end().blocking_recv().unwrap();
    }
}

/// A directory with `count` rules, closed properly.
fn directory_with_rules(count: u32) -> (tempfile::TempDir, StoredState) {
    let directory = tempfile::tempdir().unwrap();
    let stored = state_with_rules(count);
    let (mut fixture, empty) = TestDisk::at(directory.path());
    assert_eq!(summary(&empty), summary(&StoredState::default()));
    assert!(fixture.store(&stored, Vec::new()));
    fixture.end();
    (directory, stored)
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap();
    let mut names: Vec<String> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

fn open_error(directory: &Path) -> String {
    open(directory, |_, _| {}).err().expect("the directory is refused").to_string()
}

#[test]
fn state_and_node_key_survive_restart() {
    let (directory, stored) = directory_with_rules(20);
    let first = open(directory.path(), |_, _| {}).unwrap();
    assert_eq!(summary(&first.state), summary(&stored));
    first.disk.end().blocking_recv().unwrap();
    let again = open(directory.path(), |_, _| {}).unwrap();
    assert_eq!(again.key.seed(), first.key.seed());
}

#[test]
fn write_recreates_deleted_data_directory() {
    let (directory, stored) = directory_with_rules(5);
    let (mut fixture, _) = TestDisk::at(directory.path());
    let key = fs::read(directory.path().join(KEY)).unwrap();
    let rejected = (RuleId::parse("rejected").unwrap(), Version::FIRST, Bytes::from_static(b"x"));
    fixture.disk.fallback(rejected.0.clone(), Some((rejected.1, rejected.2)));
    assert!(fixture.store(&stored, Vec::new()));
    fs::remove_dir_all(directory.path()).unwrap();
    assert!(fixture.store(&stored, vec![override_of("mine")]));
    fixture.end();
    assert_eq!(fs::read(directory.path().join(KEY)).unwrap(), key);
    let found = open(directory.path(), |_, _| {}).unwrap();
    assert_eq!(found.state.ledger.unwrap().head(), stored.ledger.unwrap().head());
    assert!(found.state.overrides.of(&RuleId::parse("mine").unwrap()).is_some());
    assert!(found.fallback.contains_key(&rejected.0));
}

#[test]
fn acknowledged_write_survives_crash() {
    let directory = tempfile::tempdir().unwrap();
    let (mut fixture, _) = TestDisk::at(directory.path());
    let stored = state_with_rules(3);
    assert!(fixture.store(&stored, vec![override_of("mine")]));
    // A copy of the open file, as after a power failure.
    let crashed = tempfile::tempdir().unwrap();
    for name in names(directory.path()) {
        fs::copy(directory.path().join(&name), crashed.path().join(&name)).unwrap();
    }
    let (_, found) = TestDisk::at(crashed.path());
    assert_eq!(found.ledger.unwrap().head(), stored.ledger.unwrap().head());
    assert!(found.overrides.of(&RuleId::parse("mine").unwrap()).is_some());
    assert_eq!(found.authored.len(), 1);
}

#[test]
fn crash_during_write_preserves_acknowledged_state() {
    let directory = tempfile::tempdir().unwrap();
    let state = DiskState::default();
    let (mut fixture, _) = open_faulty_disk(directory.path(), &state);
    let before = state_with_rules(3);
    assert!(fixture.store(&before, vec![override_of("mine")]));
    let durable = fs::read(directory.path().join(DATABASE)).unwrap();

    state.log.lock().unwrap().clear();
    let after = state_with_rules(100);
    assert!(fixture.store(&after, Vec::new()));
    let log = state.log.lock().unwrap().clone();
    let key = fs::read(directory.path().join(KEY)).unwrap();
    assert!(log.len() > 10, "the second write takes many steps");

    // The power fails after each step, and in the middle of each.
    let (mut old, mut new) = (0, 0);
    for (steps, torn) in (0..=log.len()).flat_map(|steps| [(steps, true), (steps, false)]) {
        let crashed = tempfile::tempdir().unwrap();
        let mut image = durable.clone();
        for (number, step) in log.iter().take(steps).enumerate() {
            step.apply(&mut image, torn && number + 1 == steps);
        }
        fs::write(crashed.path().join(KEY), &key).unwrap();
        fs::write(crashed.path().join(DATABASE), image).unwrap();

        let (fixture, found) = TestDisk::at(crashed.path());
        let head = |stored: &StoredState| stored.ledger.as_ref().map(|ledger| *ledger.head());
        assert_eq!(names(crashed.path()), [KEY, DATABASE], "after {steps} steps");
        if head(&found) == head(&before) {
            assert_eq!(found.authored.len(), 1, "after {steps} steps");
            old += 1;
        } else {
            assert_eq!(head(&found), head(&after), "after {steps} steps");
            new += 1;
        }
        fixture.end();
    }

    assert!(old > 5 && new > 0, "{old} old, {new} new");
}

#[test]
#[ignore = "slow"]
fn flipped_byte_is_harmless_or_detected() {
    let (directory, stored) = directory_with_rules(20);
    let path = directory.path().join(DATABASE);
    let whole = fs::read(&path).unwrap();
    let mut detected = 0;

    for at in (0..whole.len()).step_by(whole.len() / 150).chain(0..64) {
        let mut flipped = whole.clone();
        flipped[at] ^= 0x10;
        let damaged = tempfile::tempdir().unwrap();
        fs::copy(directory.path().join(KEY), damaged.path().join(KEY)).unwrap();
        fs::write(damaged.path().join(DATABASE), &flipped).unwrap();

        let (mut fixture, found) = TestDisk::at(damaged.path());
        let renamed = names(damaged.path()).iter().any(|name| name.ends_with(".damaged-1"));
        if renamed {
            detected += 1;
            assert_eq!(summary(&found), summary(&StoredState::default()), "byte {at}");
            assert_eq!(fs::read(damaged.path().join("node.redb.damaged-1")).unwrap(), flipped);
        } else {
            assert_eq!(summary(&found), summary(&stored), "byte {at}");
        }

        assert!(fixture.store(&stored, Vec::new()), "byte {at}");
        fixture.end();
    }

    assert!(detected > 10, "only {detected} flips were detected");
}

#[test]
fn node_starts_empty_after_renaming_truncated_database() {
    let (directory, stored) = directory_with_rules(20);
    let path = directory.path().join(DATABASE);
    let whole = fs::read(&path).unwrap();
    for length in [1, 100, 5_000, whole.len() / 2] {
        let cut = tempfile::tempdir().unwrap();
        fs::copy(directory.path().join(KEY), cut.path().join(KEY)).unwrap();
        fs::write(cut.path().join(DATABASE), &whole[..length]).unwrap();
        let (mut fixture, found) = TestDisk::at(cut.path());
        assert_eq!(summary(&found), summary(&StoredState::default()), "{length} bytes");
        assert_eq!(names(cut.path()), [KEY, DATABASE, "node.redb.damaged-1"], "{length} bytes");
        assert!(fixture.store(&stored, Vec::new()));
        fixture.end();
    }
}

#[test]
fn database_from_newer_release_is_left_untouched() {
    let (directory, _) = directory_with_rules(2);
    let path = directory.path().join(DATABASE);
    let whole = fs::read(&path).unwrap();

    // A later layout of the tables.
    let database = builder().create(&path).unwrap();
    let transaction = database.begin_write().unwrap();
    let meta = |value: &[u8]| {
        transaction.open_table(META).unwrap().insert(FORMAT_NAME, value).unwrap();
    };
    meta(&[file::FORMAT + 1]);
    transaction.commit().unwrap();
    drop(database);
    let newer = fs::read(&path).unwrap();

    let error = open_error(directory.path());
    let why =
        "written by a newer release, format 2; this release supports formats up to 1; run that";
    assert!(error.contains(why), "{error}");
    assert_eq!(fs::read(&path).unwrap(), newer, "nothing is written");
    assert_eq!(names(directory.path()), [KEY, DATABASE], "nothing is renamed");

    // A later layout of the file itself.
    let mut later = whole;
    later[64] = 4;
    later[192] = 4;
    fs::write(&path, &later).unwrap();
    assert!(open_error(directory.path()).contains("written by a newer release"));
    assert_eq!(fs::read(&path).unwrap(), later, "nothing is written");
}

#[test]
fn database_is_readable_only_by_owner() {
    use std::os::unix::fs::PermissionsExt;

    let (directory, _) = directory_with_rules(2);
    let mode = |name: &str| {
        fs::metadata(directory.path().join(name)).unwrap().permissions().mode() & 0o777
    };
    assert_eq!(mode(DATABASE), 0o600);
    // Existing files may be readable by others.
    let damaged = format!("{DATABASE}.damaged-1");
    fs::write(directory.path().join(&damaged), "rules").unwrap();
    for name in [DATABASE, &damaged] {
        let open = fs::Permissions::from_mode(0o644);
        fs::set_permissions(directory.path().join(name), open).unwrap();
    }
    let (fixture, _) = TestDisk::at(directory.path());
    assert_eq!([mode(DATABASE), mode(&damaged)], [0o600; 2]);
    fixture.end();
}

#[test]
fn rejects_data_directory_of_another_program() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("cluster.key"), "secret").unwrap();
    let error = open_error(directory.path());
    assert!(error.contains("cluster.key") && error.contains("--data"), "{error}");
    assert_eq!(names(directory.path()), ["cluster.key"]);
    let file = directory.path().join("cluster.key");
    assert!(open_error(&file).contains("cannot create the directory"));
    // Entries that a file system creates don't count.
    let mounted = tempfile::tempdir().unwrap();
    fs::create_dir(mounted.path().join("lost+found")).unwrap();
    fs::write(mounted.path().join(".keep"), "").unwrap();
    assert!(open(mounted.path(), |_, _| {}).is_ok());
}

#[test]
fn two_nodes_cannot_share_data_directory() {
    let (directory, stored) = directory_with_rules(2);
    let (mut first, _) = TestDisk::at(directory.path());
    assert!(open_error(directory.path()).contains("in use by another process"));
    assert!(first.store(&stored, Vec::new()), "the first one is not disturbed");
    first.end();
    assert!(open(directory.path(), |_, _| {}).is_ok(), "usable again after the first node ended");
}

#[test]
fn data_directory_can_be_lent_to_another_process() {
    let (directory, stored) = directory_with_rules(2);
    let (mut first, _) = TestDisk::at(directory.path());
    first.disk.lend().blocking_recv().unwrap();
    let (second, found) = TestDisk::at(directory.path());
    assert_eq!(summary(&found), summary(&stored));
    assert!(!first.store(&stored, Vec::new()), "no write is acknowledged meanwhile");
    second.end();
    first.disk.take_back();
    let begun = std::time::Instant::now();
    while !first.store(&stored, vec![override_of("mine")]) {
        assert!(begun.elapsed() < TIMEOUT, "not taken back");
    }
    first.end();
    assert_eq!(TestDisk::at(directory.path()).1.authored.len(), 1);
}

#[test]
fn corrupt_node_key_is_backed_up_and_replaced() {
    let (directory, _) = directory_with_rules(1);
    let key = directory.path().join(KEY);
    fs::write(&key, [7; 31]).unwrap();
    open(directory.path(), |_, _| {}).unwrap().disk.end().blocking_recv().unwrap();
    assert_eq!(fs::read(&key).unwrap().len(), 32);
    assert_eq!(fs::read(directory.path().join("node.key.damaged-1")).unwrap(), [7; 31]);
}

#[test]
fn unreadable_node_key_is_never_replaced() {
    let (directory, _) = directory_with_rules(1);
    let key = directory.path().join(KEY);
    fs::remove_file(&key).unwrap();
    fs::create_dir(&key).unwrap();

    assert!(open_error(directory.path()).contains("cannot read or store the key"));
    assert!(key.is_dir());
}

/// Controls a simulated disk and records its writes.
#[derive(Clone, Debug, Default)]
struct DiskState {
    /// Every write fails.
    full: Arc<AtomicBool>,
    log: Arc<Mutex<Vec<Step>>>,
}

#[derive(Clone, Debug)]
enum Step {
    Length(u64),
    Write(u64, Vec<u8>),
}

impl Step {
    /// Applies this step to a file in memory; only half of a write if `torn`.
    fn apply(&self, image: &mut Vec<u8>, torn: bool) {
        match self {
            Step::Length(length) => image.resize(usize::try_from(*length).unwrap(), 0),
            Step::Write(at, bytes) => {
                let at = usize::try_from(*at).unwrap();
                let length = if torn { bytes.len() / 2 } else { bytes.len() };
                image[at..at + length].copy_from_slice(&bytes[..length]);
            }
        }
    }
}

/// A file on the simulated disk.
#[derive(Debug)]
struct FaultyFile {
    inner: FileBackend,
    state: DiskState,
}

impl FaultyFile {
    fn files(path: PathBuf, state: &DiskState) -> Files {
        let state = state.clone();
        Files::opened_by(path, move |path| {
            let mut options = fs::OpenOptions::new();
            let file = options.read(true).write(true).create(true).truncate(false).open(path)?;
            let inner = FileBackend::new(file);
            builder().create_with_backend(FaultyFile { inner, state: state.clone() })
        })
    }

    fn change(&self, step: Step) -> std::io::Result<()> {
        if self.state.full.load(SeqCst) {
            return Err(std::io::Error::from(std::io::ErrorKind::StorageFull));
        }
        self.state.log.lock().unwrap().push(step);
        Ok(())
    }
}

impl StorageBackend for FaultyFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.inner.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.change(Step::Length(len))?;
        self.inner.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.inner.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.change(Step::Write(offset, data.to_vec()))?;
        self.inner.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.inner.close()
    }
}

fn open_faulty_disk(directory: &Path, state: &DiskState) -> (TestDisk, StoredState) {
    let files = FaultyFile::files(directory.join(DATABASE), state);
    TestDisk::of(|report| {
        let stored = move |ticket, done| report.send((ticket, done)).unwrap_or_default();
        open_with(directory, files, stored).unwrap()
    })
}

#[test]
fn writes_resume_after_full_disk_recovers() {
    let directory = tempfile::tempdir().unwrap();
    let state = DiskState::default();
    let (mut fixture, _) = open_faulty_disk(directory.path(), &state);
    assert!(fixture.store(&state_with_rules(2), vec![override_of("before")]));
    assert_eq!(fixture.disk.last_error(), None);

    state.full.store(true, SeqCst);
    assert!(
        !fixture.store(&state_with_rules(30), vec![override_of("refused")]),
        "the write is not acknowledged"
    );
    let why = fixture.disk.last_error().expect("the failure is reported");
    assert!(why.contains("no storage space"), "{why}");
    assert_eq!(fixture.disk.position(), state_with_rules(2).high_water);
    // Rules keep changing; these states have no ticket.
    let newest = state_with_rules(40);
    fixture.disk.store(newest.clone(), Vec::new(), None);
    fixture.disk.fallback(RuleId::parse("rejected").unwrap(), Some((Version::FIRST, Bytes::new())));

    state.full.store(false, SeqCst);
    fixture.wait_for_recovery();
    assert_eq!(fixture.disk.position(), newest.high_water);
    fixture.end();
    let opened = open(directory.path(), |_, _| {}).unwrap();
    assert_eq!(opened.state.ledger.unwrap().head(), newest.ledger.unwrap().head());
    assert!(
        opened.state.authored.is_empty(),
        "the newest state has no override; the failed write left none"
    );
    assert_eq!(opened.fallback.len(), 1);
    assert_eq!(names(directory.path()), [KEY, DATABASE], "a full disk is not a damaged file");
}

#[test]
#[ignore = "slow"]
fn node_loads_its_state_from_full_disk() {
    let (directory, stored) = directory_with_rules(20);
    // Not closed properly: opening it needs a write.
    let crashed = tempfile::tempdir().unwrap();
    let (mut fixture, _) = TestDisk::at(directory.path());
    assert!(fixture.store(&stored, vec![override_of("mine")]));
    for name in names(directory.path()) {
        fs::copy(directory.path().join(&name), crashed.path().join(&name)).unwrap();
    }

    let state = DiskState::default();
    state.full.store(true, SeqCst);
    let (mut fixture, found) = open_faulty_disk(crashed.path(), &state);

    assert_eq!(found.ledger.as_ref().unwrap().head(), stored.ledger.as_ref().unwrap().head());
    assert_eq!(found.authored.len(), 1);
    assert!(fixture.disk.last_error().is_some(), "the failure is reported");
    assert!(!fixture.store(&found, vec![override_of("refused")]));

    state.full.store(false, SeqCst);
    fixture.wait_for_recovery();
    assert!(fixture.store(&found, Vec::new()));
    fixture.end();
    assert_eq!(names(crashed.path()), [KEY, DATABASE]);
}

#[test]
fn database_corrupted_at_runtime_is_rebuilt() {
    let directory = tempfile::tempdir().unwrap();
    let state = DiskState::default();
    let (mut fixture, _) = open_faulty_disk(directory.path(), &state);
    let stored = state_with_rules(20);
    assert!(fixture.store(&stored, Vec::new()));
    state.full.store(true, SeqCst);
    assert!(!fixture.store(&stored, vec![override_of("refused")]));
    fs::write(directory.path().join(DATABASE), b"not a database at all").unwrap();
    state.full.store(false, SeqCst);
    fixture.wait_for_recovery();
    fixture.end();
    let (_, found) = TestDisk::at(directory.path());
    assert_eq!(found.ledger.unwrap().head(), stored.ledger.unwrap().head());
    assert!(names(directory.path()).iter().any(|name| name == "node.redb.damaged-1"));
}

#[test]
fn disk_writer_skips_intermediate_states() {
    let directory = tempfile::tempdir().unwrap();
    let (mut fixture, _) = TestDisk::at(directory.path());
    let newest = state_with_rules(300);
    for _ in 0..10_000 {
        fixture.disk.store(newest.clone(), Vec::new(), None);
    }
    assert!(fixture.store(&newest, Vec::new()));
    assert!(fixture.disk.pending.lock().unwrap().state.is_none());
    fixture.end();
}

const TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn replacing_ledger_history_keeps_old_copy() {
    let home = tempfile::tempdir().unwrap();
    let (mut fixture, _) = TestDisk::at(home.path());
    let (long, short) = (state_with_rules(9), state_with_rules(3));
    assert!(fixture.store(&long, Vec::new()));

    // The new history reuses the positions of the first one, with different content.
    let key = samples::key(1);
    let branch = |head: &Head| Branch::sign(head, Epoch(2), &key);
    let change = Change {
        id: RuleId::parse("rule-0").unwrap(),
        version: Version::new(2).unwrap(),
        body: Body::Retired,
    };
    let other = short.ledger.unwrap();
    let other = other.open_epoch(Epoch(2), branch, |head| head.sign(&key));
    let other = other.commit(&[change], WallTime(5), |head| head.sign(&key)).unwrap();
    let replaced =
        StoredState { ledger: Some(other), set_aside: long.ledger.clone(), ..long.clone() };

    assert!(fixture.store(&replaced, Vec::new()));
    fixture.end();

    let (mut fixture, found) = TestDisk::at(home.path());
    let head = |ledger: &Option<Ledger>| ledger.as_ref().map(|ledger| *ledger.signed());
    assert_eq!(head(&found.ledger), head(&replaced.ledger));
    assert_eq!(head(&found.set_aside), head(&long.ledger));

    let seen = StoredState { set_aside: None, ..replaced };
    assert!(fixture.store(&seen, Vec::new()));
    fixture.end();
    assert!(TestDisk::at(home.path()).1.set_aside.is_none());
}
