//! Asks the orchestrator for certificates that clients want, and that the fleet does not have.

use std::sync::Arc;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tradewind_platform::tls::on_demand::Demand;

use crate::subscriber::writes::Orchestrators;

/// Runs until the node ends.
pub(crate) async fn run(
    demand: Arc<Demand>,
    mut names: mpsc::Receiver<String>,
    orchestrators: Orchestrators,
    mut ended: watch::Receiver<bool>,
) {
    let mut asking = JoinSet::new();
    loop {
        let name = tokio::select! {
            name = names.recv(), if asking.len() < AT_ONCE => name,
            Some(_) = asking.join_next() => continue,
            _ = ended.wait_for(|ended| *ended) => return,
        };
        let Some(name) = name else { return };
        let (demand, orchestrators) = (demand.clone(), orchestrators.clone());
        asking.spawn(async move {
            if orchestrators.request_certificate(&name).await != Some(true) {
                demand.refuse(name);
            }
        });
    }
}

/// Names that are asked for at a time.
const AT_ONCE: usize = 8;
