//! The thread that formats and writes the access log. It keeps lines whole when the disk is full or
//! the file is rotated.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::{Receiver, SyncSender};

use crate::access_log::batch::{InFlight, LogBatch};
use crate::access_log::line::LogTextFields;
use crate::access_log::tap::Tap;
use crate::access_log::timestamps::Timestamps;
use crate::clock::Clock;

/// A message to the writer thread.
#[derive(Debug)]
pub(crate) enum WriterMessage {
    Batch(LogBatch, Arc<InFlight>),
    /// Requests a reply once all earlier batches are written.
    Flush(SyncSender<()>),
}

/// The state of the writer thread.
pub(crate) struct AccessLogWriter {
    /// The path of the log file, or `None` for an output that cannot be reopened.
    path: Option<PathBuf>,
    output: Box<dyn Write + Send>,
    /// Whole lines that are not written yet.
    lines: Vec<u8>,
    /// The unwritten rest of a line that the output accepted only in part.
    torn: Vec<u8>,
    dropped: Arc<AtomicU64>,
    reopen: Arc<AtomicBool>,
    tap: Arc<Tap>,
    /// Whether the last write failed, so that a lasting failure is logged only once.
    failing: bool,
    /// Whether the last attempt to reopen the file failed, so that a lasting failure is logged only
    /// once.
    reopen_failed: bool,
}

impl AccessLogWriter {
    pub(crate) fn new(
        path: Option<PathBuf>,
        output: Box<dyn Write + Send>,
        dropped: Arc<AtomicU64>,
        reopen: Arc<AtomicBool>,
        tap: Arc<Tap>,
    ) -> AccessLogWriter {
        AccessLogWriter {
            path,
            output,
            lines: Vec::new(),
            torn: Vec::new(),
            dropped,
            reopen,
            tap,
            failing: false,
            reopen_failed: false,
        }
    }

    /// Handles messages until all senders have been dropped.
    pub(crate) fn run(mut self, messages: &Receiver<WriterMessage>) {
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

    fn write_batch(&mut self, batch: &LogBatch, clock: Clock) {
        let mut lines = std::mem::take(&mut self.lines);
        let mut times = Timestamps::new();
        let mut texts = batch.texts.as_slice();

        for (record, lengths) in &batch.lines {
            let time = times.text(record.begun, || clock.wall_at(record.begun));
            let begin = lines.len();
            let own = LogTextFields::take(*lengths, &mut texts);
            super::line::write(&time, record, &own, &mut lines);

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

    /// Writes lines to the output, and counts the lines that cannot be written as dropped.
    fn write(&mut self, lines: &[u8]) {
        if lines.is_empty() {
            return;
        }
        self.open_again();

        // A partly written line must be completed before any new line.
        let torn = std::mem::take(&mut self.torn);
        let (written, mut outcome) = write_all(&mut self.output, &torn);
        self.torn.extend_from_slice(&torn[written..]);

        // Write the new lines.
        let mut left = lines;
        if outcome.is_ok() {
            let (written, ended) = write_all(&mut self.output, lines);
            outcome = ended;
            left = &lines[written..];
            if !lines[..written].ends_with(b"\n") && written > 0 {
                // The output now ends in a partial line, whose rest is kept for the next write.
                let rest = left.iter().position(|byte| *byte == b'\n').map_or(0, |at| at + 1);
                self.torn.extend_from_slice(&left[..rest]);
                left = &left[rest..];
            }
        }

        // Count the unwritten lines as dropped, and log the first failure.
        let lost = left.iter().filter(|byte| **byte == b'\n').count();
        self.dropped.fetch_add(lost as u64, Relaxed);

        let failed = std::mem::replace(&mut self.failing, outcome.is_err());
        if let Err(error) = outcome
            && !failed
        {
            tracing::error!(%error, "failed to write the access log; dropping lines");
        }
    }

    fn open_again(&mut self) {
        let is_requested = self.reopen.swap(false, Relaxed);
        if !is_requested {
            return;
        }
        let Some(path) = &self.path else { return };

        match append(path) {
            Ok(opened) => {
                self.output = Box::new(opened);
                self.reopen_failed = false;
                // A partly written line is lost, because its beginning is in the old file.
                self.dropped.fetch_add(u64::from(!self.torn.is_empty()), Relaxed);
                self.torn.clear();
            }
            Err(error) => {
                // The next write tries again.
                self.reopen.store(true, Relaxed);
                if !self.reopen_failed {
                    self.reopen_failed = true;
                    let path = path.display();
                    tracing::error!(
                        %error, %path,
                        "failed to reopen the access log; still writing to the old file"
                    );
                }
            }
        }
    }
}

/// Writes `text` until it ends or an error occurs. Returns the number of bytes written in either
/// case.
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

pub(crate) fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).open(path)
}

/// The number of bytes per write. Smaller writes cost more, and larger ones do not fit in the CPU
/// cache.
const AT_ONCE: usize = 256 << 10;
