//! The command lines of `apply`, `explain` and `rule`.

use clap::{Args, Subcommand};

use super::commit::WaitArguments;
use super::delete::DeleteArguments;
use super::differences::{FileArguments, PruneArguments};
use super::staging::StagingArguments;
use crate::cli::author::WriteArguments;
use crate::cli::completion;
use crate::cli::connection::{ClientArguments, FleetArguments};

#[derive(Debug, Args)]
pub(crate) struct ApplyArguments {
    #[command(flatten)]
    pub(crate) what: FileArguments,
    #[command(flatten)]
    pub(crate) prune: PruneArguments,
    /// Delete without confirmation; required with --prune when not running in a terminal
    #[arg(long, requires = "prune")]
    pub(crate) yes: bool,
    /// Show what would change, without writing
    #[arg(long)]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArguments,
    #[command(flatten)]
    pub(crate) rollout: StagingArguments,
    /// Apply only if the rule is currently at this version; 0 means the rule must not exist.
    /// Requires a single rule
    #[arg(long)]
    pub(crate) if_version: Option<u64>,
    #[command(flatten)]
    pub(crate) note: WriteArguments,
}

#[derive(Debug, Args)]
pub(crate) struct RuleArguments {
    /// The rule id
    #[arg(add = completion::rules())]
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) client: ClientArguments,
}

#[derive(Debug, Args)]
pub(crate) struct GetArguments {
    #[command(flatten)]
    pub(crate) rule: RuleArguments,
    /// Show an earlier version from the orchestrator's history
    #[arg(long, value_name = "VERSION")]
    pub(crate) version: Option<u64>,
    /// Include settings inherited from sites, and show the source of each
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
        /// Show only rules with this id prefix
        #[arg(default_value = "", add = completion::rules())]
        prefix: String,
        #[command(flatten)]
        client: ClientArguments,
    },
    /// Delete rules in a single commit
    Delete(DeleteArguments),
    /// Rename a rule without changing its precedence
    Rename {
        /// The rule id
        #[arg(add = completion::rules())]
        old: String,
        /// The new rule id
        new: String,
        #[command(flatten)]
        note: WriteArguments,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// List the stored versions of a rule, or the commit history for all rules
    History {
        /// The rule id [default: all rules]
        #[arg(add = completion::rules())]
        id: Option<String>,
        /// How far back to list: a duration such as 12h or 7d, a date or time such as 2026-05-31 or
        /// 2026-05-31T14:00:00Z, or all [default: 1h for all rules, all for one rule]
        #[arg(long, value_name = "TIME", value_parser = super::history::since_ms)]
        since: Option<u64>,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// Restore an earlier version of a rule as a new version
    Rollback {
        /// The rule id
        #[arg(add = completion::rules())]
        id: String,
        /// The version to restore [default: the latest version with different contents]
        #[arg(long, value_name = "VERSION")]
        to: Option<u64>,
        /// Restore the version that was overridden in a conflict after a network partition
        #[arg(long, conflicts_with = "to")]
        conflict: bool,
        #[command(flatten)]
        wait: WaitArguments,
        #[command(flatten)]
        note: WriteArguments,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// List rule versions that were archived because of conflicts during a recovery
    Archived {
        /// Show only versions of this rule
        #[arg(default_value = "", add = completion::rules())]
        id: String,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// Restore an archived version of a rule as a new version
    Restore {
        /// The rule id
        #[arg(add = completion::rules())]
        id: String,
        /// The entry number shown by `rule archived` [default: the last one]
        #[arg(long, default_value_t = 0, hide_default_value = true)]
        number: u64,
        #[command(flatten)]
        note: WriteArguments,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// Delete archived versions of a rule, and accept the conflict resolution
    Discard {
        /// The rule id
        #[arg(add = completion::rules())]
        id: String,
        /// The entry number shown by `rule archived` [default: all archived versions of the rule]
        #[arg(long, default_value_t = 0, hide_default_value = true)]
        number: u64,
        #[command(flatten)]
        client: FleetArguments,
    },
    /// List pairs of rules that match the same requests; the older rule takes precedence
    ///
    /// Two sites with the same host both apply, and the older site's settings come first.
    Conflicts(FleetArguments),
    /// Watch for rule changes and print them as they happen
    Watch {
        /// Show only rules with this id prefix
        #[arg(default_value = "", add = completion::rules())]
        prefix: String,
        #[command(flatten)]
        client: FleetArguments,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ExplainArguments {
    /// The request URL; for a TCP connection, pass only --port
    #[arg(required_unless_present = "port")]
    pub(crate) url: Option<String>,
    /// The named port that receives the request [default: the default listeners]
    #[arg(long, value_name = "NAME")]
    pub(crate) port: Option<String>,
    /// The request method
    #[arg(short = 'X', long, default_value = "GET")]
    pub(crate) method: String,
    /// A request header, as NAME: VALUE
    #[arg(short = 'H', long)]
    pub(crate) header: Vec<String>,
    /// The client address, for rules that match or filter by client IP
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) from: Option<String>,
    /// The address of the CDN or proxy that forwards the request, for `peerAddress` [default: same
    /// as --from]
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) peer: Option<String>,
    #[command(flatten)]
    pub(crate) client: ClientArguments,
}
