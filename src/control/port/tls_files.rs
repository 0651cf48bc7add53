//! Reloads the TLS files of a server when they change, and logs what is wrong with them.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use tradewind_platform::ticks;
use tradewind_platform::tls::store::Certificates;

use super::background;

/// Interval between checks of the files.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks for expired certificates.
const WARN_EVERY: Duration = Duration::from_mins(1);

/// Reloads the certificates of the command-line flag `flag` when they change, until `ended` becomes
/// true.
pub fn watch_certificates(
    flag: &'static str,
    certificates: Arc<Certificates>,
    ended: &watch::Receiver<bool>,
) {
    background::spawn(log_warnings(flag, certificates.clone(), ended.clone()));
    let reload = move || certificates.reload_if_changed();
    background::spawn(reload_on_change(flag, reload, ended.clone()));
}

/// Logs which certificates are unusable, have expired or are not used, each once.
async fn log_warnings(
    flag: &str,
    certificates: Arc<Certificates>,
    mut ended: watch::Receiver<bool>,
) {
    let mut logged = BTreeSet::new();
    loop {
        let warnings = BTreeSet::from_iter(certificates.warnings(SystemTime::now()));
        for warning in warnings.difference(&logged) {
            tracing::warn!("{flag}: {warning}");
        }
        logged = warnings;

        tokio::select! {
            () = tokio::time::sleep(WARN_EVERY) => {}
            _ = ended.wait_for(|ended| *ended) => return,
        }
    }
}

/// Calls `reload` regularly, and logs its results under the name `what`.
pub async fn reload_on_change<E: Display + Send + 'static>(
    what: &'static str,
    reload: impl Fn() -> Result<bool, E> + Clone + Send + 'static,
    mut ended: watch::Receiver<bool>,
) {
    let mut last = None;
    loop {
        tokio::select! {
            () = ticks::sleep(POLL_INTERVAL) => {}
            _ = ended.wait_for(|ended| *ended) => return,
        }

        let Ok(read) = tokio::task::spawn_blocking(reload.clone()).await else { return };
        let failed = read.as_ref().err().map(ToString::to_string);
        match (&failed, read) {
            (None, Ok(true)) => tracing::info!("{what}: reloaded the changed files"),
            // Log the same error only once.
            (Some(why), _) if failed != last => {
                tracing::error!(%why, "{what}: failed to load files; keeping the last valid version, if any");
            }
            _ => {}
        }
        last = failed;
    }
}
