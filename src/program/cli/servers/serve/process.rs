//! Starts and stops the orchestrator and the node of `tradewind serve`.
//!
//! The order of startup matters:
//!
//! - The orchestrator starts first. After a restart, it accepts writes only once the node follows
//!   it.
//! - The node starts next. It holds its clients back until the rules of the command line are
//!   active.
//! - Certificates are ordered last, when the node can answer ACME challenges.

use std::path::Path;
use std::time::Duration;

use tradewind_client::clusters::Clusters;
use tradewind_client::failure::CommandFailure;
use tradewind_client::local_data;
use tradewind_client::runtime::Signals;
use tradewind_identity::name::Identity;
use tradewind_model::ids::NodeId;
use tradewind_node::joined::Joined;
use tradewind_node::{Node, NodeError, NodeOptions};
use tradewind_orchestrator::{Orchestrator, OrchestratorError, OrchestratorOptions};
use tradewind_platform::os::service;
use tradewind_rules::documents::document::ParsedRule;

use super::arguments::{ServeArguments, ServeSettings, own_host};
use super::reconciler::RuleReconciler;
use super::source::loopback_targets;
use super::writer::{RuleWriter, connect};
use crate::build_info::begin_server_log;
use crate::cli::servers::node::{run_to_end, serve};
use crate::cli::servers::{inherited_sockets, validation};

pub(crate) fn run(arguments: ServeArguments) -> Result<(), CommandFailure> {
    begin_server_log();
    let only_checks = arguments.check;
    let ServeSettings { orchestrator, node, is_named, is_advertised, mut source, drain } =
        arguments.settings()?;
    let node = with_stored_name(node, is_named, &orchestrator.data)?;
    node.check_as_member().map_err(validation::invalid)?;
    let inherited = inherited_sockets()?;

    let data = orchestrator.data.clone();
    let local_targets = node.local_targets.clone();
    let writer = RuleWriter { data: data.clone(), local_targets, deletes: source.file().is_some() };
    writer.allow(source.resolved_targets());

    // One thread for the node, and one for the orchestrator.
    run_to_end(2, node, async move |node| {
        let signals = Signals::new()?;
        let rules = source.first(writer.is_stored()).await?;
        if is_advertised {
            warn_of_loopback_targets(&rules);
        }
        if only_checks {
            return validation::dry_run(Some(&node), Some(&orchestrator));
        }

        // Start the orchestrator, and issue the node's certificate.
        let orchestrator = start_orchestrator(orchestrator).await?;
        let served = async {
            let (options, identity) = with_membership(node, &orchestrator)?;
            writer.allow_targets(&rules).await?;

            // Start the node, which holds its clients back until `prepared` has written the rules.
            let mut is_written = false;
            let prepared = async {
                // A refused write does not stop the start: the node serves its stored rules, and
                // `RuleReconciler` retries and reports the cause.
                is_written = writer.write(&rules, true).await.is_ok();
                if is_written && orchestrator.fenced().is_none() {
                    wait_for_node(&data, &identity.name).await;
                }
            };
            let node = Node::start_with(options, inherited, None, prepared).await;
            let node = node.map_err(node_failure)?;
            announce(&node, &orchestrator, &data);

            // Serve until a signal arrives, and apply changes of the rules file meanwhile.
            let reconciler =
                RuleReconciler { source, writer, orchestrator: &orchestrator, identity };
            let reconciling = reconciler.run(rules, is_written, node.alarm());
            tokio::select! {
                () = serve(node, None, signals, drain, std::future::pending()) => {}
                () = reconciling => {}
            }
            Ok(())
        };

        // Shut the orchestrator down even if the node has failed to start.
        let served = served.await;
        orchestrator.shutdown().await;
        served
    })
}

async fn start_orchestrator(options: OrchestratorOptions) -> Result<Orchestrator, CommandFailure> {
    Orchestrator::start(options).await.map_err(|error| {
        let failure = CommandFailure::failed(format!("failed to start the orchestrator: {error}"));
        match error {
            OrchestratorError::Listen(..) => failure.next(OTHER_CONTROL_PORTS),
            _ => failure,
        }
    })
}

/// Gives the node the name and the region of the previous start.
fn with_stored_name(
    options: NodeOptions,
    is_named: bool,
    data: &Path,
) -> Result<NodeOptions, CommandFailure> {
    // Nothing else of the stored membership is needed, so a corrupt one is simply replaced.
    let known = Joined::read(&options.data).ok().flatten().map(|known| known.identity);
    let known_id = known.as_ref().and_then(|known| NodeId::parse(&known.name));
    let id = known_id.unwrap_or_else(|| options.id.clone());
    if is_named && id != options.id {
        let cause = format!(
            "--id {} does not match the existing node in {}, which is named {id}",
            options.id,
            data.display()
        );
        return Err(CommandFailure::configuration(cause).next("omit --id"));
    }
    let region = match known {
        Some(known) if options.region.is_empty() => known.region,
        _ => options.region.clone(),
    };

    Ok(NodeOptions { id, region, ..options })
}

/// Makes the node a member of the orchestrator's fleet, and returns its options and identity.
///
/// The node gets a new certificate at each start, so no key rotation, revocation or long downtime
/// can lock it out.
fn with_membership(
    options: NodeOptions,
    orchestrator: &Orchestrator,
) -> Result<(NodeOptions, Identity), CommandFailure> {
    let NodeOptions { id, region, .. } = &options;
    let grpc = orchestrator.grpc_addr();
    let address = format!("{}:{}", own_host(grpc.ip()), grpc.port());
    let orchestrators = vec![format!("http://{address}")];
    let certify = |key: &[u8]| orchestrator.certify_node(id, region, key);
    let joined = Joined::certified_by(&options.data, address, orchestrator.public_key(), certify)
        .map_err(|why| {
        CommandFailure::failed("failed to issue the node's certificate").evidence(why)
    })?;

    let identity = joined.identity.clone();
    let trusted = vec![orchestrator.first_key()];
    Ok((NodeOptions { orchestrators, trusted, joined: Some(joined), ..options }, identity))
}

fn node_failure(error: NodeError) -> CommandFailure {
    let failure = CommandFailure::failed(format!("failed to start the node: {error}"));
    match error {
        NodeError::Settings(_) => CommandFailure::configuration(error.to_string()),
        NodeError::Listen { .. } => failure.next(OTHER_CONTROL_PORTS),
        NodeError::Traffic(_) => failure.next(
            "ports 80 and 443 must be free, and binding them requires root or \
             CAP_NET_BIND_SERVICE; set other ports with --listen and --listen-tls",
        ),
        _ => failure,
    }
}

/// Waits a short time until the node of this name uses the newest rules.
async fn wait_for_node(data: &Path, name: &str) {
    let following = async {
        let client = connect(data).await?;
        loop {
            let state = client.propagation(0, "").await?;
            let is_behind = state.waiting.iter().any(|node| node == name)
                || state.unreachable.iter().any(|away| away.node == name);
            if state.connected > 0 && !is_behind {
                return Ok::<(), CommandFailure>(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };

    if !matches!(tokio::time::timeout(FOLLOW_TIMEOUT, following).await, Ok(Ok(()))) {
        tracing::warn!(
            "the node has not received the latest rules yet; run `tradewind check` for details"
        );
    }
}

/// Records the data directory so that commands find the orchestrator, and reports readiness to the
/// log and the service manager.
fn announce(node: &Node, orchestrator: &Orchestrator, data: &Path) {
    if let Err(error) = local_data::remember(data)
        && std::env::var_os("TRADEWIND_DATA").is_none()
    {
        tracing::info!(%error, "set TRADEWIND_DATA={} so that commands can find the token", data.display());
    }

    if let Some(current) = Clusters::read().ok().and_then(|clusters| clusters.current) {
        tracing::warn!(
            "commands currently use the fleet {current} instead of this one; to switch, run: \
             tradewind fleet use local"
        );
    }

    let http = orchestrator.http_addr();
    tracing::info!(
        traffic = ?node.traffic_addrs(), data = %data.display(), ports = node.named_ports(),
        "ready; dashboard at http://{}:{}/ (get a login token with `tradewind token --show`)",
        own_host(http.ip()), http.port()
    );
    service::notify(&service::ready());
}

fn warn_of_loopback_targets(rules: &[ParsedRule]) {
    if let Some(rule) = rules.iter().find(|rule| !loopback_targets(&rule.rule).is_empty()) {
        tracing::warn!(
            rule = %rule.id,
            "this rule has a loopback target, so nodes on other machines will reject it; use an \
             address reachable from all nodes"
        );
    }
}

const OTHER_CONTROL_PORTS: &str = "stop the other orchestrator or node on this machine, or choose \
 other ports with --grpc-listen, --http-listen and --peer-listen";
/// How long startup waits for the node to receive its rules.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
