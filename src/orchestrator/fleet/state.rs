//! What an orchestrator knows about the nodes of its fleet. None of it is in the ledger.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tradewind_control::messages::fleet::selection::MAX_LISTED;
use tradewind_control::messages::stream::traffic_proto;
use tradewind_matching::pools::Pools;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::Ledger;
use tradewind_model::ledger::head::Position;
use tradewind_model::lock::Locked;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::report_details::SignedSummary;
use tradewind_model::reports::budget::SummaryBudget;
use tradewind_model::reports::summary::TrafficSummary;
use tradewind_model::rule::NodeSelector;
use tradewind_model::rule::ports::NamedPort;
use tradewind_monitor::fleet::followers::{Followers, Forgetting};
use tradewind_monitor::fleet::node_state::Observation;
use tradewind_monitor::problems::clocks::Clocks;
use tradewind_monitor::problems::relay_regions::RelayRegions;
use tradewind_monitor::rollout::stages::Member;
use tradewind_monitor::traffic::fleet_traffic::FleetTraffic;
use tradewind_monitor::traffic::overview::Rules;
use tradewind_rules::syntax::problems::closest;
use tradewind_telemetry::clock::Clock;

use super::document_cache::{DocumentCache, decode_rules};
use super::fetches::LedgerFetches;
use super::heartbeats::ReceivedHeartbeats;
use super::orders::Orders;
use super::refusals::RefusedNodes;
use super::relays::RelayAnnouncements;
use super::shared_limits::UsageAggregator;
use super::summary_order::SummaryOrder;
use super::traffic_intake::TrafficIntake;

/// The nodes, what they report, and what is sent to them besides the ledger.
pub(crate) struct FleetState {
    followers: Mutex<Followers>,
    pub(crate) intake: TrafficIntake,
    pub(crate) summary_budget: watch::Sender<SummaryBudget>,
    clocks: Mutex<Clocks>,
    summary_order: Mutex<SummaryOrder>,
    pub(crate) fetches: LedgerFetches,
    pub(crate) heartbeats: ReceivedHeartbeats,
    pub(crate) refusals: RefusedNodes,
    pub(crate) orders: Orders,
    pub(crate) shared_limits: Arc<UsageAggregator>,
    pub(crate) relays: Arc<RelayAnnouncements>,
    pub(crate) document: DocumentCache,
    /// Notified when a node of a group disconnects, because the node may have to be forgotten.
    pub(crate) departures: Notify,
    pub(crate) beacon_interval: Duration,
    pub(crate) clock: Clock,
}

impl FleetState {
    pub(crate) fn new(
        followers: Followers,
        intake: TrafficIntake,
        beacon_interval: Duration,
        clock: Clock,
    ) -> FleetState {
        FleetState {
            followers: Mutex::new(followers),
            intake,
            summary_budget: watch::Sender::new(SummaryBudget::among(0)),
            clocks: Mutex::default(),
            summary_order: Mutex::default(),
            fetches: LedgerFetches::default(),
            heartbeats: ReceivedHeartbeats::new(clock),
            refusals: RefusedNodes::default(),
            orders: Orders::default(),
            shared_limits: Arc::default(),
            relays: Arc::default(),
            document: DocumentCache::default(),
            departures: Notify::new(),
            beacon_interval,
            clock,
        }
    }

    pub(crate) fn followers(&self) -> MutexGuard<'_, Followers> {
        self.followers.locked()
    }

    pub(crate) fn clocks(&self) -> MutexGuard<'_, Clocks> {
        self.clocks.locked()
    }

    /// Returns a snapshot of the traffic. This waits for the queued summaries, so call it only
    /// where blocking is allowed.
    pub(crate) fn traffic(&self) -> Arc<FleetTraffic> {
        self.intake.snapshot()
    }

    /// Divides the budget for traffic summaries among the connected nodes. If it changes, the
    /// streams send it to their nodes.
    pub(crate) fn update_summary_budget(&self) -> SummaryBudget {
        let budget = SummaryBudget::among(self.followers().connected());
        self.summary_budget.send_if_modified(|sent| std::mem::replace(sent, budget) != budget);
        budget
    }

    /// Drops everything about a node, unless it is connected.
    pub(crate) fn forget(&self, node: &NodeId) -> Forgetting {
        let forgetting = self.followers().forget(node);
        if forgetting == Forgetting::Done {
            self.intake.forget(node);
            self.summary_order.locked().forget(node);
            self.clocks().forget(node.as_str());
            self.shared_limits.forget(node);
        }
        forgetting
    }

    /// Returns the facts from which the states of nodes are derived, given that the ledger is at
    /// `head`.
    pub(crate) fn observe(&self, followers: &Followers, head: Position) -> Observation {
        Observation::of(followers, head, self.beacon_interval, self.clock.now())
    }

    /// Records a traffic summary that a node has streamed to this or another orchestrator.
    pub(crate) fn take_summary(&self, node: &NodeId, region: &str, report: TrafficSummary) {
        let now = self.clock.now();
        let made = report.made;
        if made.0 > 0 {
            self.clocks().heard(node.as_str(), made, self.clock.wall(), now);
        }

        if self.summary_order.locked().admits_streamed(node, made) {
            self.intake.add(node, region, self.ports_of(node), report, now);
        }
    }

    /// Records a traffic summary that a neighbour of the node has passed on.
    pub(crate) fn take_passed_on(&self, node: &NodeId, signed: &SignedSummary) {
        let known = self.followers().get(node).map(|it| (it.hello.key, it.hello.region.clone()));
        let Some((key, region)) = known else { return };

        let is_admitted =
            self.summary_order.locked().admits_passed_on(node, &key, signed, self.clock.wall());
        if is_admitted && let Ok(report) = traffic_proto::decode(&signed.encoded) {
            self.intake.add(node, &region, self.ports_of(node), report, self.clock.now());
        }
    }

    fn ports_of(&self, node: &NodeId) -> Vec<NamedPort> {
        self.followers().get(node).and_then(|it| it.ports()).unwrap_or_default().to_vec()
    }

    /// The rules that the dashboard lists now, with the targets of their pools.
    pub(crate) fn listed_rules(
        &self,
        traffic: &FleetTraffic,
        ledger: &Ledger,
        pools: &Pools,
        now: Moment,
    ) -> Rules {
        let mut kept = self.document.rules();
        let live = ledger.records().filter(|record| record.is_live_rule());
        let first = live.take(MAX_LISTED).map(|record| &record.id);
        let mut chosen = traffic.rules(now);
        chosen.extend(first);

        *kept = decode_rules(ledger, chosen, &kept);
        let rules = kept.clone();
        drop(kept);
        with_pool_targets(rules, pools)
    }

    /// Decodes the chosen rules, and adds the targets of their pools.
    pub(crate) fn chosen_rules(
        &self,
        chosen: Vec<&RuleId>,
        ledger: &Ledger,
        pools: &Pools,
    ) -> Rules {
        let rules = decode_rules(ledger, chosen, &self.document.rules());
        with_pool_targets(rules, pools)
    }

    /// The connected nodes that support rollouts and match one of these selectors. An empty list
    /// matches every node.
    pub(crate) fn members(&self, selectors: &[NodeSelector]) -> Vec<Member> {
        let connected: Vec<(NodeId, String)> = {
            let followers = self.followers();
            let connected = followers.iter().filter(|follower| follower.stream.is_some());
            let is_meant = |region: &str, labels| {
                selectors.is_empty() || selectors.iter().any(|one| one.selects(region, labels))
            };
            let meant = connected.filter(|one| is_meant(&one.hello.region, &one.hello.labels));
            meant.map(|one| (one.hello.node.clone(), one.hello.region.clone())).collect()
        };

        let traffic = self.traffic();
        let member = |(node, region): (NodeId, String)| {
            let requests = traffic.rollouts.requests(&node)?;
            Some(Member { node, region, requests })
        };
        connected.into_iter().filter_map(member).collect()
    }
}

/// Returns a view of the nodes' regions for checking relays. For a misspelt region it suggests the
/// closest name, as the validation of rules does.
pub(crate) fn relay_regions(followers: &Followers) -> RelayRegions<'_> {
    RelayRegions { followers, closest }
}

/// Adds the targets of their pools to the rules.
fn with_pool_targets(mut rules: Rules, pools: &Pools) -> Rules {
    for (_, rule) in rules.values_mut() {
        if let Some(joined) = pools.join(rule, "") {
            *rule = Arc::new(joined);
        }
    }
    rules
}
