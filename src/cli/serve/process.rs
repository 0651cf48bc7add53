//! Starts and stops the orchestrator and the node of `tradewind serve`.
//!
//! The order is: orchestrator, rules, membership, node, certificates. So the node has the current rules
//! at once, and answers challenges before the first certificate is ordered.

use std::path::Path;
use std::time::Duration;

use super::arguments::{ServeArguments, Settings, own_host};
use super::source::{RuleSource, loopback_targets};
use super::writer::{RuleWriter, connect};
use crate::cli::node::{run_to_end, serve};
use crate::console::client::TokenRequest;
use crate::console::clusters::Clusters;
use crate::console::failure::Failure;
use crate::console::local_data;
use crate::console::runtime::Signals;
use crate::model::ids::NodeId;
use crate::node::joined::Joined;
use crate::node::{Node, NodeError, NodeOptions};
use crate::orchestrator::{Orchestrator, OrchestratorError, OrchestratorOptions};
use crate::proxy::client::sockets::Inherited;
use crate::telemetry::{logs, service};
use crate::wire::rule_document::ParsedRule;

/// `tradewind serve`.
pub(in crate::cli) fn run(arguments: ServeArguments) -> Result<(), Failure> {
    logs::begin("info");
    let Settings { orchestrator, node, is_named, is_advertised, mut source, drain } =
        arguments.settings()?;
    let inherited = Inherited::from_service_manager().map_err(|error| {
        Failure::configuration(format!("the sockets in LISTEN_FDS are unusable: {error}"))
    })?;
    let data = orchestrator.data.clone();
    let writer = RuleWriter { data: data.clone(), local_targets: node.local_targets.clone() };
    writer.allow(source.resolved_targets());
    // One thread for the node, and one for the orchestrator.
    run_to_end(2, node, async move |node| {
        let signals = Signals::new()?;
        let rules = source.first().await?;
        if is_advertised {
            warn_of_loopback_targets(&rules);
        }
        let orchestrator = start_orchestrator(orchestrator).await?;
        // If the orchestrator takes no writes, the node serves what it has, and `keep_rules` says why.
        let is_written = writer.write(&rules).await.is_ok();
        let served = async {
            let options = with_membership(node, is_named, &data).await?;
            let node = start_node(options, inherited).await?;
            wait_for_node(&data).await;
            announce(&node, &orchestrator, &data);
            tokio::select! {
                () = serve(node, None, signals, drain) => {}
                () = keep_rules(source, (rules, is_written), &writer, &orchestrator) => {}
            }
            Ok(())
        };
        let served = served.await;
        orchestrator.shutdown().await;
        served
    })
}

async fn start_orchestrator(options: OrchestratorOptions) -> Result<Orchestrator, Failure> {
    Orchestrator::start(options).await.map_err(|error| {
        let failure = Failure::failed(format!("the orchestrator cannot start: {error}"));
        match error {
            OrchestratorError::Listen(..) => failure.next(OTHER_CONTROL_PORTS),
            _ => failure,
        }
    })
}

/// The options of the node as a member of the orchestrator's cluster. It joins at the first start, and
/// again to get another region into its certificate.
async fn with_membership(
    options: NodeOptions,
    is_named: bool,
    data: &Path,
) -> Result<NodeOptions, Failure> {
    let failed = |why| Failure::failed("the node cannot join its orchestrator").evidence(why);
    let (client, address) = connect(data).await?;
    let known = Joined::open(&options.data, None).await.map_err(failed)?;
    let name = known.as_ref().map_or(options.id.to_string(), |known| known.identity.name.clone());
    if is_named && name != options.id.as_str() {
        let cause = format!("--id {}: the node of {} is {name}", options.id, data.display());
        return Err(Failure::configuration(cause).next("leave out --id"));
    }
    let has_region = |known: &Joined| ["", &known.identity.region].contains(&&*options.region);
    let joined = match known.filter(has_region) {
        Some(known) => known,
        None => {
            let request = TokenRequest {
                name,
                role: "node".to_owned(),
                region: options.region.clone(),
                write: Vec::new(),
                hosts: Vec::new(),
                valid: JOIN_TOKEN_LIFETIME,
                replace: true,
            };
            let (token, _) = client.create_token(request).await?;
            Joined::join(&options.data, &token, Some(&address)).await.map_err(failed)?
        }
    };
    let id = NodeId::parse(&joined.identity.name).unwrap_or(options.id);
    Ok(NodeOptions {
        id,
        region: joined.identity.region.clone(),
        orchestrators: vec![format!("http://{address}")],
        trusted: vec![joined.key],
        joined: Some(joined),
        ..options
    })
}

async fn start_node(options: NodeOptions, inherited: Inherited) -> Result<Node, Failure> {
    Node::start_with(options, inherited, None).await.map_err(|error| {
        let failure = Failure::failed(format!("the node cannot start: {error}"));
        match error {
            NodeError::Settings(_) => Failure::configuration(error.to_string()),
            NodeError::Listen { .. } => failure.next(OTHER_CONTROL_PORTS),
            NodeError::Traffic(_) => failure.next(
                "ports 80 and 443 have to be free, and need root or CAP_NET_BIND_SERVICE; name \
                 others with --listen and --listen-tls",
            ),
            _ => failure,
        }
    })
}

/// Waits a short time until a node, normally this one, uses the newest rules.
async fn wait_for_node(data: &Path) {
    let following = async {
        let (client, _) = connect(data).await?;
        while client.propagation(0, "").await?.reached == 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok::<(), Failure>(())
    };
    if !matches!(tokio::time::timeout(FOLLOW_TIMEOUT, following).await, Ok(Ok(()))) {
        tracing::warn!("the node does not have the newest rules yet; `tradewind check` says why");
    }
}

/// Lets commands find the orchestrator, and tells the operator and the service manager that it runs.
fn announce(node: &Node, orchestrator: &Orchestrator, data: &Path) {
    if let Err(error) = local_data::remember(data) {
        tracing::info!(%error, "commands need TRADEWIND_DATA={} to find the token", data.display());
    }
    if let Some(current) = Clusters::read().ok().and_then(|clusters| clusters.current) {
        tracing::info!(
            "commands use the cluster {current}; for this one: tradewind cluster use local"
        );
    }
    let http = orchestrator.http_addr();
    tracing::info!(
        traffic = ?node.traffic_addrs(), data = %data.display(),
        "ready; the dashboard is at http://{}:{}/, and `tradewind token --show` prints its token",
        own_host(http.ip()), http.port()
    );
    service::notify(&service::ready());
}

/// Orders the certificates of these rules, and follows the changes of the rules file. Never returns.
async fn keep_rules(
    mut source: RuleSource,
    (mut rules, mut is_written): (Vec<ParsedRule>, bool),
    writer: &RuleWriter,
    orchestrator: &Orchestrator,
) {
    loop {
        let kept = async {
            if !is_written {
                writer.write(&rules).await.map_err(|failure| failure.to_string())?;
            }
            let hosts = source.certified_hosts(&rules);
            orchestrator.order_certificates(hosts).await
        };
        let kept = kept.await.inspect_err(|why| {
            tracing::error!(why, "the rules of the command line are not in force; trying again");
        });
        is_written = false;
        tokio::select! {
            changed = next_valid(&mut source) => rules = changed,
            () = tokio::time::sleep(RETRY_INTERVAL), if kept.is_err() => {}
        }
    }
}

async fn next_valid(source: &mut RuleSource) -> Vec<ParsedRule> {
    loop {
        match source.next().await {
            Ok(rules) => return rules,
            Err(why) => {
                tracing::error!(%why, "cannot load the rules file: its last valid rules stay")
            }
        }
    }
}

fn warn_of_loopback_targets(rules: &[ParsedRule]) {
    if let Some(rule) = rules.iter().find(|rule| !loopback_targets(&rule.rule).is_empty()) {
        tracing::warn!(
            rule = %rule.id,
            "a target is on the loopback, so nodes on other machines reject this rule; name an \
             address that they reach"
        );
    }
}

const OTHER_CONTROL_PORTS: &str = "stop the other orchestrator or node on this machine, or name other \
                                   ports with --grpc-listen, --http-listen and --peer-listen";
/// The node uses its token at once.
const JOIN_TOKEN_LIFETIME: Duration = Duration::from_secs(600);
/// The longest wait at the start for the node to get its rules.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The time after a failed write until the next attempt.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
