//! Monitors what this orchestrator needs to accept writes: free disk space and the members of etcd.
//!
//! The checks run every few seconds, and feed `check`, the dashboard and the metrics. They do not
//! decide whether writes are accepted.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::Finding;
use tradewind_monitor::fleet::problem_kind::ProblemKind;
use tradewind_platform::storage::deferred;
use tradewind_telemetry::clock::Clock;

use super::etcd::address::EtcdOptions;

/// The results of the latest checks of the disk and of etcd.
pub(crate) struct Dependencies {
    data: PathBuf,
    /// `HOST:PORT` of each member of etcd; none without a shared store.
    members: Vec<String>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The free and the total bytes of the data directory's file system. `None` before the first
    /// check.
    room: Option<(u64, u64)>,
    /// The members of etcd that accept no connections, and since when.
    silent: BTreeMap<String, Moment>,
}

impl Dependencies {
    pub(crate) fn new(data: &Path, etcd: Option<&EtcdOptions>) -> Dependencies {
        let members = etcd.map(|etcd| etcd.members.clone()).unwrap_or_default();
        Dependencies { data: data.to_owned(), members, state: Mutex::default() }
    }

    /// The free bytes on the data directory's file system.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        self.state().room.map(|(free, _)| free)
    }

    /// Each member of etcd, and whether it accepts connections.
    pub(crate) fn members(&self) -> Vec<(String, bool)> {
        let state = self.state();
        let shown = |member: &String| (member.clone(), !state.silent.contains_key(member));
        self.members.iter().map(shown).collect()
    }

    /// Returns a message if a file could not be written, or if the disk is almost full.
    pub(crate) fn full_disk(&self) -> Option<String> {
        if let Some(why) = deferred::failure(&self.data) {
            return Some(format!("failed to write {why}"));
        }

        let (free, all) = self.state().room?;
        (free < MIN_FREE_BYTES.min(all / 10))
            .then(|| format!("only {} MiB of disk space left", free >> 20))
    }

    /// Returns a finding for each etcd member that does not respond. Loss of quorum is reported as
    /// a separate problem that includes the cause.
    pub(crate) fn silent_members(&self) -> Vec<Finding> {
        let problem = |(member, since): (&String, &Moment)| {
            let text = format!("etcd member {member} is not responding");
            let next = "restart or replace the etcd member before another member fails; see \
                        docs/operate/high-availability.md#replace-a-member-of-etcd";
            Finding::new(Severity::Error, ProblemKind::EtcdMemberGone, text, next)
                .about(member)
                .with_since(*since)
        };
        self.state().silent.iter().map(problem).collect()
    }

    async fn run_checks(&self, now: Moment) {
        let data = self.data.clone();
        let disk = tokio::task::spawn_blocking(move || rustix::fs::statvfs(&data).ok()).await;
        let room = disk.ok().flatten().map(|disk| {
            let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
            (bytes(disk.f_bavail), bytes(disk.f_blocks))
        });

        let mut answers = Vec::new();
        for member in &self.members {
            let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(member.as_str())).await;
            answers.push((member, connected.is_ok_and(|connected| connected.is_ok())));
        }

        let mut state = self.state();
        state.room = room;
        for (member, answers) in answers {
            if answers {
                state.silent.remove(member);
            } else {
                state.silent.entry(member.clone()).or_insert(now);
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }
}

/// Checks the disk and etcd until the orchestrator ends.
pub(crate) async fn watch(
    dependencies: Arc<Dependencies>,
    clock: Clock,
    stopping: CancellationToken,
) {
    loop {
        dependencies.run_checks(clock.now()).await;
        tokio::select! {
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
            () = stopping.cancelled() => return,
        }
    }
}

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a member of etcd may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The free space below which the disk is reported as almost full, because a large commit may not
/// fit. On a small disk, the threshold is a tenth of its size.
const MIN_FREE_BYTES: u64 = 64 << 20;

#[cfg(test)]
mod tests {
    use socket2::{Domain, Socket, Type};

    use super::*;

    #[tokio::test]
    async fn reports_unreachable_etcd_member_until_it_recovers() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let there = listener.local_addr().unwrap();
        // Nothing listens on this port, and no other process can take it.
        let silent = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        silent.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        let gone = silent.local_addr().unwrap().as_socket().unwrap();
        let options = EtcdOptions::parse(&format!("etcd://{there},{gone}/shop")).unwrap();
        let home = tempfile::tempdir().unwrap();
        let dependencies = Dependencies::new(home.path(), Some(&options));

        let now = Moment::START + Duration::from_secs(1);
        dependencies.run_checks(now).await;

        let members = dependencies.members();
        assert_eq!(members, [(there.to_string(), true), (gone.to_string(), false)]);
        let problems = dependencies.silent_members();
        assert_eq!(problems[0].text(), format!("etcd member {gone} is not responding"));
        assert!(dependencies.free_bytes().is_some_and(|free| free > 0));

        silent.listen(1).unwrap();
        dependencies.run_checks(now).await;
        assert!(dependencies.silent_members().is_empty());
        assert!(Dependencies::new(home.path(), None).members().is_empty());
    }
}
