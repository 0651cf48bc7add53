//! The command line of `drain` and `undrain`.

use clap::Args;

use crate::cli::author::NoteArguments;
use crate::cli::completion;
use crate::cli::connection::ClientArguments;

#[derive(Debug, Args)]
pub(crate) struct DrainArguments {
    #[command(flatten)]
    pub(super) subject: SubjectArguments,
    /// With --region, drain the region even if no other region is in service
    #[arg(long, conflicts_with = "name")]
    pub(super) force: bool,
    /// Keep the node drained across restarts and hot restarts until you run `undrain`. Region
    /// drains always persist
    #[arg(long)]
    pub(super) keep: bool,
}

/// The node or the region that is drained or put back in service.
#[derive(Debug, Args)]
pub(crate) struct SubjectArguments {
    /// The name of the node
    #[arg(add = completion::nodes(), required_unless_present = "region")]
    #[arg(conflicts_with_all = ["region", "message"])]
    pub(super) name: Option<String>,
    /// Apply to a whole region instead of one node. While a region is drained, its `ready` rules
    /// return 503, even on nodes that restart or join later
    #[arg(long)]
    pub(super) region: Option<String>,
    #[command(flatten)]
    pub(super) note: NoteArguments,
    #[command(flatten)]
    pub(super) client: ClientArguments,
}
