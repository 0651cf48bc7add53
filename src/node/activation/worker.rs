//! Applies changed rules to the route table, and keeps the state of each rule.
//!
//! A rule that cannot be activated never affects other rules: it is recorded as rejected, and the
//! others are activated. From that same moment, the route table refuses the requests that the
//! rejected rule would protect.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use bytes::Bytes;
use tokio::sync::watch;
use tradewind_balancer::distance_hints::expect_distances;
use tradewind_control::port::host_permissions::refuse_changes;
use tradewind_identity::name::Identity;
use tradewind_model::ids::{NodeId, RuleId, Version};
use tradewind_model::ledger::head::Position;
use tradewind_model::ledger::rule_set::{RuleSet, Serving};
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::follow::RejectedRule;
use tradewind_model::reports::outcome_counts::ObservedTraffic;
use tradewind_model::rule::ports::{NamedPort, gets_traffic};
use tradewind_model::rule::{Action, Rule, TargetAddress};
use tradewind_proxy::routes::table::{RouteChange, RoutesState};
use tradewind_proxy::upstream::resolve::AddressPolicy;
use tradewind_replication::effects::Changed;
use tradewind_rules::documents::document::decode_rule_data;
use tradewind_rules::documents::rollout_proto::old_version;
use tradewind_telemetry::histogram::Histogram;

use super::staged::{Chosen, Side, StagedRuleState};
use crate::disk::Disk;

/// Applies rule changes to the route table, on the driver's task or on the activation thread.
pub(super) struct ActivationWorker {
    pub(super) active_at: watch::Sender<Option<Position>>,
    pub(super) duration: Arc<Histogram<11>>,
    pub(super) node: LocalNode,
    pub(super) disk: Disk,
    pub(super) routes: Arc<Mutex<RoutesState>>,
    pub(super) states: Arc<Mutex<RuleStates>>,
    pub(super) fallback: BTreeMap<RuleId, (Version, Bytes)>,
    pub(super) active: BTreeMap<RuleId, Serving>,
    /// Rules that the route table refused, because all rules together would need too much memory.
    /// They are tried again with later changes, which may free some.
    pub(super) refused: VecDeque<RuleId>,
    /// Rejected rules whose hosts have lost protection. See the `rejections` module.
    pub(super) exposed: BTreeSet<RuleId>,
}

/// The properties of this node that decide which rules it activates.
pub(crate) struct LocalNode {
    pub(crate) id: NodeId,
    pub(crate) region: String,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) ports: Vec<NamedPort>,
    pub(crate) policy: Arc<AddressPolicy>,
}

/// The result of an activation.
pub(crate) struct Activated {
    /// The ledger position whose rules are active.
    pub(super) position: Option<Position>,
    /// Every rule whose newest version is not active.
    pub(super) rejected: Vec<RejectedRule>,
    /// The number of submissions to the activation thread that this result covers. It is 0 if the
    /// driver activated the change itself.
    pub(super) submissions: usize,
}

/// The states of all rules, for readers on other threads.
#[derive(Default)]
pub(super) struct RuleStates {
    pub(super) active: BTreeSet<RuleId>,
    pub(super) elsewhere: BTreeSet<RuleId>,
    pub(super) rejected: BTreeMap<RuleId, RejectedRule>,
    /// Rules in a rollout.
    pub(super) staged: BTreeMap<RuleId, StagedRuleState>,
}

/// The rules that become active unless the route table refuses them.
type Accepted = BTreeMap<RuleId, (Serving, Option<Side>)>;

impl ActivationWorker {
    /// Activates the changed rules of `set`, and publishes the position of its ledger.
    pub(super) fn activate(
        &mut self,
        set: &RuleSet,
        changed: Changed,
        submissions: usize,
    ) -> Activated {
        let started = Instant::now();
        let rejected = self.update_routes(set, changed);
        self.duration.observe(started.elapsed());

        let position = set.ledger.as_ref().map(|ledger| ledger.position());
        self.active_at.send_replace(position);
        Activated { position, rejected, submissions }
    }

    /// Activates the changed rules of `set`; returns all rejected rules, earlier ones included.
    pub(super) fn update_routes(&mut self, set: &RuleSet, changed: Changed) -> Vec<RejectedRule> {
        let mut ids: BTreeSet<RuleId> = match changed {
            Changed::Rules(ids) => ids.into_iter().collect(),
            Changed::Everything => {
                let states = self.states.locked();
                let known = self.active.keys().chain(states.rejected.keys());
                set.ids().into_iter().chain(known.chain(&states.elsewhere).cloned()).collect()
            }
        };

        // After a move to another cluster, keep the previous cluster's id for as long as its rules
        // are in use, so that its cookies stay valid too.
        let ledger = set.previous_ledger.as_ref().or(set.ledger.as_ref());
        self.routes.locked().set_cluster(ledger.map(|ledger| ledger.head().cluster));

        // Also retry some of the rules that the route table refused earlier.
        ids.extend(self.refused.drain(..self.refused.len().min(MAX_RETRIED_RULES)));
        let before = self.capture_states(&ids);

        // Decide for each rule whether to remove, keep, activate or reject it.
        let mut changes = Vec::new();
        let mut accepted = BTreeMap::new();
        for id in ids {
            match set.serving(&id) {
                None => changes.extend(self.remove(&id)),
                // The active version is the newest again, for example after an overlay was
                // rejected.
                Some(serving) if self.active.get(&id) == Some(&serving) => {
                    if !self.states.locked().staged.get(&id).is_some_and(|staged| staged.failed) {
                        self.clear_rejection(&id);
                    }
                }
                Some(serving) => match choose(&self.node, set, &serving) {
                    Ok(Chosen { rule: Some(rule), stage }) => {
                        changes.push(change(&serving, rule));
                        accepted.insert(id, (serving, stage));
                    }
                    Ok(Chosen { rule: None, stage }) => {
                        changes.extend(self.remove(&id));
                        self.states.locked().elsewhere.insert(id);
                        self.note_failure(&serving, stage.and_then(|stage| stage.failed));
                    }
                    Err(why) => changes.extend(self.reject(&serving, why)),
                },
            }
        }

        self.apply(changes, accepted);
        self.update_relayed(set, before.ids());
        self.publish(set, &before);

        self.states.locked().rejected.values().cloned().collect()
    }

    /// Applies `changes` to the route table that is published next.
    ///
    /// `accepted` holds the rules that become active unless the table refuses them. All other
    /// changes are removals, or earlier versions of rejected rules.
    fn apply(&mut self, changes: Vec<RouteChange>, mut accepted: Accepted) {
        let in_stages = accepted.iter().filter(|(_, (_, stage))| stage.is_some());
        let in_stages: Vec<RuleId> = in_stages.map(|(id, _)| id.clone()).collect();

        // Apply the changes. For rules in a rollout, read the traffic counters before and after.
        let (refused, mut stats) = {
            let mut routes = self.routes.locked();
            let before: Vec<ObservedTraffic> =
                in_stages.iter().map(|id| routes.stats(id)).collect();
            let refused = routes.apply(changes);
            // No request uses the new routes yet, so these counters mark the start of the stage.
            let from = in_stages.iter().map(|id| routes.stats(id));
            let stats: BTreeMap<&RuleId, (ObservedTraffic, ObservedTraffic)> =
                in_stages.iter().zip(before.into_iter().zip(from)).collect();
            (refused, stats)
        };

        // Reject the rules that the table refused, and queue them for a retry.
        let mut fallbacks = Vec::new();
        for (id, why) in refused {
            match accepted.remove(&id) {
                Some((serving, _)) => {
                    fallbacks.extend(self.reject(&serving, why));
                    self.refused.retain(|other| *other != id);
                    self.refused.push_back(id);
                }
                None => {
                    self.active.remove(&id);
                    self.states.locked().active.remove(&id);
                }
            }
        }

        // Record the other rules as active.
        for (id, (serving, stage)) in accepted {
            let failed = stage.as_ref().and_then(|stage| stage.failed.clone());
            self.set_staged(&serving, stage.zip(stats.remove(&id)));
            self.set_active(serving.clone());
            self.note_failure(&serving, failed);
        }

        // Activate earlier versions in place of the refused rules.
        if !fallbacks.is_empty() {
            self.apply(fallbacks, BTreeMap::new());
        }
    }

    /// Records a rule's counters at the start of a rollout stage. The counters from before the
    /// rollout are kept across stages.
    fn set_staged(
        &self,
        serving: &Serving,
        stage: Option<(Side, (ObservedTraffic, ObservedTraffic))>,
    ) {
        let mut states = self.states.locked();
        let known = states.staged.remove(&serving.id);
        let (Some((side, (before, from))), Some(version)) = (stage, serving.version) else {
            return;
        };

        let Side { uses_new, is_single, failed } = side;
        let before = known.map_or(before, |known| known.before);
        let failed = failed.is_some();
        let staged = StagedRuleState { version, uses_new, is_single, failed, before, from };
        states.staged.insert(serving.id.clone(), staged);
    }

    /// Reports that this node uses the old version of a rule, although it should use the new one.
    fn note_failure(&self, serving: &Serving, failed: Option<String>) {
        let (Some(why), Some(version)) = (failed, serving.version) else { return };
        let id = serving.id.clone();
        tracing::warn!(
            rule = %id, %version, %why,
            "failed to activate the new rule version in a rollout"
        );

        let why = format!("failed to activate the new rule version in the rollout: {why}");
        let rejected = RejectedRule { id: id.clone(), version, why };
        self.states.locked().rejected.insert(id, rejected);
    }

    fn set_active(&mut self, serving: Serving) {
        let id = serving.id.clone();
        let mut states = self.states.locked();
        states.active.insert(id.clone());
        states.elsewhere.remove(&id);
        drop(states);

        self.clear_rejection(&id);
        self.active.insert(id, serving);
    }

    /// Removes the record of a rejection, and the version stored as its fallback.
    fn clear_rejection(&mut self, id: &RuleId) {
        let was_rejected = self.states.locked().rejected.remove(id).is_some();
        // Remove the fallback even if no rejection was recorded. Otherwise a later rejection would
        // activate this outdated version.
        let was_kept = self.fallback.remove(id).is_some();
        if was_rejected || was_kept {
            self.disk.fallback(id.clone(), None);
        }
    }

    fn remove(&mut self, id: &RuleId) -> Vec<RouteChange> {
        self.active.remove(id);

        let mut states = self.states.locked();
        states.active.remove(id);
        states.elsewhere.remove(id);
        states.staged.remove(id);
        drop(states);
        self.clear_rejection(id);

        let created = WallTime(0);
        vec![RouteChange { id: id.clone(), version: None, rule: None, created }]
    }

    /// Records a rejection. Keeps the active version, or activates the one stored on the disk.
    fn reject(&mut self, serving: &Serving, why: String) -> Vec<RouteChange> {
        // Record the rejection, and stop if it is already known.
        let id = &serving.id;
        let version = serving.version.unwrap_or(Version::FIRST);
        let rejected = RejectedRule { id: id.clone(), version, why };
        let before = self.states.locked().rejected.insert(id.clone(), rejected.clone());
        if before.as_ref() == Some(&rejected) {
            return Vec::new();
        }

        let why = rejected.why;
        tracing::warn!(rule = %id, %version, %why, "failed to activate a rule; skipping it");

        // The active version stays in use, and is stored for the next start.
        if let Some(active) = self.active.get(id) {
            if let (Some(version), false) = (active.version, active.overlay) {
                self.disk.fallback(id.clone(), Some((version, active.data.clone())));
            }
            return Vec::new();
        }

        // No version is active, so try the stored one, or else the old version of a rollout.
        let old = || Some((version, old_version(&serving.data)?));
        let Some((version, data)) = self.fallback.get(id).cloned().or_else(old) else {
            return Vec::new();
        };

        let stored = Serving { version: Some(version), data, overlay: false, ..serving.clone() };
        match self.node.choose(&stored.data) {
            Ok(Chosen { rule: Some(rule), .. }) => {
                self.states.locked().active.insert(id.clone());
                let change = change(&stored, rule);
                self.active.insert(id.clone(), stored);
                vec![change]
            }
            Ok(_) | Err(_) => Vec::new(),
        }
    }
}

/// Chooses the version to activate. Rejects an override whose writer has no right to its hosts.
fn choose(node: &LocalNode, set: &RuleSet, serving: &Serving) -> Result<Chosen, String> {
    refused_hosts(set, serving).map_or_else(|| node.choose(&serving.data), Err)
}

/// Checks that the person who wrote an override has the right to its hosts. Returns the reason if
/// the override must be refused.
pub(super) fn refused_hosts(set: &RuleSet, serving: &Serving) -> Option<String> {
    let held = set.overrides.of(&serving.id).filter(|held| Some(held.version) == serving.version);
    let writer = held?.writer.as_ref()?;
    if serving.overlay {
        return None;
    }

    let change = (serving.id.clone(), Some(serving.data.clone()));
    // Pass no existing rules, because the node that accepted the write has already checked it
    // against other people's rules.
    refuse_changes(&Identity::from(&writer.certificate), &[change], std::iter::empty())
}

impl LocalNode {
    /// Decodes a rule and checks its targets against the address policy. Returns `Ok(None)` if the
    /// rule is not for this node, and the reason if it cannot be activated.
    pub(super) fn check(&self, data: &[u8]) -> Result<Option<Arc<Rule>>, String> {
        let mut rule = decode_rule_data(data).map_err(|problems| problems.to_string())?;
        if !rule.nodes.selects(&self.region, &self.labels) {
            return Ok(None);
        }

        // Turn off the health checks of a rule that gets no traffic here, because its targets may
        // be unreachable from this node. The rule stays active for `forwardAuth` and `explain`.
        let is_unused = !gets_traffic(&rule, &self.region, &self.ports);
        if is_unused {
            rule.health.active = None;
        }

        // Check each target against the address policy.
        let targets = rule.written_targets();
        let mut usable = targets.is_empty() || rule.pools.is_some();
        let is_pool = matches!(rule.action, Action::Pool(_));
        let mut control_port = None;
        for address in targets.iter().map(|target| &target.address) {
            match self.refused_address(address) {
                None => usable = true,
                Some(_) if is_unused => return Ok(None),
                // Accept a control port in a pool, because `sync` makes a pool of every service,
                // including the fleet's own. The address policy still refuses connections to it.
                Some(at) if is_pool && self.is_control_port(at) => {}
                // Exclude only this target if it is a control port of the fleet. Those addresses
                // change over time, so a match must not disable the rule's other targets.
                Some(at) if self.policy.fleet.load().contains(&at) => control_port = Some(address),
                Some(at) => {
                    return Err(format!("the target {address} is {}", self.refusal(at)));
                }
            }
        }

        // Reject a rule with a control port only if it has no usable target.
        match control_port {
            Some(address) if !usable => {
                return Err(format!("the target {address} is a control port of this fleet"));
            }
            Some(target) => {
                tracing::warn!(
                    url = %target,
                    "excluding a target because it is a control port of this fleet"
                );
            }
            None => {}
        }

        if let Action::Forward(targets) = &mut rule.action {
            expect_distances(targets, &self.region);
        }
        Ok(Some(Arc::new(rule)))
    }

    /// Returns the address of a target if it is a literal IP address that the address policy
    /// forbids. A target that is reached through another region's relays is not checked, because
    /// they apply their own policy.
    pub(super) fn refused_address(&self, target: &TargetAddress) -> Option<SocketAddr> {
        let address = SocketAddr::new(target.literal()?.to_canonical(), target.port);
        (target.is_reached_from(&self.region) && !self.policy.allows(address)).then_some(address)
    }

    /// Whether an address that the policy refuses is a control port of this node or of its fleet.
    fn is_control_port(&self, at: SocketAddr) -> bool {
        self.policy.own.iter().any(|own| own.port() == at.port())
            || self.policy.fleet.load().contains(&at)
    }

    /// Why the address policy does not allow a target at this address.
    fn refusal(&self, at: SocketAddr) -> String {
        let ip = at.ip();
        if !ip.is_loopback() {
            "at a disallowed address".to_string()
        } else if self.policy.allows_loopback(at) {
            "a control port of this node".to_string()
        } else {
            format!(
                "a loopback address, which is not allowed on a remotely reachable node; start the \
                 node with --allow-target {ip}"
            )
        }
    }
}

fn change(serving: &Serving, rule: Arc<Rule>) -> RouteChange {
    RouteChange {
        id: serving.id.clone(),
        version: serving.version,
        rule: Some(rule),
        created: serving.created,
    }
}

/// How many of the rules that the route table refused are retried with each change.
const MAX_RETRIED_RULES: usize = 8;
