//! The addresses, the uptime, the memory and the connections of this node, for its page in the dashboard.

use std::sync::Arc;

use tradewind_control::messages::fleet::document::nodes::Addresses;
use tradewind_model::moment::Moment;
use tradewind_model::protocol::report_details::ProcessStats;
use tradewind_model::rule::ports::NamedPort;
use tradewind_replication::config::EngineConfig;
use tradewind_telemetry::request_metrics::RequestMetrics;

use crate::traffic::limits::{self, NodeLimits};

pub(crate) struct OwnProcess {
    pub(super) addresses: Addresses,
    memory_limit: Option<u64>,
    requests: Arc<RequestMetrics>,
    started: Moment,
}

impl OwnProcess {
    pub(crate) fn new(
        config: &EngineConfig,
        limits: &NodeLimits,
        ports: &[NamedPort],
        requests: Arc<RequestMetrics>,
        now: Moment,
    ) -> OwnProcess {
        let peer = Some(config.peer_address.to_string());
        let ports = ports.iter().map(ToString::to_string).collect();
        let addresses = Addresses { traffic: config.traffic_addresses.clone(), ports, peer };
        OwnProcess { addresses, memory_limit: limits.memory_limit(), requests, started: now }
    }

    pub(super) fn stats(&self, now: Moment) -> ProcessStats {
        ProcessStats {
            uptime: now.since(self.started),
            memory: limits::resident(),
            memory_limit: self.memory_limit,
            connections: self.requests.connections.get().try_into().unwrap_or(0),
        }
    }
}
