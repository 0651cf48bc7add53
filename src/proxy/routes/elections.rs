//! Keeps the election of each rule through edits, renames and restarts.
//!
//! Each target list has its own `ExclusiveRole`, which begins with a copy of the rule's election.
//! A version that fails to activate therefore does not disturb the active one.

mod renames;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;
use tradewind_balancer::role::Election;
use tradewind_balancer::role::history::CheckResult;
use tradewind_model::ids::RuleId;
use tradewind_model::lock::Locked;

use crate::routes::checks::exclusive::{ExclusiveRole, RoleSeat, Server, ServerName, identity};

/// Elections by the names of their owners.
pub type SavedElections = BTreeMap<String, Election>;

/// The elections of a node.
#[derive(Default)]
pub struct Elections {
    current: Mutex<BTreeMap<String, Arc<ExclusiveRole>>>,
    /// The elections of the previous process whose rules are not active yet.
    restored: Mutex<SavedElections>,
    unsaved: Arc<Notify>,
}

/// The versions of a rule that share an election.
#[derive(Clone, Copy)]
pub(crate) enum Owner<'r> {
    /// The version that the node's own clients use.
    Active(&'r RuleId),
    /// The versions that a relay serves only to other nodes, which may lack targets.
    Relayed(&'r RuleId),
}

/// Follows the member of an open connection through the later versions of its rule.
pub(crate) struct SeatWatch {
    owner: String,
    lineage: u64,
    server: ServerName,
    is_relayed: bool,
}

impl Owner<'_> {
    fn name(self) -> String {
        match self {
            Owner::Active(id) => id.to_string(),
            Owner::Relayed(id) => format!("{id} (relayed)"),
        }
    }
}

impl Elections {
    /// Sets the elections with which rules begin. Call this before the first rule is applied.
    pub fn restore(&self, saved: SavedElections) {
        *self.restored.locked() = saved;
    }

    /// The present state of all elections.
    pub fn snapshot(&self) -> SavedElections {
        let current = self.current.locked();
        current
            .iter()
            .map(|(owner, role)| (owner.clone(), role.election.locked().clone()))
            .collect()
    }

    /// Notified when the state that survives a restart may have changed.
    pub fn unsaved(&self) -> &Notify {
        &self.unsaved
    }

    /// Continues an owner's election among the servers of a new list, of which there is at least one.
    /// `question` is a digest of their checks.
    pub(super) fn start_role(
        &self,
        owner: Owner<'_>,
        question: u64,
        mut servers: Vec<Server>,
    ) -> Arc<ExclusiveRole> {
        let (mut election, lineage) = self.predecessor(&owner.name(), &mut servers);
        let is_stated = servers.iter().any(|it| it.check.health.options.is_exclusive());
        election.follow_rule(question, is_stated);
        ExclusiveRole::start(servers, election, lineage, self.unsaved.clone())
    }

    /// Records the role that an owner uses from now on.
    pub(super) fn set_role(&self, owner: Owner<'_>, role: Option<&Arc<ExclusiveRole>>) {
        let mut current = self.current.locked();
        if let Some(role) = role {
            self.restored.locked().remove(&owner.name());
            current.insert(owner.name(), role.clone());
        } else if current.is_empty() || current.remove(&owner.name()).is_none() {
            return;
        }
        self.unsaved.notify_one();
    }

    /// The election that a new list continues, and its lineage. A rule that has none yet, such as a
    /// renamed one, copies that of another rule which has all of its checks.
    fn predecessor(&self, owner: &str, servers: &mut [Server]) -> (Election, u64) {
        let copy = |role: &Arc<ExclusiveRole>| (role.election.locked().clone(), role.lineage);
        let own = self.current.locked().get(owner).cloned();
        if let Some(own) = own {
            let (mut election, lineage) = copy(&own);
            renames::carry_over(&mut election, &own.servers, servers);
            return (election, lineage);
        }

        let restored = || Some((self.restored.locked().get(owner)?.clone(), rand::random()));
        let has_all_checks = |role: &&Arc<ExclusiveRole>| {
            let has =
                |new: &Server| role.servers.iter().any(|it| Arc::ptr_eq(&it.check, &new.check));
            servers.iter().all(has)
        };

        restored()
            .or_else(|| servers[0].check.roles().iter().rfind(has_all_checks).map(copy))
            .unwrap_or_else(|| (Election::default(), rand::random()))
    }
}

impl SeatWatch {
    pub(crate) fn new(
        rule: &RuleId,
        seat: &RoleSeat,
        replica_identity: u64,
        is_relayed: bool,
    ) -> Option<SeatWatch> {
        let mut names = seat.role.servers.iter().map(|server| &server.name);
        let server = names.find(|name| name.replica_identity == replica_identity)?.clone();
        let owner = Owner::Active(rule).name();
        Some(SeatWatch { owner, lineage: seat.role.lineage, server, is_relayed })
    }

    /// The present election of the rule, even if it has been renamed.
    pub(crate) fn role(&self, elections: &Elections) -> Option<Arc<ExclusiveRole>> {
        let current = elections.current.locked();
        let of_lineage = || current.values().find(|role| role.lineage == self.lineage);
        current.get(&self.owner).or_else(of_lineage).cloned()
    }

    /// Whether another member has taken `role`, or the connection's server has given it up.
    ///
    /// A guessed role closes nothing, because it may be one of replicas. A relay that knows no holder
    /// leaves the decision to the client's node.
    pub(crate) fn has_lost(&self, role: &ExclusiveRole) -> bool {
        let now = self.server.matching(role.servers.iter().map(|server| &server.name));
        let member = &now.first().copied().unwrap_or(&self.server).member;
        let has_given_up = || {
            let election = role.election.locked();
            election.members.get(member).is_some_and(|it| it.result == CheckResult::Other)
        };

        role.is_stated
            && match role.holder() {
                Some(holder) => holder != identity(member),
                None => !self.is_relayed && has_given_up(),
            }
    }
}
