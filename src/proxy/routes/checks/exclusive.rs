//! Runs the election of an exclusive role among the targets of one list.
//!
//! The prober reviews the election after each result, so a request only reads the outcome.

use std::net::IpAddr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;
use tradewind_balancer::role::history::CheckResult;
use tradewind_balancer::role::{Election, InUse};
use tradewind_model::hash;
use tradewind_model::lock::Locked;

use super::HostCheck;

// The values of an `ExclusiveRole`'s atomics that identify no member.
const NOBODY: u64 = 0;
const UNDECIDED: u64 = 1;
const PASSING: u64 = 2;

/// The role that only one member of a list may have.
#[derive(Debug)]
pub(crate) struct ExclusiveRole {
    pub(crate) servers: Vec<Server>,
    pub(crate) election: Mutex<Election>,
    /// Whether the rule says that the role is exclusive, so that the node need not guess.
    pub(crate) is_stated: bool,
    /// A random number that stays the same through edits and renames of the rule.
    pub(crate) lineage: u64,
    /// The identity of the member that holds the role.
    holder: AtomicU64,
    /// The identity of the member that is in use.
    used: AtomicU64,
    /// The identity of the holder, if it has the role by a promotion.
    promoted: AtomicU64,
    /// Notified when `holder` or `used` changes.
    pub(crate) changed: Notify,
    /// Notified when the state that survives a restart changes.
    unsaved: Arc<Notify>,
}

/// A target or replica that takes part in an election.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) name: ServerName,
    pub(crate) check: Arc<HostCheck>,
    /// For a host name without addresses, the earlier servers that it may resolve to.
    pub(crate) stands_in_for: Vec<ServerName>,
}

/// What identifies a server across versions of a rule.
#[derive(Clone, Debug)]
pub(crate) struct ServerName {
    /// The name of its member: a URL, a URL with an address, or a region.
    pub(crate) member: String,
    pub(crate) replica_identity: u64,
    pub(crate) host: String,
    pub(crate) ip: Option<IpAddr>,
    pub(crate) port: u16,
}

/// The place of one target or replica in an election.
#[derive(Debug)]
pub(crate) struct RoleSeat {
    pub(crate) role: Arc<ExclusiveRole>,
    /// The identity of its member.
    pub(crate) member: u64,
}

impl Server {
    /// The members for which this server's result counts. A name that does not resolve, as just after
    /// a restart, stands in for its known addresses, so that they keep the role and their marks.
    fn members(&self, election: &Election) -> Vec<String> {
        let own = &self.name.member;
        let mut members = Vec::from_iter(self.stands_in_for.iter().map(|it| it.member.clone()));
        if self.check.endpoint.is_unresolved() {
            let prefix = format!("{own} (");
            members.extend(election.members.keys().filter(|it| it.starts_with(&prefix)).cloned());
        }

        if members.is_empty() { vec![own.clone()] } else { members }
    }
}

impl ServerName {
    /// Those of `names` that have the same target, or else those that mean the same socket.
    pub(crate) fn matching<'n>(
        &self,
        names: impl Iterator<Item = &'n ServerName>,
    ) -> Vec<&'n ServerName> {
        let has_same_socket = |other: &&ServerName| {
            let has_same_ip = self.ip.zip(other.ip).map(|(one, other)| one == other);
            self.port == other.port && has_same_ip.unwrap_or_else(|| self.host == other.host)
        };
        let (same, alike): (Vec<_>, Vec<_>) = names
            .filter(has_same_socket)
            .partition(|it| it.replica_identity == self.replica_identity);
        if same.is_empty() { alike } else { same }
    }
}

impl ExclusiveRole {
    /// Continues `election` among these servers.
    pub(crate) fn start(
        servers: Vec<Server>,
        election: Election,
        lineage: u64,
        unsaved: Arc<Notify>,
    ) -> Arc<ExclusiveRole> {
        let role = Arc::new(ExclusiveRole {
            servers,
            holder: election.holder().map_or(NOBODY, identity).into(),
            used: UNDECIDED.into(),
            promoted: NOBODY.into(),
            is_stated: election.guess.is_none(),
            election: Mutex::new(election),
            lineage,
            changed: Notify::new(),
            unsaved,
        });

        for server in &role.servers {
            server.check.join_role(&role, identity(&server.name.member));
        }
        role.review();
        role
    }

    /// Chooses the holder from the present results, and asks for those that are missing.
    pub(super) fn review(&self) {
        let mut election = self.election.locked();
        let saved = election.restarted();

        let members = Vec::from_iter(self.servers.iter().map(|it| it.members(&election)));
        election.review(self.servers.iter().zip(&members).flat_map(|(server, members)| {
            let seen = server.check.role_result();
            members.iter().map(move |member| (member.as_str(), seen))
        }));
        self.publish(&election);

        let awaited = election.awaited();
        for (server, members) in self.servers.iter().zip(&members) {
            // A first probe is under way anyway.
            if members.iter().any(|member| awaited.contains(&member.as_str()))
                && server.check.role_result().result != CheckResult::Unknown
            {
                server.check.hurry_role();
            }
        }

        if election.restarted() != saved {
            self.unsaved.notify_one();
        }
    }

    /// The identity of the member that holds the role. That member may be down.
    pub(crate) fn holder(&self) -> Option<u64> {
        Some(self.holder.load(Relaxed)).filter(|holder| *holder != NOBODY)
    }

    /// Whether the member with this identity has the role by a promotion.
    pub(super) fn has_promoted(&self, member: u64) -> bool {
        self.promoted.load(Relaxed) == member
    }

    pub(crate) fn in_use(&self) -> InUse {
        match self.used.load(Relaxed) {
            NOBODY => InUse::Nobody,
            UNDECIDED => InUse::Undecided,
            PASSING => InUse::Passing,
            _ => InUse::Holder,
        }
    }

    fn publish(&self, election: &Election) {
        let holder = election.holder().map_or(NOBODY, identity);
        let used = match election.in_use() {
            InUse::Holder => holder,
            InUse::Passing => PASSING,
            InUse::Undecided => UNDECIDED,
            InUse::Nobody => NOBODY,
        };

        self.promoted.store(election.promoted().map_or(NOBODY, identity), Relaxed);
        let has_moved = self.holder.swap(holder, Relaxed) != holder;
        if self.used.swap(used, Relaxed) != used || has_moved {
            self.changed.notify_waiters();
        }
        if let Some(holder) = election.holder().filter(|_| has_moved) {
            let check = &self.servers[0].check.health.probe;
            tracing::info!(holder, %check, "target now holds the exclusive role");
        }
    }
}

impl RoleSeat {
    /// Whether the target may get traffic, provided that it passes its check.
    #[inline]
    pub(crate) fn is_used(&self) -> bool {
        [self.member, PASSING].contains(&self.role.used.load(Relaxed))
    }
}

/// The number that stands for a member's name on the request path.
pub(crate) fn identity(member: &str) -> u64 {
    hash::identity(member.as_bytes())
}
