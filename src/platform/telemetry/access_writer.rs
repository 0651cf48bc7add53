//! The thread that writes the access log: makes lines of batches, and keeps them whole where the
//! disk is full or the file is moved.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::{Receiver, SyncSender};

use super::access_batch::{Batch, InFlight};
use super::access_line::{self, Texts};
use super::clock::Clock;
use super::tap::Tap;
use super::timestamps::Timestamps;

/// A message to the writer thread.
#[derive(Debug)]
pub(super) enum WriterMessage {
    /// Lines to write.
    Batch(Batch, Arc<InFlight>),
    /// Answer when everything before is written.
    Flush(SyncSender<()>),
}

/// What the writer thread works with.
pub(super) struct Writer {
    /// None for an output that cannot be opened again.
    path: Option<PathBuf>,
    output: Box<dyn Write + Send>,
    /// Whole lines that are not written yet.
    lines: Vec<u8>,
    /// The rest of the last line in the output, where there was no room for all of it.
    torn: Vec<u8>,
    dropped: Arc<AtomicU64>,
    reopen: Arc<AtomicBool>,
    tap: Arc<Tap>,
    /// That the output fails is logged already.
    failing: bool,
    /// That the file could not be opened again is logged already.
    reopen_failed: bool,
}

impl Writer {
    pub(super) fn new(
        path: Option<PathBuf>,
        output: Box<dyn Write + Send>,
        dropped: Arc<AtomicU64>,
        reopen: Arc<AtomicBool>,
        tap: Arc<Tap>,
    ) -> Writer {
        let (lines, torn) = (Vec::new(), Vec::new());
        let (failing, reopen_failed) = (false, false);
        Writer { path, output, lines, torn, dropped, reopen, tap, failing, reopen_failed }
    }

    /// Runs until there is no sender.
    pub(super) fn run(mut self, messages: &Receiver<WriterMessage>) {
        for message in messages {
            match message {
                WriterMessage::Batch(batch, from) => {
                    self.write_batch(&batch, from.clock);
                    from.written(batch);
                }
                WriterMessage::Flush(done) => {
                    // The receiver may have stopped waiting.
                    let _ = done.send(());
                }
            }
        }
    }

    fn write_batch(&mut self, batch: &Batch, clock: Clock) {
        let mut lines = std::mem::take(&mut self.lines);
        let (mut times, mut texts) = (Timestamps::new(), batch.texts.as_slice());
        for (record, lengths) in &batch.lines {
            let time = times.text(record.begun, || clock.wall_at(record.begun));
            let (begin, own) = (lines.len(), Texts::take(*lengths, &mut texts));
            access_line::write(&time, record, &own, &mut lines);
            if self.tap.is_watched() {
                self.tap.offer(record.status, &own, &lines[begin..]);
            }
            if !record.is_logged {
                lines.truncate(begin);
            }
            if lines.len() >= AT_ONCE {
                self.write(&lines);
                lines.clear();
            }
        }
        self.write(&lines);
        lines.clear();
        self.lines = lines;
    }

    /// Writes lines, and counts those for which there is no room.
    fn write(&mut self, lines: &[u8]) {
        if lines.is_empty() {
            return;
        }
        self.open_again();
        let torn = std::mem::take(&mut self.torn);
        let (written, mut outcome) = write_all(&mut self.output, &torn);
        self.torn.extend_from_slice(&torn[written..]);
        let mut left = lines;
        if outcome.is_ok() {
            let (written, ended) = write_all(&mut self.output, lines);
            outcome = ended;
            left = &lines[written..];
            if !lines[..written].ends_with(b"\n") && written > 0 {
                // The output ends with a part of a line: the rest of it is written first next time.
                let rest = left.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1);
                self.torn.extend_from_slice(&left[..rest]);
                left = &left[rest..];
            }
        }
        let lost = left.iter().filter(|byte| **byte == b'\n').count();
        self.dropped.fetch_add(lost as u64, Relaxed);
        let failed = std::mem::replace(&mut self.failing, outcome.is_err());
        if let Err(error) = outcome
            && !failed
        {
            tracing::error!(%error, "cannot write the access log: lines are dropped");
        }
    }

    fn open_again(&mut self) {
        if !self.reopen.swap(false, Relaxed) {
            return;
        }
        let Some(path) = &self.path else { return };
        match append(path) {
            Ok(opened) => {
                self.output = Box::new(opened);
                self.reopen_failed = false;
                // The line that lacks this rest is in the other file.
                self.dropped.fetch_add(u64::from(!self.torn.is_empty()), Relaxed);
                self.torn.clear();
            }
            Err(error) => {
                // The next lines try again.
                self.reopen.store(true, Relaxed);
                if !std::mem::replace(&mut self.reopen_failed, true) {
                    let path = path.display();
                    tracing::error!(%error, %path, "cannot reopen the access log: the old file is \
                        still written to");
                }
            }
        }
    }
}

/// Writes all of it, or returns how many bytes were written.
fn write_all(output: &mut dyn Write, text: &[u8]) -> (usize, io::Result<()>) {
    let mut written = 0;
    while written < text.len() {
        match output.write(&text[written..]) {
            Ok(0) => return (written, Err(io::ErrorKind::WriteZero.into())),
            Ok(more) => written += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return (written, Err(error)),
        }
    }
    (written, Ok(()))
}

/// Opens a file to add lines to it.
pub(super) fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).open(path)
}

/// Bytes of lines that are written at once: fewer cost more, more do not fit in the cache.
const AT_ONCE: usize = 256 << 10;
