//! Asks an orchestrator for on-demand certificates, for host names that have no certificate yet.

use std::sync::Arc;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tradewind_platform::tls::on_demand::Demand;

use crate::subscriber::writes::OrchestratorClients;

/// Requests a certificate for each name from `names`, until the node shuts down.
pub(crate) async fn run(
    demand: Arc<Demand>,
    mut names: mpsc::Receiver<String>,
    orchestrators: OrchestratorClients,
    mut ended: watch::Receiver<bool>,
) {
    let mut asking = JoinSet::new();
    loop {
        let name = tokio::select! {
            name = names.recv(), if asking.len() < MAX_CONCURRENT_REQUESTS => name,
            Some(_) = asking.join_next() => continue,
            _ = ended.wait_for(|ended| *ended) => return,
        };
        let Some(name) = name else { return };

        let demand = demand.clone();
        let orchestrators = orchestrators.clone();
        asking.spawn(async move {
            if orchestrators.request_certificate(&name).await != Some(true) {
                demand.refuse(name);
            }
        });
    }
}

const MAX_CONCURRENT_REQUESTS: usize = 8;
