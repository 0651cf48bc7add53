//! Runs the operator's program that changes DNS, for the DNS-01 challenge.
//!
//! `PROGRAM present NAME VALUE` adds a TXT record, and returns once the name servers answer with it;
//! `PROGRAM cleanup NAME VALUE` removes it.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_platform::storage::text_file;

use super::failed::AcmeFailure;

/// The temporary TXT record of a DNS-01 challenge.
pub(super) struct TxtRecord {
    hook: PathBuf,
    name: String,
    value: String,
}

impl TxtRecord {
    /// Publishes the TXT record `_acme-challenge.HOST`.
    pub(super) async fn add(
        hook: &Path,
        host: &str,
        value: String,
    ) -> Result<TxtRecord, AcmeFailure> {
        let name = format!("_acme-challenge.{}", host.trim_start_matches("*."));
        let record = TxtRecord { hook: hook.to_owned(), name, value };
        match record.run("present").await {
            Ok(()) => Ok(record),
            Err(why) => {
                record.remove().await;
                Err(AcmeFailure::early(why))
            }
        }
    }

    /// Removes the record. A failure is only logged, because a leftover record does not affect
    /// certificates.
    pub(super) async fn remove(self) {
        if let Err(why) = self.run("cleanup").await {
            tracing::warn!(name = %self.name, %why, "failed to remove the DNS challenge record");
        }
    }

    async fn run(&self, action: &str) -> Result<(), String> {
        let mut command = Command::new(&self.hook);
        command.args([action, &self.name, &self.value]).stdin(Stdio::null()).kill_on_drop(true);
        command.stdout(Stdio::null()).stderr(Stdio::piped());
        let run = async {
            let mut child = command.spawn()?;
            let stderr = child.stderr.take().expect("stderr is piped");
            tokio::try_join!(text_file::read_output(stderr, SMALL_FILE_BYTES), child.wait())
        };

        let hook = self.hook.display();
        let (stderr, status) = match tokio::time::timeout(HOOK_TIMEOUT, run).await {
            Err(_) => return Err(format!("{hook} {action} took more than {HOOK_TIMEOUT:?}")),
            Ok(Err(error)) => return Err(format!("failed to run {hook}: {error}")),
            Ok(Ok(outcome)) => outcome,
        };
        if status.success() {
            return Ok(());
        }

        let said = String::from_utf8_lossy(&stderr);
        let last = said.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no message");
        Err(format!("{hook} {action} failed ({status}): {last}"))
    }
}

/// The time limit of the hook. Some name servers take a minute to publish a record.
const HOOK_TIMEOUT: Duration = Duration::from_mins(5);
