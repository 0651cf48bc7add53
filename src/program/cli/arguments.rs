//! The list of all commands. Other modules implement them.

use clap::{Parser, Subcommand};

use super::access::certificate::CertificateCommand;
use super::access::clusters::{ClusterCommand, LoginArguments};
use super::access::identity::{JoinTokenArguments, TokenArguments};
use super::access::keys::KeysArguments;
use super::access::revoke::RevokeArguments;
use super::completion;
use super::connection::{ClientArguments, FleetArguments};
use super::fleet::check::CheckArguments;
use super::fleet::drain_arguments::{DrainArguments, SubjectArguments};
use super::fleet::nodes::ForgetArguments;
use super::fleet::paging::{NotifyCommand, SilenceCommand};
use super::fleet::purge::PurgeArguments;
use super::fleet::status::StatusArguments;
use super::fleet::tap::TapArguments;
use super::fleet::targets::TargetsArguments;
use super::fleet::top::TopArguments;
use super::rules::arguments::{ApplyArguments, ExplainArguments, GetArguments, RuleCommand};
use super::rules::differences::DiffArguments;
use super::rules::maintenance::MaintenanceCommand;
use super::rules::rollback::RollbackArguments;
use super::rules::rollout::RolloutCommand;
use super::rules::rule_files::RulePaths;
use super::servers::node_arguments::NodeArguments;
use super::servers::orchestrator_arguments::OrchestratorArguments;
use super::servers::serve::ServeArguments;
use super::sources::import::ImportArguments;
use super::sources::sync::SyncCommand;
use crate::build_info::RELEASE;
use crate::lab::bench::command::BenchCommand;
use crate::lab::demo::arguments::DemoArguments;

/// A global, distributed HTTP proxy that keeps working when its control plane is down.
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
    /// Run an orchestrator and a node in one process, for a single machine with automatic HTTPS
    Serve(Box<ServeArguments>),
    /// Run an orchestrator
    Orchestrator(Box<OrchestratorArguments>),
    /// Run a node
    Node(Box<NodeArguments>),
    /// Create or update rules in a single commit
    Apply(ApplyArguments),
    /// Show what `apply` would change; exit code 3 if there are changes
    Diff(DiffArguments),
    /// Validate rules offline, without an orchestrator or a node
    ///
    /// Given the output of `rule list -o yaml`, it also lists the rules that behave differently after
    /// the upgrade.
    Validate(RulePaths),
    /// Print the JSON Schema of rule files, for editors
    Schema,
    /// Convert Traefik, Compose or Kubernetes files to rules and print them
    Import(ImportArguments),
    /// Keep rules in sync with running containers, or with the routes of a Kubernetes cluster
    #[command(subcommand)]
    Sync(Box<SyncCommand>),
    /// Explain which rule and target would handle a request
    Explain(ExplainArguments),
    /// Show and change rules
    #[command(subcommand)]
    Rule(RuleCommand),
    /// Undo a commit, or restore all rules to an earlier revision
    Rollback(RollbackArguments),
    /// Show and control rollouts, which apply new versions of rules in stages
    #[command(subcommand)]
    Rollout(RolloutCommand),
    /// Serve a maintenance response for all requests to a host, overriding its rules
    #[command(subcommand)]
    Maintenance(MaintenanceCommand),
    /// Remove responses from the caches of all nodes, by URL, prefix, tag or host
    Purge(PurgeArguments),
    /// Manage TLS certificates: order them through ACME or upload your own
    #[command(subcommand)]
    Certificate(CertificateCommand),
    /// Show one rule (short for `rule get`)
    #[command(disable_version_flag = true)]
    Get(GetArguments),
    /// Show the state of each node and node group
    Status(StatusArguments),
    /// Show how many nodes have the latest commit, or the latest version of a rule
    Propagation {
        /// The rule id
        #[arg(add = completion::rules())]
        rule: Option<String>,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// Show a node's latency estimates for its targets
    Latency {
        /// The name of the node (alternative to --node)
        #[arg(add = completion::nodes())]
        name: Option<String>,
        #[command(flatten)]
        client: ClientArguments,
    },
    /// Show a node's neighbours
    Neighbours {
        /// The name of the node (alternative to --node)
        #[arg(add = completion::nodes())]
        name: Option<String>,
        #[command(flatten)]
        client: ClientArguments,
    },
    /// Check the fleet for problems; exit code 3 if there are errors
    Check(CheckArguments),
    /// Temporarily silence alerts and notifications for a problem, rule or node
    #[command(subcommand)]
    Silence(SilenceCommand),
    /// Test the notification webhook configured with the orchestrator's --notify
    #[command(subcommand)]
    Notify(NotifyCommand),
    /// Show live fleet traffic, updated every second
    Top(TopArguments),
    /// List the targets of all rules, with their state and traffic
    Targets(TargetsArguments),
    /// Show a live sample of requests, omitting query strings, cookies and credentials
    Tap(TapArguments),
    /// Take a node or a region out of service: it keeps serving, but reports that it is not ready
    Drain(DrainArguments),
    /// Put a drained node or region back in service
    Undrain(SubjectArguments),
    /// Remove a decommissioned node or node group from the node list
    Forget(ForgetArguments),
    /// Run benchmarks, including comparisons with other proxies
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Create a token for a user or program, or a shared cluster token; --show prints your
    /// current token
    Token(TokenArguments),
    /// List issued tokens with their holders, limits and issuers
    Tokens(FleetArguments),
    /// Create a join token for a node or node group, for use with `tradewind node --join TOKEN`
    JoinToken(JoinTokenArguments),
    /// Log in to a fleet with a token from `tradewind token`, and make it the current fleet
    Login(LoginArguments),
    /// Log out of a fleet and remove its saved token
    Logout {
        /// The name of the fleet [default: the current one]
        name: Option<String>,
    },
    /// List saved fleets and switch between them
    #[command(subcommand, name = "fleet")]
    Cluster(ClusterCommand),
    /// Revoke all existing certificates and tokens of a node, node group, user or program
    Revoke(RevokeArguments),
    /// List, rotate and retire the fleet's keys
    Keys(KeysArguments),
    /// Prompt for a password and print a hashed entry for the basicAuth filter
    Password {
        /// The user name
        name: String,
    },
    /// Check that a node or an orchestrator is ready, for container health checks
    Healthcheck {
        /// The peer port of the node to check
        #[arg(long, env = "TRADEWIND_NODE")]
        node: Option<String>,
        /// The HTTP port of the orchestrator to check
        #[arg(long)]
        orchestrator: Option<String>,
    },
    /// Print completions for a shell
    Completion {
        /// The shell to generate completions for
        shell: clap_complete::Shell,
    },
    /// Print the version
    Version,
}
