//! Claims about what survives.

use std::path::Path;

use bytes::Bytes;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::record::Body;
use tradewind_model::moment::WallTime;
use tradewind_replication::commits::sequencer::{Intent, Write, WriteResponse};

use super::*;

fn write(rule: &str, text: &str, write_id: &str) -> Write {
    let body = Body::Live(Bytes::copy_from_slice(text.as_bytes()));
    let id = RuleId::parse(rule).unwrap();
    Write {
        write_id: WriteId::parse(write_id),
        intents: vec![Intent { id, body, expected: None, version: None }],
        ..Write::default()
    }
}

/// Decides and stores one write, as acknowledged.
fn commit(opened: &mut OpenedStore, write: &Write) -> WriteResponse {
    let before = opened.held.commits.ledger().clone();
    let decision = opened.held.commits.decide(write, WallTime(7)).unwrap();
    opened.held.commits.seal(&opened.keys.key);
    let answers: Vec<_> = decision.remembered.into_iter().collect();
    let group = CommitGroup {
        filed: &decision.filed,
        answers: &answers,
        forgotten: decision.forgotten,
        tick: Some(99),
        ..CommitGroup::between(&before, &opened.held.commits)
    };
    opened.store.write(&group).unwrap();
    decision.answer
}

fn copy(from: &Path, to: &Path) {
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

#[test]
fn acknowledged_writes_survive_unclean_shutdown() {
    let home = tempfile::tempdir().unwrap();
    let mut opened = Store::open(home.path(), home.path()).unwrap();
    assert!(opened.is_new);

    for number in 0..30 {
        let text = format!("text {number}");
        let answer = commit(&mut opened, &write("a", &text, &format!("w{number}")));
        if number % 7 != 0 {
            continue;
        }
        // As after kill -9: the database was never closed.
        let other = tempfile::tempdir().unwrap();
        copy(home.path(), other.path());
        let mut copied = Store::open(other.path(), other.path()).unwrap();
        assert!(!copied.is_new && copied.held.commits.fence().is_none());
        assert_eq!(copied.held.tick, 99);
        assert_eq!(copied.held.commits.ledger().signed(), opened.held.commits.ledger().signed());
        let named = |text: &str| write("a", text, &format!("w{number}"));
        let again = copied.held.commits.decide(&named(&text), WallTime(8));
        assert_eq!(again.unwrap().answer, answer);
        assert!(copied.held.commits.decide(&named("other"), WallTime(8)).is_err());
    }

    let id = RuleId::parse("a").unwrap();
    let history = opened.store.history(&id).unwrap();
    assert_eq!(history.len(), limits::HISTORY);
    assert_eq!(history[0].filed.record.version.get(), 30);
}

#[test]
#[ignore = "slow"]
fn bit_flip_in_store_is_detected_or_harmless() {
    let home = tempfile::tempdir().unwrap();
    let mut opened = Store::open(home.path(), home.path()).unwrap();
    let mut heads = vec![*opened.held.commits.ledger().signed()];
    for number in 0..10 {
        commit(&mut opened, &write(&format!("r{number}"), "body", &format!("w{number}")));
        heads.push(*opened.held.commits.ledger().signed());
    }
    drop(opened);

    let path = home.path().join("store.redb");
    let whole = fs::read(&path).unwrap();
    let seed = 7;
    println!("seed {seed}");
    let mut rng = <rand_chacha::ChaCha8Rng as rand::SeedableRng>::seed_from_u64(seed);

    for _ in 0..300 {
        let at = rand::RngExt::random_range(&mut rng, 0..whole.len());
        let mut damaged = whole.clone();
        damaged[at] ^= 1 << (at % 8);
        fs::write(&path, &damaged).unwrap();
        if let Ok(opened) = Store::open(home.path(), home.path()) {
            // An earlier commit may come back where the newest one's root is gone; its followers
            // fence the orchestrator then. Anything else would be a forgery.
            assert!(heads.contains(opened.held.commits.ledger().signed()), "byte {at}");
        }
    }
}

#[test]
fn lost_store_stays_fenced_across_restarts() {
    let home = tempfile::tempdir().unwrap();
    let mut opened = Store::open(home.path(), home.path()).unwrap();
    commit(&mut opened, &write("a", "1", "w"));
    drop(opened);
    fs::remove_file(home.path().join("store.redb")).unwrap();
    for _ in 0..2 {
        let opened = Store::open(home.path(), home.path()).unwrap();
        assert_eq!(opened.held.commits.fence(), Some(&Fence::LostStore));
    }
}

#[test]
fn interrupted_store_initialisation_resumes() {
    let home = tempfile::tempdir().unwrap();
    let key = KeyFile::within(home.path()).begun().unwrap();
    let opened = Store::open(home.path(), home.path()).unwrap();
    assert_eq!(opened.keys.key.public(), key.key.public());
    assert!(opened.held.commits.fence().is_none());
    drop(opened);
    // Cut between the store and the key's final name.
    let (settled, begun) = (home.path().join("cluster.key"), home.path().join("cluster.key.new"));
    fs::rename(&settled, &begun).unwrap();
    let opened = Store::open(home.path(), home.path()).unwrap();
    assert!(opened.held.commits.fence().is_none() && settled.exists());
}

#[test]
fn key_file_is_private_and_required() {
    use std::os::unix::fs::PermissionsExt;
    let home = tempfile::tempdir().unwrap();
    drop(Store::open(home.path(), home.path()).unwrap());
    let key = home.path().join("cluster.key");
    assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
    fs::remove_file(&key).unwrap();
    assert!(matches!(Store::open(home.path(), home.path()), Err(StoreError::KeyLost(_))));
}

#[test]
fn open_store_cannot_be_opened_again() {
    let home = tempfile::tempdir().unwrap();
    let _opened = Store::open(home.path(), home.path()).unwrap();
    assert!(matches!(Store::open(home.path(), home.path()), Err(StoreError::Locked(_))));
}

#[test]
fn corrupt_rule_body_is_never_loaded() {
    let home = tempfile::tempdir().unwrap();
    let mut opened = Store::open(home.path(), home.path()).unwrap();
    for number in 0..20 {
        let (rule, text) = (format!("r{number}"), "body ".repeat(300));
        commit(&mut opened, &write(&rule, &text, &format!("w{number}")));
    }

    let truth = *opened.held.commits.ledger().signed();
    drop(opened);

    let path = home.path().join("store.redb");
    let whole = fs::read(&path).unwrap();
    let mut refused = 0;
    let offsets = whole.windows(5).enumerate().filter(|(_, bytes)| bytes == b"body ");
    for at in offsets.map(|(at, _)| at).step_by(97) {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        fs::write(&path, &damaged).unwrap();
        match Store::open(home.path(), home.path()) {
            Err(StoreError::Damaged(_)) => refused += 1,
            Err(error) => panic!("{error}"),
            // A page that is not in use any more.
            Ok(opened) => assert_eq!(*opened.held.commits.ledger().signed(), truth),
        }
    }
    assert!(refused > 0);
}

#[test]
fn detects_deleted_store_and_rewrites_key_file() {
    let home = tempfile::tempdir().unwrap();
    let opened = Store::open(home.path(), home.path()).unwrap();
    opened.store.check_file_identity(&opened.keys).unwrap();
    fs::remove_dir_all(home.path()).unwrap();
    let refused = opened.store.check_file_identity(&opened.keys).unwrap_err().to_string();
    assert!(refused.contains("was deleted or replaced"), "{refused}");
    drop(opened.store);
    let again = Store::open(home.path(), home.path()).unwrap();
    assert_eq!(again.keys.key.public(), opened.keys.key.public());
    assert_eq!(again.held.commits.fence(), Some(&Fence::LostStore));
}

#[test]
fn store_from_newer_release_is_rejected_unmodified() {
    let home = tempfile::tempdir().unwrap();
    Store::open(home.path(), home.path()).unwrap().store.close();
    let path = home.path().join(STORE_FILE);
    let set = |format: Option<&[u8]>| {
        let database = Database::create(&path).unwrap();
        let transaction = database.begin_write().unwrap();
        let mut meta = transaction.open_table(META).unwrap();
        match format {
            Some(format) => drop(meta.insert(FORMAT_NAME, format).unwrap()),
            None => drop(meta.remove(FORMAT_NAME).unwrap()),
        }
        drop(meta);
        transaction.commit().unwrap();
    };

    set(Some(&[FORMAT + 1]));
    let newer = fs::read(&path).unwrap();
    let refused = Store::open(home.path(), home.path()).err().expect("it is refused").to_string();
    let why = "written by a newer release, format 3; this release supports formats up to 2; run \
               that release or restore a backup";
    assert!(refused.contains(why), "{refused}");
    assert_eq!(fs::read(&path).unwrap(), newer, "nothing is written");

    set(None);
    Store::open(home.path(), home.path()).expect("a store may lack a format").store.close();
}

#[test]
fn store_and_backups_are_readable_only_by_owner() {
    use std::os::unix::fs::PermissionsExt;

    let home = tempfile::tempdir().unwrap();
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    let path = home.path().join(STORE_FILE);
    Store::open(home.path(), home.path()).unwrap().store.close();
    assert_eq!(mode(&path), 0o600);
    // An existing store may be readable by others.
    fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
    Store::open(home.path(), home.path()).unwrap().store.close();
    assert_eq!(mode(&path), 0o600);
    let copy = home.path().join("backup");
    crate::offline_admin::back_up(home.path(), &copy).unwrap();
    assert_eq!(mode(&copy), 0o600);
}
