//! The load from which `packaging/pgo.sh` takes its profile: `pgo-training BINARY [COUNTS]`.
//!
//! It starts an orchestrator, two nodes and their targets on loopback, applies rules, and sends
//! the requests of [`mix`] to both nodes. Any unexpected response fails the run. If `BINARY` is
//! instrumented, its processes write their counts to the folder `COUNTS`.
//!
//! The compiler optimises for size whatever does not run here, so a new feature of the request
//! path needs a workload in the mix. This program is not installed or shipped.

mod client;
mod content;
mod fleet;
mod mix;
mod origin;
mod tls;

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use crate::client::{Connection, Ports};
use crate::fleet::Fleet;
use crate::mix::{WORKLOADS, Workload};
use crate::origin::Origins;
use crate::tls::Identity;

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// The connections that are open at the same time.
const MAX_CLIENTS: usize = 24;
/// Ends a workload that hangs. A workload normally takes a few seconds.
const WORKLOAD_TIMEOUT: Duration = Duration::from_mins(5);

#[tokio::main(worker_threads = 2)]
async fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1).map(PathBuf::from);
    let Some(binary) = arguments.next() else {
        eprintln!("usage: pgo-training BINARY [COUNTS]");
        return ExitCode::FAILURE;
    };
    let folder = std::env::temp_dir().join(format!("tradewind-training-{}", std::process::id()));
    match train(Fleet::new(binary, folder.clone(), arguments.next())).await {
        Ok(()) => {
            // A folder that stays behind does not affect the profile.
            let _ = std::fs::remove_dir_all(folder);
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("the training failed: {error}\nThe logs are in {}.", folder.display());
            ExitCode::FAILURE
        }
    }
}

async fn train(mut fleet: Fleet) -> Result<(), AnyError> {
    let identity = Arc::new(Identity::new()?);
    let origins = Origins::start(&identity).await?;
    let nodes = fleet.start(&identity, &origins).await?;
    for workload in WORKLOADS {
        let began = Instant::now();
        for ports in &nodes {
            let sent =
                tokio::time::timeout(WORKLOAD_TIMEOUT, send_workload(workload, *ports, &identity))
                    .await;
            let sent = sent.unwrap_or_else(|elapsed| Err(elapsed.into()));
            sent.map_err(|error| format!("{}: {error}", workload.name))?;
        }
        let requests = nodes.len() * workload.connections * workload.requests;
        println!("{requests:>6} in {:>4.1} s: {}", began.elapsed().as_secs_f64(), workload.name);
    }
    fleet.operate(&origins).await?;
    fleet.stop().await
}

/// Each client opens its share of the workload's connections, one after the other.
async fn send_workload(
    workload: &'static Workload,
    ports: Ports,
    identity: &Arc<Identity>,
) -> Result<(), AnyError> {
    let mut clients = JoinSet::new();
    for first in 0..MAX_CLIENTS {
        let identity = identity.clone();
        clients.spawn(async move {
            for number in (first..workload.connections).step_by(MAX_CLIENTS) {
                let connection =
                    Connection::open(workload.protocol, workload.host, ports, &identity, number)
                        .await?;
                send_requests(workload, connection, number * workload.requests).await?;
            }
            Ok(())
        });
    }
    join(clients).await
}

/// Sends the requests of one connection, several at a time if the protocol has streams.
async fn send_requests(
    workload: &'static Workload,
    connection: Connection,
    first: usize,
) -> Result<(), AnyError> {
    let senders = connection.into_senders();
    let count = senders.len();
    let mut streams = JoinSet::new();
    for (offset, mut sender) in senders.into_iter().enumerate() {
        streams.spawn(async move {
            for number in (first + offset..first + workload.requests).step_by(count) {
                let call = (workload.call)(number);
                let sent = sender.send(workload.host, &call).await;
                sent.map_err(|error| format!("{} {}: {error}", call.method, call.path))?;
            }
            Ok(())
        });
    }
    join(streams).await
}

async fn join(mut tasks: JoinSet<Result<(), AnyError>>) -> Result<(), AnyError> {
    while let Some(result) = tasks.join_next().await {
        result??;
    }
    Ok(())
}
