//! Keeps the elections of exclusive roles across restarts, in a file in the data directory.
//!
//! The file normally has only what survives a restart. For a hot restart it has the whole elections.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tradewind_platform::storage::deferred;
use tradewind_proxy::routes::roles::elections::{Elections, SavedElections};

/// The file that stores who holds each exclusive role.
pub(crate) struct RolesFile {
    path: PathBuf,
    elections: Arc<Elections>,
    /// Whether the file belongs to the next process. The lock is held while the file is written.
    is_handed_over: Arc<Mutex<bool>>,
}

impl RolesFile {
    /// Restores the saved elections. A file that cannot be read does not keep the node from starting.
    pub(crate) fn open(data: &Path, elections: Arc<Elections>, is_hot_restart: bool) -> RolesFile {
        let path = data.join(FILE);
        match std::fs::read(&path).and_then(|json| Ok(serde_json::from_slice(&json)?)) {
            Ok(saved) => elections.restore(if is_hot_restart { saved } else { restarted(saved) }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(
                path = %path.display(), %error,
                "failed to read the saved holders of roles; the file will be replaced"
            ),
        }

        RolesFile { path, elections, is_handed_over: Arc::default() }
    }

    /// Saves each change until the node ends.
    pub(crate) async fn save_changes(self: Arc<Self>, mut ended: watch::Receiver<bool>) {
        loop {
            tokio::select! {
                biased;
                () = self.elections.unsaved().notified() => {}
                _ = ended.wait_for(|ended| *ended) => return,
            }
            self.save(false).await;
        }
    }

    /// Saves the whole elections for the next process, and stops writing the file.
    pub(crate) async fn hand_over(&self) {
        // A disk that hangs must not hold up a hot restart.
        let _ = tokio::time::timeout(WRITE_TIMEOUT, self.save(true)).await;
    }

    /// Resumes saving after a hot restart has failed.
    pub(crate) fn take_back(&self) {
        let is_handed_over = self.is_handed_over.clone();
        let elections = self.elections.clone();
        tokio::spawn(async move {
            *is_handed_over.lock().await = false;
            elections.unsaved().notify_one();
        });
    }

    async fn save(&self, hands_over: bool) {
        let mut is_handed_over = self.is_handed_over.clone().lock_owned().await;
        if *is_handed_over && !hands_over {
            return;
        }
        *is_handed_over = hands_over;

        let path = self.path.clone();
        let elections = self.elections.clone();
        let write = move || {
            let _writing = is_handed_over;
            let whole = elections.snapshot();
            write(&path, &if hands_over { whole } else { restarted(whole) });
        };

        // The task fails only while the runtime shuts down.
        let _ = tokio::task::spawn_blocking(write).await;
    }
}

fn restarted(whole: SavedElections) -> SavedElections {
    whole.into_iter().map(|(owner, election)| (owner, election.restarted())).collect()
}

fn write(path: &Path, saved: &SavedElections) {
    if saved.is_empty() {
        return deferred::remove(path);
    }
    deferred::write(path, &serde_json::to_vec(saved).expect("all keys are strings"));
}

const FILE: &str = "roles.json";
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
