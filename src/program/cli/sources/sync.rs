//! `sync docker | kubernetes`: keeps rules in sync with containers or Kubernetes objects.

use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use tradewind_client::failure::CommandFailure;
use tradewind_client::runtime::Signals;
use tradewind_import::choices::Choices;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::sync_source::HEARTBEAT_TIMEOUTS;
use tradewind_rules::syntax::quantity::parse_duration;
use tradewind_sync::docker::daemon::Docker;
use tradewind_sync::docker::files::TraefikFiles;
use tradewind_sync::heartbeats::HeartbeatSender;
use tradewind_sync::kubernetes::Kubernetes;
use tradewind_sync::node_writer::NodeWriter;
use tradewind_sync::predecessors::PredecessorPods;
use tradewind_sync::prefix::{PrefixClaim, PrefixWriter, SourceIdentity};
use tradewind_telemetry::logs;

use super::entrances::{KubernetesEntrances, TraefikEntrances};
use super::sync_ingress::IngressArguments;
use super::sync_pools::PoolArguments;
use crate::cli::author::{WriteArguments, headers};
use crate::cli::connection::FleetArguments;

#[derive(Debug, Subcommand)]
pub(crate) enum SyncCommand {
    /// Keep rules in sync with the Traefik labels of the running containers
    Docker {
        /// The Docker daemon's socket
        #[arg(
            long,
            env = "DOCKER_HOST",
            default_value = "/var/run/docker.sock",
            value_name = "PATH"
        )]
        socket: String,
        /// The Docker network that nodes use to reach the containers; the label traefik.docker.network
        /// takes precedence
        #[arg(long, env = "TRADEWIND_NETWORK", value_name = "NAME")]
        network: Option<String>,
        /// The Docker host's name or address; published ports on it are used as targets
        #[arg(
            long,
            env = "TRADEWIND_PUBLISHED_AT",
            value_name = "HOST",
            conflicts_with = "network"
        )]
        published_at: Option<String>,
        /// Traefik's static configuration file, which is reloaded when it changes [default: the
        /// flags or variables of Traefik's container]
        #[arg(long, env = "TRADEWIND_TRAEFIK_CONFIG", value_name = "FILE")]
        traefik_config: Option<PathBuf>,
        /// A file or directory with Traefik's dynamic configuration, which is reloaded when it
        /// changes (repeatable)
        #[arg(long, env = "TRADEWIND_TRAEFIK_DYNAMIC", value_name = "PATH")]
        traefik_dynamic: Vec<PathBuf>,
        #[command(flatten)]
        entrances: TraefikEntrances,
        #[command(flatten)]
        what: SyncArguments,
    },
    /// Keep rules in sync with the routes and ingresses of a Kubernetes cluster, and update their
    /// status
    Kubernetes {
        /// The kubeconfig file, or several separated by colons [default: the service account of
        /// this pod, or ~/.kube/config]
        #[arg(long, env = "KUBECONFIG", value_name = "FILE")]
        kubeconfig: Option<PathBuf>,
        /// The controller name to match in GatewayClass and IngressClass objects
        #[arg(long, default_value = "tradewind.dev/controller", value_name = "NAME")]
        controller: String,
        /// Delay writes until no pod with these labels is ready, so that old and new replicas do
        /// not overwrite each other's rules during an upgrade
        #[arg(long, env = "TRADEWIND_AFTER_PODS", value_name = "NAMESPACE/SELECTOR")]
        after_pods: Option<PredecessorPods>,
        #[command(flatten)]
        entrances: KubernetesEntrances,
        #[command(flatten)]
        ingress: Box<IngressArguments>,
        #[command(flatten)]
        what: SyncArguments,
    },
}

#[derive(Debug, Args)]
pub(crate) struct SyncArguments {
    /// The prefix for the generated rule ids. All other rules with this prefix are deleted
    /// [default: docker- or kubernetes-]
    #[arg(long, env = "TRADEWIND_PREFIX", value_name = "TEXT")]
    prefix: Option<String>,
    /// Run as one of several replicas that watch the same Docker daemon or cluster
    #[arg(long, env = "TRADEWIND_REPLICA")]
    replica: bool,
    /// Take over a rule id prefix from a Docker daemon or cluster that no longer exists
    #[arg(long)]
    take_over: bool,
    /// Translate request mirroring, so that a second backend receives copies of requests,
    /// including writes
    #[arg(long, env = "TRADEWIND_MIRRORS")]
    mirrors: bool,
    /// The heartbeat timeout: `tradewind check` reports an error if this process has not synced
    /// successfully for this long. `off` disables heartbeats
    #[arg(
        long,
        env = "TRADEWIND_HEARTBEAT_TIMEOUT",
        default_value = "1m",
        value_name = "DURATION",
        value_parser = heartbeat_timeout
    )]
    heartbeat_timeout: Duration,
    #[command(flatten)]
    pools: PoolArguments,
    #[command(flatten)]
    note: WriteArguments,
    #[command(flatten)]
    client: FleetArguments,
}

/// Runs `tradewind sync` until it fails or receives a signal.
pub(crate) async fn run(command: &SyncCommand) -> Result<(), CommandFailure> {
    logs::begin("info");
    let mut signals = Signals::new()?;

    let follow = async {
        match command {
            SyncCommand::Docker {
                socket,
                network,
                published_at,
                traefik_config,
                traefik_dynamic,
                entrances,
                what,
            } => {
                let mut docker = Docker::at(socket)?;
                docker.addressing.network.clone_from(network);
                docker.addressing.published_at.clone_from(published_at);
                docker.files = TraefikFiles::read(traefik_config.as_deref(), traefik_dynamic)?;
                docker.choices = what.added_to(entrances.choices()?);

                // Follow the daemon, and send heartbeats meanwhile. This ends only with an error.
                let (mut prefix, ids) = what.prefix(docker.source().await?).await?;
                Err(HeartbeatSender::new(&prefix)
                    .send_during(docker.follow(&mut prefix, &ids))
                    .await)
            }
            SyncCommand::Kubernetes {
                kubeconfig,
                controller,
                after_pods,
                entrances,
                ingress,
                what,
            } => {
                let mut kubernetes = Kubernetes::find(kubeconfig.as_deref(), controller)?;
                kubernetes.choices = what.added_to(entrances.added_to(Choices::default())?);
                ingress.add_zones(&mut kubernetes.choices.placement);
                kubernetes.duties = ingress.tasks();
                kubernetes.choices.gateway_classes.clone_from(&ingress.gateway_class);
                kubernetes.allows_external_names = ingress.external_names;
                kubernetes.choices.has_gateway_services =
                    kubernetes.duties.gateway_services.is_some();

                // Connect to the fleet, and wait for the pods of `--after-pods`.
                let (mut prefix, _) = what.prefix(kubernetes.source().await?).await?;
                kubernetes.duties.check(&prefix)?;
                if let Some(predecessors) = after_pods {
                    predecessors.wait(&kubernetes.api).await;
                }

                // Follow the cluster, and send heartbeats meanwhile. This ends only with an error.
                let heartbeats = HeartbeatSender::new(&prefix);
                Err(heartbeats.send_during(kubernetes.follow(&mut prefix, now)).await)
            }
        }
    };

    tokio::select! {
        ended = follow => ended,
        () = signals.ended() => Ok(()),
    }
}

impl SyncArguments {
    fn added_to(&self, choices: Choices) -> Choices {
        Choices {
            placement: self.pools.placement(),
            ignores_mirrors: !self.mirrors,
            shares_hosts: true,
            ..choices
        }
    }

    async fn prefix(
        &self,
        source: SourceIdentity,
    ) -> Result<(PrefixWriter, String), CommandFailure> {
        let ids = self.prefix.clone().unwrap_or_else(|| format!("{}-", source.kind.as_str()));
        let source = source.with_timeout(self.heartbeat_timeout);
        let name = source.description();

        let client = self.client.connect_to_follow(&self.pools.node).await?;
        let note = self.note.note_or(&format!("sync with {name}"));
        let nodes = self.pools.node.iter().map(|url| client.node(url)).collect();
        let nodes = NodeWriter::new(nodes, headers(&note), &ids);
        let client = client.with_note(note);

        let claim = PrefixClaim {
            is_replica: self.replica,
            takes_over: self.take_over,
            sends_heartbeats: !self.heartbeat_timeout.is_zero(),
        };
        let prefix = PrefixWriter::new(client, nodes, &ids, source, claim)?;
        tracing::info!("syncing rules with prefix {ids} from {name}");
        Ok((prefix, ids))
    }
}

/// Parses `--heartbeat-timeout`. Returns zero for `off`.
fn heartbeat_timeout(text: &str) -> Result<Duration, &'static str> {
    if text == "off" {
        return Ok(Duration::ZERO);
    }
    let timeout = parse_duration(text).ok().filter(|time| HEARTBEAT_TIMEOUTS.contains(time));
    timeout.ok_or("expected a duration from 1s to 24h, such as 5m, or `off`")
}

fn now() -> WallTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
