//! Background tasks that watch the shared log for new entries, and poll its state each second. They
//! also register this orchestrator in etcd, so that nodes and other orchestrators find it.
//!
//! The tasks send everything that they read to the driver. The driver decides what is new, so
//! nothing is lost if a watch lags or breaks.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval, sleep};
use tradewind_control::port::background;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_control::port::own_address::OwnAddress;

use super::log_writer::POLL_INTERVAL;
use crate::command::DriverCommand;
use crate::etcd::log::{LogError, LogEvent, SharedLog};
use crate::fleet::others::OtherOrchestrators;
use crate::identity::ClusterIdentity;
use crate::records::LedgerRecords;
use crate::shared::OrchestratorContext;

/// Runs the tasks of the shared log until the orchestrator stops.
pub(crate) async fn follow(shared: ErasedArc<OrchestratorContext>, log: Arc<SharedLog>) {
    tokio::select! {
        () = watch(&shared.records, &log) => {}
        () = warn_of_old_revisions(&log) => {}
        () = poll(&shared.records, &log) => {}
        () = keep_membership(&shared.cluster, &shared.others, &log) => {}
        () = shared.stopping.cancelled() => {}
    }
}

/// Regularly sends the driver the state of the log, or the error of reading it.
async fn poll(records: &LedgerRecords, log: &SharedLog) {
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let state = log.state().await;
        if records.commands.send(DriverCommand::Log(LogEvent::State(state))).await.is_err() {
            return;
        }
    }
}

/// Keeps this orchestrator registered as a member of the log.
async fn keep_membership(
    cluster: &ClusterIdentity,
    others: &OtherOrchestrators,
    log: &Arc<SharedLog>,
) {
    let url = loop {
        match own_url(cluster, log).await {
            Ok(url) => break url,
            Err(error) => tracing::debug!(%error, "this orchestrator's address is not known yet"),
        }
        sleep(POLL_INTERVAL).await;
    };
    let url = others.own_url.get_or_init(|| url);

    loop {
        match log.join(url).await {
            Ok(lease) => {
                let _leaving = Leaving { log: log.clone(), lease };
                while !matches!(log.stay(lease).await, Ok(false)) {
                    sleep(POLL_INTERVAL).await;
                }
            }
            Err(error) => tracing::debug!(%error, "failed to register this orchestrator in etcd"),
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// A guard that revokes the membership lease when dropped, so that nodes are not sent to an
/// orchestrator that is gone.
struct Leaving {
    log: Arc<SharedLog>,
    lease: i64,
}

impl Drop for Leaving {
    fn drop(&mut self) {
        let log = self.log.clone();
        let lease = self.lease;
        background::spawn(async move { log.leave(lease).await });
    }
}

/// Returns the URL at which other machines reach the gRPC port.
async fn own_url(cluster: &ClusterIdentity, log: &SharedLog) -> std::io::Result<String> {
    let listen = cluster.grpc_addr;
    Ok(match &cluster.advertised {
        Some(advertised) => format!("http://{advertised}"),
        None if !listen.ip().is_unspecified() => format!("http://{listen}"),
        None => {
            let own = OwnAddress::new(None, listen, false);
            let towards_etcd = Some(log.own_address().await?).filter(|ip| !ip.is_loopback());
            let own = towards_etcd.and_then(|ip| own.at(ip)).unwrap_or_else(|| own.somewhere());
            format!("http://{own}")
        }
    })
}

async fn watch(records: &LedgerRecords, log: &SharedLog) {
    while let Err(error) = watch_anew(records, log).await {
        tracing::debug!(%error, "the etcd watch on the shared log was closed");
        sleep(RETRY_INTERVAL).await;
    }
}

/// Watches the log and sends new entries to the driver. Returns `Ok` once the driver is gone.
///
/// The watch starts at the current revision, because older revisions may be compacted. The driver
/// reads earlier entries itself.
async fn watch_anew(records: &LedgerRecords, log: &SharedLog) -> Result<(), LogError> {
    let state = log.state().await?;
    let mut watch = log.watch(state.revision).await?;
    let mut news = LogEvent::State(Ok(state));
    while records.commands.send(DriverCommand::Log(news)).await.is_ok() {
        news = LogEvent::Entries(watch.next().await?);
    }
    Ok(())
}

/// Warns once if etcd does not compact old revisions. They would use up its quota, and etcd would
/// then refuse all writes.
async fn warn_of_old_revisions(log: &SharedLog) {
    // An old revision of etcd. If it can still be read much later, etcd does not compact.
    let mut old = 1;
    let mut ticks = interval(COMPACTION_DELAY);

    loop {
        ticks.tick().await;
        let Ok(state) = log.state().await else { continue };
        let revisions = state.revision - old;
        if revisions < MAX_UNCOMPACTED_REVISIONS {
            continue;
        }

        match log.has_revision(old).await {
            Ok(true) => {
                tracing::warn!(
                    revisions,
                    "etcd is not compacting old revisions and will refuse all writes once it \
                     reaches its quota; start its members with --auto-compaction-mode periodic \
                     --auto-compaction-retention 5m"
                );
                return std::future::pending().await;
            }
            Ok(false) => old = state.revision,
            Err(_) => {}
        }
    }
}

/// The pause before a watch that failed begins again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The number of uncompacted revisions from which a warning is logged.
const MAX_UNCOMPACTED_REVISIONS: i64 = 10_000;
/// The time within which etcd compacts, if it is set up as in docs/operate/high-availability.md.
const COMPACTION_DELAY: Duration = Duration::from_mins(15);
