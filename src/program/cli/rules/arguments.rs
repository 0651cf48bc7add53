//! The command lines of `apply`, `explain` and `rule`.

use clap::{Args, Subcommand};

use super::commit::WaitArguments;
use super::delete::DeleteArguments;
use super::differences::{FileArguments, PruneArguments};
use super::staging::StagingArguments;
use crate::cli::author::WriteArguments;
use crate::cli::completion;
use crate::cli::connection::{ClientArguments, FleetArguments, FleetOnlyArguments};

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
    #[command(flatten)]
    pub(crate) wait: WaitArguments,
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
    /// Delete rules, as one commit
    Delete(DeleteArguments),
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
    /// List the stored versions of a rule, or the commits of all rules
    History {
        /// The rule [default: all rules]
        #[arg(add = completion::rules())]
        id: Option<String>,
        /// How far back to list: a duration such as 12h or 7d, a date or time such as 2026-05-31 or
        /// 2026-05-31T14:00:00Z, or all [default: 1h for all rules, all for one rule]
        #[arg(long, value_name = "TIME", value_parser = super::history::since_ms)]
        since: Option<u64>,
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
        /// Write the edit again that has lost in a conflict after a partition
        #[arg(long, conflicts_with = "to")]
        conflict: bool,
        #[command(flatten)]
        wait: WaitArguments,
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
    /// Delete archived versions of a rule, and accept the result of its conflict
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
    /// The request's URL; a TCP connection has only --port
    #[arg(required_unless_present = "port")]
    pub(crate) url: Option<String>,
    /// The name of the port at which it arrives [default: the ordinary ports]
    #[arg(long, value_name = "NAME")]
    pub(crate) port: Option<String>,
    /// Its method
    #[arg(short = 'X', long, default_value = "GET")]
    pub(crate) method: String,
    /// A header, as NAME: VALUE
    #[arg(short = 'H', long)]
    pub(crate) header: Vec<String>,
    /// The address of its client, for rules that depend on it
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) from: Option<String>,
    /// The address of the CDN or proxy through which it comes, for `peerAddress` [default: that of --from]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) peer: Option<String>,
    #[command(flatten)]
    pub(crate) client: ClientArguments,
}
