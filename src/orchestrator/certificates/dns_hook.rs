//! Runs the operator's program that changes DNS, for the DNS-01 challenge.
//!
//! `PROGRAM present NAME VALUE` adds a TXT record, and returns once the name servers answer with it;
//! `PROGRAM cleanup NAME VALUE` removes it.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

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

        let hook = self.hook.display();
        let output = match tokio::time::timeout(HOOK_TIMEOUT, command.output()).await {
            Err(_) => return Err(format!("{hook} {action} took more than {HOOK_TIMEOUT:?}")),
            Ok(Err(error)) => return Err(format!("failed to run {hook}: {error}")),
            Ok(Ok(output)) => output,
        };
        if output.status.success() {
            return Ok(());
        }

        let said = String::from_utf8_lossy(&output.stderr);
        let last = said.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no message");
        Err(format!("{hook} {action} failed ({}): {last}", output.status))
    }
}

/// The time limit of the hook. Some name servers take a minute to publish a record.
const HOOK_TIMEOUT: Duration = Duration::from_mins(5);
