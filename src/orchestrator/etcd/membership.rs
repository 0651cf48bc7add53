//! Which orchestrators take part in the shared log, and the watch for new entries.

use tonic::Streaming;
use tradewind_control::messages::log_proto::LogMember;
use tradewind_proto::etcd::WatchResponse;
use tradewind_proto::etcd::event::EventType;

use super::client::EtcdError;
use super::log::{LOG, LONG_TIMEOUT, LogError, Logged, MEMBERS, SharedLog};
use super::operations::prefix_end;

impl SharedLog {
    /// Watches for entries that are appended after this etcd revision.
    pub(crate) async fn watch(&self, revision: i64) -> Result<LogWatch<'_>, LogError> {
        let key = self.keys.key(LOG);
        let end = prefix_end(self.keys.key(LOG));
        let events = self.client.watch(key, end, revision + 1).await?;
        Ok(LogWatch { log: self, events })
    }

    /// Registers this orchestrator as a member. Returns the lease that keeps the registration
    /// alive.
    pub(crate) async fn join(&self, url: &str) -> Result<i64, LogError> {
        let lease = self.client.grant(LEASE_SECONDS).await?;
        let member = LogMember { url: url.to_owned() };
        let put = self.keys.put_for(&member_key(lease), member.encode(), lease);
        self.run(vec![put], LONG_TIMEOUT).await?;
        Ok(lease)
    }

    /// Extends this orchestrator's membership. Returns `false` if the lease has expired, or if the
    /// member's key was deleted from etcd.
    pub(crate) async fn stay(&self, lease: i64) -> Result<bool, LogError> {
        Ok(self.client.keep(lease).await? && self.read(&member_key(lease)).await?.is_some())
    }

    /// Ends the membership by revoking its lease.
    pub(crate) async fn leave(&self, lease: i64) {
        // A failure is harmless, because the lease expires.
        drop(self.client.revoke(lease).await);
    }

    /// Returns the local IP address of the route to etcd, at which others can reach this machine.
    pub(crate) async fn own_address(&self) -> std::io::Result<std::net::IpAddr> {
        self.client.own_address().await
    }

    /// Whether etcd still has its keys as they were at a revision.
    pub(crate) async fn has_revision(&self, revision: i64) -> Result<bool, LogError> {
        Ok(self.client.has_revision(self.keys.key(MEMBERS), revision).await?)
    }
}

/// A stream of the entries that are appended to the log.
pub(crate) struct LogWatch<'a> {
    log: &'a SharedLog,
    events: Streaming<WatchResponse>,
}

impl LogWatch<'_> {
    /// The next entries; an error ends the watch.
    pub(crate) async fn next(&mut self) -> Result<Vec<Logged>, LogError> {
        let unreachable = |why: &str| LogError::Etcd(EtcdError::Unreachable(why.to_owned()));
        let answer = self.events.message().await.map_err(|status| unreachable(status.message()))?;
        let answer = answer.ok_or_else(|| unreachable("etcd closed the watch"))?;
        if answer.canceled {
            return Err(unreachable(&answer.cancel_reason));
        }

        let mut entries = Vec::new();
        for event in answer.events {
            if event.r#type() == EventType::Put
                && let Some(found) = event.kv
            {
                entries.push(self.log.read_entry(found).await?);
            }
        }
        Ok(entries)
    }
}

fn member_key(lease: i64) -> String {
    format!("{MEMBERS}{lease:016x}")
}

/// The lifetime of a membership lease in seconds. After it, nodes are no longer referred to an
/// orchestrator that is gone.
const LEASE_SECONDS: i64 = 5;
