//! Keeps the elections of exclusive roles across restarts, in a file in the data directory.
//!
//! The file normally has only what survives a restart. For a hot restart it has the whole elections.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, watch};
use tradewind_balancer::role::history::CheckResult;
use tradewind_balancer::role::{Election, Guess, Member};
use tradewind_platform::storage::deferred;
use tradewind_proxy::routes::elections::{Elections, SavedElections};

/// The file that stores who holds each exclusive role.
pub(crate) struct RolesFile {
    path: PathBuf,
    elections: Arc<Elections>,
    /// Whether the file belongs to the next process. The lock is held while the file is written.
    is_replaced: Arc<Mutex<bool>>,
}

/// An [`Election`] in the file.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StoredElection {
    holder: Option<String>,
    is_holder_used: bool,
    is_holder_promoted: bool,
    members: BTreeMap<String, StoredMember>,
    question: u64,
    guess: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StoredMember {
    result: String,
    #[serde(rename = "isFormer")]
    was_holder: bool,
    is_returned: bool,
    is_rival: bool,
}

impl RolesFile {
    /// Restores the saved elections. A file that cannot be read does not keep the node from starting.
    pub(crate) fn open(data: &Path, elections: Arc<Elections>, is_hot_restart: bool) -> RolesFile {
        let path = data.join(FILE);
        match read(&path) {
            Ok(saved) => elections.restore(if is_hot_restart { saved } else { restarted(saved) }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(
                path = %path.display(), %error,
                "failed to read the saved holders of roles; the file will be replaced"
            ),
        }

        RolesFile { path, elections, is_replaced: Arc::default() }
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
    pub(crate) async fn close_for_hot_restart(&self) {
        // A disk that hangs must not hold up a hot restart.
        let _ = tokio::time::timeout(WRITE_TIMEOUT, self.save(true)).await;
    }

    /// Resumes saving after a hot restart has failed.
    pub(crate) fn reopen(&self) {
        let is_replaced = self.is_replaced.clone();
        let elections = self.elections.clone();
        tokio::spawn(async move {
            *is_replaced.lock().await = false;
            elections.unsaved().notify_one();
        });
    }

    async fn save(&self, is_hot_restart: bool) {
        let mut is_replaced = self.is_replaced.clone().lock_owned().await;
        if *is_replaced && !is_hot_restart {
            return;
        }
        *is_replaced = is_hot_restart;

        let path = self.path.clone();
        let elections = self.elections.clone();
        let write = move || {
            let _writing = is_replaced;
            let whole = elections.snapshot();
            write(&path, &if is_hot_restart { whole } else { restarted(whole) });
        };

        // The task fails only while the runtime shuts down.
        let _ = tokio::task::spawn_blocking(write).await;
    }
}

fn restarted(whole: SavedElections) -> SavedElections {
    whole.into_iter().map(|(owner, election)| (owner, election.restarted())).collect()
}

fn read(path: &Path) -> io::Result<SavedElections> {
    let stored: BTreeMap<String, StoredElection> = serde_json::from_slice(&std::fs::read(path)?)?;
    Ok(stored.into_iter().map(|(owner, stored)| (owner, stored.into_election())).collect())
}

fn write(path: &Path, saved: &SavedElections) {
    if saved.is_empty() {
        return deferred::remove(path);
    }
    let stored =
        BTreeMap::from_iter(saved.iter().map(|(owner, it)| (owner, StoredElection::of(it))));
    deferred::write(path, &serde_json::to_vec(&stored).expect("all keys are strings"));
}

impl StoredElection {
    fn of(election: &Election) -> StoredElection {
        let member = |(name, member): (&String, &Member)| {
            let Member { result, was_holder, is_returned, is_rival, .. } = *member;
            let result = result.as_str().to_owned();
            (name.clone(), StoredMember { result, was_holder, is_returned, is_rival })
        };

        StoredElection {
            holder: election.holder.clone(),
            is_holder_used: election.is_holder_used,
            is_holder_promoted: election.is_holder_promoted,
            members: election.members.iter().map(member).collect(),
            question: election.question,
            guess: election.guess.map(|guess| guess.as_str().to_owned()),
        }
    }

    fn into_election(self) -> Election {
        let mut election = Election::default();
        election.holder = self.holder;
        election.is_holder_used = self.is_holder_used;
        election.is_holder_promoted = self.is_holder_promoted;
        election.question = self.question;
        election.guess = self.guess.as_deref().and_then(Guess::parse);

        for (name, stored) in self.members {
            let member = election.members.entry(name).or_default();
            member.result = CheckResult::parse(&stored.result).unwrap_or_default();
            member.was_holder = stored.was_holder;
            member.is_returned = stored.is_returned;
            member.is_rival = stored.is_rival;
        }
        election
    }
}

const FILE: &str = "roles.json";
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tradewind_model::moment::WallTime;
    use tradewind_proxy::routes::table::{RouteChange, RoutesState};
    use tradewind_rules::documents::document::rule_data_from_json;

    use super::*;

    /// Starts with a file, activates the rule `db`, and returns the file that a hot restart leaves.
    async fn handed_over(file: &[u8], is_hot_restart: bool) -> Value {
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join(FILE), file).unwrap();
        let mut routes = RoutesState::new(Arc::default());
        let roles = RolesFile::open(data.path(), routes.elections(), is_hot_restart);

        let check = json!({ "path": "/", "selectsRole": true, "exclusive": true });
        let targets = ["http://127.0.0.1:1", "http://127.0.0.1:2"];
        let rule = json!({ "targets": targets, "health": { "active": check } });
        let rule = rule_data_from_json("db", &rule).unwrap();
        let (id, rule) = (rule.id, Some(Arc::new(rule.rule)));
        routes.apply(vec![RouteChange { id, version: None, rule, created: WallTime(0) }]);

        roles.close_for_hot_restart().await;
        roles.save(false).await;
        serde_json::from_slice(&std::fs::read(data.path().join(FILE)).unwrap()).unwrap()
    }

    #[tokio::test]
    async fn restart_keeps_holder_and_rivals_but_only_hot_restart_keeps_results() {
        let members = json!({
            "http://127.0.0.1:1": { "result": "pass", "isFormer": true, "isRival": true },
            "http://127.0.0.1:2": { "result": "pass" },
        });
        let election =
            json!({ "holder": "http://127.0.0.1:2", "isHolderUsed": true, "members": members });
        let file = json!({ "db": election, "deleted": election }).to_string();

        for is_hot_restart in [false, true] {
            let saved = handed_over(file.as_bytes(), is_hot_restart).await;

            assert_eq!(saved["db"]["holder"], "http://127.0.0.1:2");
            assert_eq!(saved["db"]["members"]["http://127.0.0.1:1"]["isRival"], true);
            assert_eq!(saved["db"]["isHolderUsed"], is_hot_restart);
            assert_eq!(saved["deleted"], Value::Null);
        }
    }

    #[tokio::test]
    async fn corrupt_file_is_replaced() {
        let saved = handed_over(b"{\"db\": {\"hol", true).await;

        assert_eq!(saved["db"]["members"]["http://127.0.0.1:1"]["result"], "unknown");
    }
}
