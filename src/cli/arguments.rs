//! The command line: names, flags and defaults. What they do is elsewhere.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use tradewind_orchestrator::RolloutSetting;

use super::acme::AcmeArguments;
use super::author::{NoteArguments, WriteArguments};
use super::certificate::CertificateCommand;
use super::clusters::{ClusterCommand, LoginArguments};
use super::completion;
use super::connection::{ClientArguments, FleetArguments, FleetOnlyArguments};
use super::differences::PruneArguments;
use super::drain_arguments::{DrainArguments, SubjectArguments};
use super::identity::{JoinTokenArguments, RevokeArguments, TokenArguments};
use super::import::ImportArguments;
use super::keys::KeysArguments;
use super::maintenance::MaintenanceCommand;
use super::node_arguments::NodeArguments;
use super::purge::PurgeArguments;
use super::rollback::RollbackArguments;
use super::rollout::RolloutCommand;
use super::rule_files::RulePaths;
use super::serve::ServeArguments;
use super::shared_store::{EtcdArguments, MoveArguments};
use super::staging::StagingArguments;
use super::sync::SyncCommand;
use super::tap::TapArguments;
use super::traces::TraceArguments;
use super::values::{advertised, listener};
use crate::lab::bench::command::BenchCommand;
use crate::lab::demo::arguments::DemoArguments;
use crate::program::RELEASE;

/// A global, distributed HTTP proxy that keeps working when its control plane is gone.
#[derive(Debug, Parser)]
#[command(name = "tradewind", version = RELEASE, propagate_version = true)]
#[command(disable_help_subcommand = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a demo fleet on this machine
    Demo(DemoArguments),
    /// Run an orchestrator and a node in one process: one machine with automatic HTTPS
    Serve(Box<ServeArguments>),
    /// Run an orchestrator
    Orchestrator(Box<OrchestratorArguments>),
    /// Run a node
    Node(Box<NodeArguments>),
    /// Write rules, as one commit
    Apply(ApplyArguments),
    /// Show what `apply` would change; exit code 3 if there is a difference
    Diff(DiffArguments),
    /// Check rules without an orchestrator or a node
    Validate(RulePaths),
    /// Print the JSON Schema of rule files, for editors
    Schema,
    /// Translate files of Traefik, Compose or Kubernetes into rules, and print them
    Import(ImportArguments),
    /// Keep rules in sync with running containers, or with the routes of a Kubernetes cluster
    #[command(subcommand)]
    Sync(SyncCommand),
    /// Show which rule and which target a request gets, and why
    Explain(ExplainArguments),
    /// Show and change rules
    #[command(subcommand)]
    Rule(RuleCommand),
    /// Undo a commit, or return all rules to an earlier revision
    Rollback(RollbackArguments),
    /// Show and control rollouts, which apply new versions of rules in stages
    #[command(subcommand)]
    Rollout(RolloutCommand),
    /// Answer all requests for a host with a maintenance response, whatever its rules
    #[command(subcommand)]
    Maintenance(MaintenanceCommand),
    /// Remove responses from the caches of all nodes, by URL, prefix, tag or host
    Purge(PurgeArguments),
    /// Manage the certificates of the fleet: order them by ACME, or upload your own
    #[command(subcommand)]
    Certificate(CertificateCommand),
    /// Show one rule (short for `rule get`)
    #[command(disable_version_flag = true)]
    Get(GetArguments),
    /// Show the state of each node and each group of nodes
    Status(StatusArguments),
    /// Show how many nodes have the newest commit, or the newest version of a rule
    Propagation {
        /// The rule
        #[arg(add = completion::rules())]
        rule: Option<String>,
        #[command(flatten)]
        client: FleetOnlyArguments,
    },
    /// Show a node's latency estimates for its targets
    Latency(ClientArguments),
    /// Show a node's neighbours
    Neighbours {
        /// The name of the node; or use --node
        #[arg(add = completion::nodes())]
        name: Option<String>,
        #[command(flatten)]
        client: ClientArguments,
    },
    /// Check the fleet; exit code 3 if something does not work
    Check(ClientArguments),
    /// Show the traffic of the fleet, updated each second
    Top(ClientArguments),
    /// Show a live sample of requests, without their queries, cookies and credentials
    Tap(TapArguments),
    /// Take a node or a region out of service: it keeps serving, but reports that it is not ready
    Drain(DrainArguments),
    /// Put a drained node or region back in service
    Undrain(SubjectArguments),
    /// Remove a node or a group that is gone for good from the list of nodes
    Forget(ForgetArguments),
    /// Run benchmarks, also against other proxies
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Make a token for a person or a program, or the cluster token; --show prints yours
    Token(TokenArguments),
    /// Make a token with which a node or a group joins the cluster: `tradewind node --join TOKEN`
    JoinToken(JoinTokenArguments),
    /// Log in to a cluster with a token from `tradewind token`, and make it the current cluster
    Login(LoginArguments),
    /// Forget a cluster and its token
    Logout {
        /// The name of the cluster [default: the current one]
        name: Option<String>,
    },
    /// List the clusters that you know, and choose the one that commands use
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Revoke all certificates and tokens that a node, a group, a person or a program has now
    Revoke(RevokeArguments),
    /// Show the keys of the cluster, and replace them
    Keys(KeysArguments),
    /// Ask for a password, and print a line with its hash for the filter basicAuth
    Password {
        /// The user name
        name: String,
    },
    /// Check that a node or an orchestrator is ready; for containers
    Healthcheck {
        /// A node's peer port
        #[arg(long, env = "TRADEWIND_NODE")]
        node: Option<String>,
        /// An orchestrator's HTTP port
        #[arg(long)]
        orchestrator: Option<String>,
    },
    /// Print completions for a shell
    Completion {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Print the version
    Version,
}

#[derive(Debug, Args)]
pub(crate) struct StatusArguments {
    /// List every node of each group, not only those that need attention
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) client: ClientArguments,
}

#[derive(Debug, Args)]
pub(crate) struct NodeNameArguments {
    /// The name of the node
    #[arg(add = completion::nodes())]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) client: FleetArguments,
}

#[derive(Debug, Args)]
pub(crate) struct ForgetArguments {
    /// The name of the node
    #[arg(add = completion::nodes(), required_unless_present = "group")]
    pub(crate) name: Option<String>,
    /// Remove the nodes that this group has lost. This revokes nothing
    #[arg(long, value_name = "NAME", conflicts_with = "name")]
    pub(crate) group: Option<String>,
    #[command(flatten)]
    pub(crate) client: FleetArguments,
}

#[derive(Debug, Args)]
pub(crate) struct FileArguments {
    #[command(flatten)]
    pub(crate) paths: RulePaths,
    #[command(flatten)]
    pub(crate) client: ClientArguments,
}

#[derive(Debug, Args)]
pub(crate) struct DiffArguments {
    #[command(flatten)]
    pub(crate) what: FileArguments,
    #[command(flatten)]
    pub(crate) prune: PruneArguments,
}

#[derive(Debug, Args)]
pub(crate) struct ApplyArguments {
    #[command(flatten)]
    pub(crate) what: FileArguments,
    #[command(flatten)]
    pub(crate) prune: PruneArguments,
    /// Delete without asking; required with --prune where there is no terminal
    #[arg(long, requires = "prune")]
    pub(crate) yes: bool,
    /// Show what would change, without writing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Wait until the rules are in force at all connected nodes, or at this share of them
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "all",
          value_name = "all|90%")]
    pub(crate) wait: Option<String>,
    /// How long to wait [default: 30s; for a rollout until it ends]
    #[arg(long)]
    pub(crate) timeout: Option<String>,
    #[command(flatten)]
    pub(crate) rollout: StagingArguments,
    /// Write only if this is the current version (one rule; 0: it must not exist)
    #[arg(long)]
    pub(crate) if_version: Option<u64>,
    #[command(flatten)]
    pub(crate) note: WriteArguments,
}

#[derive(Debug, Args)]
pub(crate) struct RuleArguments {
    /// The rule
    #[arg(add = completion::rules())]
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) client: ClientArguments,
}

#[derive(Debug, Args)]
pub(crate) struct GetArguments {
    #[command(flatten)]
    pub(crate) rule: RuleArguments,
    /// An earlier version, from the orchestrator's history
    #[arg(long, value_name = "VERSION")]
    pub(crate) version: Option<u64>,
    /// Include the settings of the sites that apply to the rule, and show where each comes from
    #[arg(long, conflicts_with = "version")]
    pub(crate) effective: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum RuleCommand {
    /// Show one rule
    #[command(disable_version_flag = true)]
    Get(GetArguments),
    /// List all rules
    List {
        /// Only rules whose id starts with this
        #[arg(default_value = "", add = completion::rules())]
        prefix: String,
        #[command(flatten)]
        client: ClientArguments,
    },
    /// Delete a rule
    Delete {
        #[command(flatten)]
        rule: RuleArguments,
        /// Delete only if this is the current version
        #[arg(long)]
        if_version: Option<u64>,
        #[command(flatten)]
        note: NoteArguments,
    },
    /// Give a rule another id; it keeps its precedence
    Rename {
        /// The rule
        #[arg(add = completion::rules())]
        old: String,
        /// Its new id
        new: String,
        #[command(flatten)]
        note: WriteArguments,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// List the stored versions of a rule, or the changes of all rules in the last hour
    History {
        /// The rule [default: all rules]
        #[arg(add = completion::rules())]
        id: Option<String>,
        #[command(flatten)]
        client: FleetOnlyArguments,
    },
    /// Write an earlier version of a rule again, as a new version
    Rollback {
        /// The rule
        #[arg(add = completion::rules())]
        id: String,
        /// The version to write again [default: the newest one with other contents]
        #[arg(long, value_name = "VERSION")]
        to: Option<u64>,
        #[command(flatten)]
        note: WriteArguments,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// List the versions that a recovery has replaced with conflicting ones
    Archived {
        /// Only versions of this rule
        #[arg(default_value = "", add = completion::rules())]
        id: String,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// Write an archived version of a rule again, as a new version
    Restore {
        /// The rule
        #[arg(add = completion::rules())]
        id: String,
        /// Its number in `rule archived` [default: the last one]
        #[arg(long, default_value_t = 0, hide_default_value = true)]
        number: u64,
        #[command(flatten)]
        note: WriteArguments,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// Delete archived versions of a rule
    Discard {
        /// The rule
        #[arg(add = completion::rules())]
        id: String,
        /// Its number in `rule archived` [default: all archived versions of the rule]
        #[arg(long, default_value_t = 0, hide_default_value = true)]
        number: u64,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// List pairs of rules that match the same requests: the older rule gets them
    ///
    /// If two sites have the same host, the protection of both applies. All other settings come
    /// from the older site.
    Conflicts(FleetOnlyArguments),
    /// Print every change from now on
    Watch {
        /// Only rules whose id starts with this
        #[arg(default_value = "", add = completion::rules())]
        prefix: String,
        #[command(flatten)]
        client: FleetOnlyArguments,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ExplainArguments {
    /// The request's URL
    pub(crate) url: String,
    /// Its method
    #[arg(short = 'X', long, default_value = "GET")]
    pub(crate) method: String,
    /// A header, as NAME: VALUE
    #[arg(short = 'H', long)]
    pub(crate) header: Vec<String>,
    /// The address of its client, for rules that depend on it
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) from: Option<String>,
    #[command(flatten)]
    pub(crate) client: ClientArguments,
}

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
    /// The directory of the rules and the cluster key
    #[arg(long, env = "TRADEWIND_DATA", default_value = "tradewind-orchestrator")]
    pub(crate) data: PathBuf,
    /// The host at which other machines reach this orchestrator. Creates the cluster's certificate
    /// authority, and serves with TLS on all interfaces: see `tradewind join-token`
    #[arg(long, env = "TRADEWIND_ADVERTISE", value_name = "HOST[:PORT]", value_parser = advertised)]
    pub(crate) advertise: Option<String>,
    /// The name of the cluster, for display
    #[arg(long, env = "TRADEWIND_CLUSTER", default_value = "tradewind")]
    pub(crate) cluster: String,
    /// A file with one token that the whole cluster shares, in place of certificates (--advertise).
    /// Nothing is encrypted, so use it only in a network that you trust
    #[arg(long, env = "TRADEWIND_TOKEN_FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// Keep the rules in an etcd that several orchestrators share:
    /// etcd://HOST:PORT,HOST:PORT/PREFIX, or etcds:// for TLS [default: the directory of --data]
    #[arg(long, env = "TRADEWIND_STORE", value_name = "URL")]
    pub(crate) store: Option<String>,
    /// The directory of cluster.key and authority.key, which orchestrators of one cluster have in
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
    /// Check and copy the store of a stopped orchestrator, without the cluster key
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

#[derive(Debug, Args)]
pub(crate) struct RecoverArguments {
    /// URLs of peer ports of further nodes to ask (repeatable)
    #[arg(long = "from")]
    pub(crate) from: Vec<String>,
    /// The directory of a stopped orchestrator
    #[arg(long)]
    pub(crate) data: Option<PathBuf>,
    /// Start without rules if no node has any. If a node with rules connects later, writes stop
    /// again
    #[arg(long)]
    pub(crate) new_fleet: bool,
    /// Continue although nodes may have newer rules that they have not sent
    #[arg(long)]
    pub(crate) yes: bool,
    /// Show the nodes and the changes, without recovering
    #[arg(long, conflicts_with = "data")]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) client: FleetArguments,
}
