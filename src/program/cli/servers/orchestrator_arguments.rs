//! The flags and subcommands of `tradewind orchestrator`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use tradewind_orchestrator::RolloutSetting;

use super::acme::AcmeArguments;
use super::control_certificate::ControlCertificateArguments;
use super::notify::NotifyArguments;
use super::shared_store::{EtcdArguments, MoveArguments};
use super::token_secrets::setting::TokenSecret;
use super::traces::TraceArguments;
use crate::cli::rules::recovery::RecoverArguments;
use crate::cli::values::{advertised, listener};

#[derive(Debug, Args)]
pub(crate) struct OrchestratorArguments {
    #[command(subcommand)]
    pub(crate) command: Option<OrchestratorCommand>,
    /// A TOML file whose keys are flags of this command; flags and variables take precedence
    #[arg(long, env = "TRADEWIND_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// The gRPC port, for nodes and for writes [default: 127.0.0.1:7400; with --advertise :7400]
    #[arg(
        long,
        env = "TRADEWIND_GRPC_LISTEN",
        value_name = "ADDRESS",
        value_parser = listener
    )]
    pub(crate) grpc_listen: Option<SocketAddr>,
    /// The HTTP port, for the dashboard, JSON, metrics and health checks [default: 127.0.0.1:7401;
    /// with --advertise :7401]
    #[arg(
        long,
        env = "TRADEWIND_HTTP_LISTEN",
        value_name = "ADDRESS",
        value_parser = listener
    )]
    pub(crate) http_listen: Option<SocketAddr>,
    #[command(flatten)]
    pub(crate) control_certificate: ControlCertificateArguments,
    /// The directory of the rules and the cluster key
    #[arg(long, env = "TRADEWIND_DATA", default_value = "tradewind-orchestrator")]
    pub(crate) data: PathBuf,
    /// The host at which other machines reach this orchestrator. Creates the fleet's certificate
    /// authority, and serves with TLS on all interfaces: see `tradewind join-token`
    #[arg(long, env = "TRADEWIND_ADVERTISE", value_name = "HOST[:PORT]", value_parser = advertised)]
    pub(crate) advertise: Option<String>,
    /// The name of the fleet, for display
    #[arg(long, env = "TRADEWIND_CLUSTER", default_value = "tradewind")]
    pub(crate) cluster: String,
    /// A file with one token that the whole fleet shares, in place of certificates (--advertise).
    /// Nothing is encrypted, so use it only in a network that you trust
    #[arg(long, env = "TRADEWIND_TOKEN_FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// Keep a valid token in an existing Secret of this pod's Kubernetes cluster. For nodes:
    /// secret=NAMESPACE/NAME,group=NAME, optionally with region= and prefix=. For sync:
    /// secret=NAMESPACE/NAME,writer=NAME,prefix=TEXT, optionally with pool= and port=. The token is
    /// stored under `token`, or under key=. Separate several by ; in the variable (repeatable)
    #[arg(
        long = "token-secret",
        env = "TRADEWIND_TOKEN_SECRET",
        value_name = "FIELDS",
        value_delimiter = ';'
    )]
    pub(crate) token_secrets: Vec<TokenSecret>,
    /// Keep the rules in an etcd that several orchestrators share:
    /// etcd://HOST:PORT,HOST:PORT/PREFIX, or etcds:// for TLS [default: the directory of --data]
    #[arg(long, env = "TRADEWIND_STORE", value_name = "URL")]
    pub(crate) store: Option<String>,
    /// The directory of cluster.key and authority.key, which orchestrators of one fleet have in
    /// common [default: that of --data]
    #[arg(long, env = "TRADEWIND_KEYS", value_name = "DIRECTORY")]
    pub(crate) keys: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) etcd: EtcdArguments,
    /// Use a rollout for rules whose ids begin with PREFIX, unless `apply` has --now. The longest
    /// prefix applies. Separate several by ; in the variable, and write them as the table [rollout]
    /// in the settings file (repeatable)
    #[arg(
        long = "rollout",
        env = "TRADEWIND_ROLLOUT",
        value_name = "PREFIX[=STAGES|=now]",
        value_delimiter = ';'
    )]
    pub(crate) rollouts: Vec<RolloutSetting>,
    #[command(flatten)]
    pub(crate) acme: AcmeArguments,
    #[command(flatten)]
    pub(crate) traces: TraceArguments,
    #[command(flatten)]
    pub(crate) notify: NotifyArguments,
}

#[derive(Debug, Subcommand)]
pub(crate) enum OrchestratorCommand {
    /// Move the rules of a stopped orchestrator into an etcd that several share, or back
    Move(MoveArguments),
    /// Restore the rules from the fleet after the store was lost
    ///
    /// Without --data, a running orchestrator asks the nodes that follow it. With --data, this
    /// command restores the directory of a stopped orchestrator from the nodes given by --from.
    Recover(RecoverArguments),
    /// Copy and check the store, without the cluster key; the orchestrator may be running
    Backup {
        /// The file to create
        to: PathBuf,
        /// The orchestrator's directory [default: that of the orchestrator on this machine]
        #[arg(long, env = "TRADEWIND_DATA")]
        data: Option<PathBuf>,
    },
    /// Print the public cluster key, for --trust at nodes
    Keys {
        /// The orchestrator's directory [default: that of the orchestrator on this machine]
        #[arg(long, env = "TRADEWIND_DATA")]
        data: Option<PathBuf>,
    },
}
