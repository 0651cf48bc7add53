//! Lines arrive whole, in order and in time, or are counted as dropped.

use std::time::Instant;

use http::Version;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;

use super::*;
use crate::access_log::batch::BATCH;

fn line(log_sender: &LogSender, path: &str) {
    let record = RequestRecord::new(Moment::START, Version::HTTP_11);
    let texts = LogTextFields { path: Some(path.as_bytes()), ..LogTextFields::default() };
    log_sender.send(&record, log_sender.copy(&texts));
}

/// The paths in a log.
fn read(text: &[u8]) -> Vec<String> {
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    let path = |line| serde_json::from_slice::<serde_json::Value>(line).unwrap()["path"].take();
    lines.map(|line| path(line).as_str().unwrap().to_string()).collect()
}

fn read_file(path: &Path) -> Vec<String> {
    read(&std::fs::read(path).unwrap())
}

fn pass_on(log_sender: &LogSender) {
    log_sender.pass_on(&mut log_sender.batch.borrow_mut());
}

fn open_log(path: &Path) -> (AccessLog, LogSender) {
    let log = AccessLog::open(path).unwrap();
    let log_sender = log.log_sender(Clock::new());
    (log, log_sender)
}

fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < Duration::from_secs(10), "{what}");
        std::thread::yield_now();
    }
}

#[test]
fn access_log_reopens_file_after_rotation() {
    let directory = tempfile::tempdir().unwrap();
    let (path, moved) = (directory.path().join("now"), directory.path().join("before"));
    let (log, log_sender) = open_log(&path);
    line(&log_sender, "1");
    pass_on(&log_sender);
    log.flush();
    std::fs::rename(&path, &moved).unwrap();
    log.reopen();
    line(&log_sender, "2");
    pass_on(&log_sender);
    log.flush();
    assert_eq!((read_file(&moved), read_file(&path)), (vec!["1".into()], vec!["2".into()]));
}

#[test]
fn access_log_retries_failed_reopen() {
    let directory = tempfile::tempdir().unwrap();
    let (inside, moved) = (directory.path().join("logs"), directory.path().join("before"));
    std::fs::create_dir(&inside).unwrap();
    let (log, log_sender) = open_log(&inside.join("now"));
    std::fs::rename(&inside, &moved).unwrap();
    log.reopen();
    let log_and_flush = |text: &str| {
        line(&log_sender, text);
        pass_on(&log_sender);
        log.flush();
    };
    log_and_flush("1");
    assert_eq!(read_file(&moved.join("now")), ["1"], "none is lost");
    std::fs::create_dir(&inside).unwrap();
    log_and_flush("2");
    assert_eq!(read_file(&inside.join("now")), ["2"]);
}

#[tokio::test(flavor = "local")]
#[ignore = "slow"]
async fn access_log_flushes_lines_from_idle_threads() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let (log, log_sender) = open_log(&path);
    let (log_sender, other) = (Rc::new(log_sender), Rc::new(log.log_sender(Clock::new())));
    let flush_tasks = [log_sender.clone(), other.clone()]
        .map(|log_sender| tokio::task::spawn_local(log_sender.keep()));
    let shown = async |text: &str| {
        let begun = Instant::now();
        loop {
            let mut lines = read_file(&path);
            lines.sort_unstable();
            if lines.join(" ") == text {
                return;
            }
            assert!(begun.elapsed() < Duration::from_secs(10), "{lines:?}");
            tokio::task::yield_now().await;
        }
    };

    line(&log_sender, "1");
    shown("1").await;

    line(&other, "2");
    line(&log_sender, "3");
    shown("1 2 3").await;

    line(&other, "4");
    flush_tasks.iter().for_each(|task| task.abort());
    drop((other, log_sender, log));
    shown("1 2 3 4").await;
}

#[tokio::test(start_paused = true)]
async fn access_log_retries_flush_when_writer_is_busy() {
    let directory = tempfile::tempdir().unwrap();
    let (_log, log_sender) = open_log(&directory.path().join("log"));
    let log_sender = Rc::new(log_sender);
    let noted = || log_sender.batch.borrow().lines.len();
    let busy = async {
        log_sender.in_flight.waiting.store(1, Relaxed);
        line(&log_sender, "1");
        tokio::time::sleep(Duration::from_millis(450)).await;
        assert_eq!(noted(), 1, "it was due, and the writer had no time");
        log_sender.in_flight.waiting.store(0, Relaxed);
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    tokio::select! {
        () = log_sender.clone().keep() => {}
        () = busy => {}
    }
    assert_eq!(noted(), 0);
}

#[test]
#[ignore = "slow"]
fn access_log_preserves_line_order_across_batches() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    let (log, log_sender) = open_log(&path);
    // Batches that are full of lines, and some that are full of texts.
    let name = |number: usize| match number / BATCH {
        3..6 => format!("{number}{}", "x".repeat(1_000)),
        _ => number.to_string(),
    };
    let many = 9 * BATCH + 1;
    for number in 0..many {
        line(&log_sender, &name(number));
        if number % (BATCH / 8) == 0 {
            log.flush();
        }
    }
    pass_on(&log_sender);
    log.flush();
    assert!(read_file(&path).into_iter().eq((0..many).map(name)));
    assert_eq!(log.dropped(), 0);
}

/// Accepts a set number of bytes, then reports a full disk.
#[derive(Clone, Default)]
struct LimitedWriter(Arc<Mutex<(usize, Vec<u8>)>>);

impl Write for LimitedWriter {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let (room, written) = &mut *self.0.lock().unwrap();
        let fits = text.len().min(*room);
        *room -= fits;
        written.extend_from_slice(&text[..fits]);
        if fits > 0 { Ok(fits) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn access_log_completes_partial_line_after_disk_full() {
    let output = LimitedWriter::default();
    let log = AccessLog::to(None, Box::new(output.clone())).unwrap();
    let log_sender = log.log_sender(Clock::new());
    let room = |room: usize| output.0.lock().unwrap().0 = room;
    let log_and_flush = |lines: &[&str]| {
        lines.iter().for_each(|text| line(&log_sender, text));
        pass_on(&log_sender);
        log.flush();
    };
    let written = || output.0.lock().unwrap().1.clone();

    room(usize::MAX);
    log_and_flush(&["1"]);
    let length = written().len();

    room(length + 9);
    log_and_flush(&["2", "3", "4"]);
    assert_eq!((written().len(), log.dropped()), (2 * length + 9, 1));
    log_and_flush(&["5"]);
    assert_eq!(log.dropped(), 2);

    room(2);
    log_and_flush(&["6"]);
    assert_eq!(log.dropped(), 3);

    room(usize::MAX);
    log_and_flush(&["7"]);
    assert_eq!((read(&written()).join(" "), log.dropped()), ("1 2 3 7".to_string(), 3));
}

/// Blocks until the mutex is released, then fails.
struct BlockedWriter(Arc<Mutex<()>>);

impl Write for BlockedWriter {
    fn write(&mut self, _: &[u8]) -> io::Result<usize> {
        let _open = self.0.locked();
        Err(io::ErrorKind::StorageFull.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn stalled_access_log_drops_lines_instead_of_blocking() {
    let gate = Arc::new(Mutex::new(()));
    let closed = gate.lock().unwrap();
    let log = AccessLog::to(None, Box::new(BlockedWriter(gate.clone()))).unwrap();
    let log_sender = log.log_sender(Clock::new());
    // All batches wait, and one more is full.
    let most = ((BATCHES + 1) * BATCH) as u64;
    let many = most + 1_000;
    for _ in 0..many {
        line(&log_sender, "/");
    }
    assert_eq!(log.dropped(), 1_000);
    drop(closed);
    drop(log_sender);
    // The rest finds no room on the disk.
    eventually("all are counted", || log.dropped() == many);
}
