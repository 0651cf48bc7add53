//! The command line of `tradewind demo`.

use std::net::SocketAddr;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use tradewind_client::output::Format;
use tradewind_rules::syntax::quantity::parse_duration;

#[derive(Debug, Args)]
pub(crate) struct DemoArguments {
    #[command(subcommand)]
    pub(crate) command: Option<DemoCommand>,
    /// Start the fleet, check it, print the result, and exit
    #[arg(long)]
    pub(crate) check: bool,
    /// Use any free ports, so that several demos can run at the same time; `demo status -o json`
    /// lists them
    #[arg(long)]
    pub(crate) free_ports: bool,
    /// Requests per second through each node, if the machine can keep up [default: 100, or 10 in an
    /// unoptimised build]
    #[arg(long)]
    pub(crate) rate: Option<u32>,
    /// The control port that subcommands use to reach the running demo
    #[arg(long, global = true, default_value = DEFAULT_CONTROL)]
    pub(crate) control: SocketAddr,
}

/// A command; those that change something are sent to the running demo.
#[derive(Debug, Deserialize, Serialize, Subcommand)]
pub(crate) enum DemoCommand {
    /// Add latency to a target: `demo slow 127.0.0.1:9001 300ms`
    Slow {
        /// The target's address
        target: String,
        /// The delay to add to each response
        #[arg(value_parser = |by: &str| parse_duration(by).map_err(|_| "expected a duration such as 1s"))]
        by: Duration,
    },
    /// Stop the orchestrator or a target, or break the link between two regions: `demo cut orchestrator`,
    /// `demo cut 127.0.0.1:9001`, `demo cut fra-sin`
    Cut {
        /// `orchestrator`, a target's address, or a pair of regions
        what: String,
    },
    /// Keep streams open but send nothing: `demo silence orchestrator`, `demo silence sin3`
    Silence {
        /// `orchestrator` for all streams, or a node's name for a single stream
        what: String,
    },
    /// Stop a node abruptly to simulate a crash: `demo kill fra2`
    Kill {
        /// The node's name
        node: String,
    },
    /// Restart a node: `demo restart fra2 [--empty-disk]`
    Restart {
        /// The node's name
        node: String,
        /// Delete the node's data before starting it
        #[arg(long)]
        empty_disk: bool,
    },
    /// Undo slow, cut, silence and kill
    Heal,
    #[serde(skip)]
    /// Show which targets served each node's requests in the last two seconds
    Status {
        /// The output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    #[serde(skip)]
    /// Run a single demo target (for use in containers)
    #[command(hide = true)]
    Target {
        #[arg(long, env = "TRADEWIND_LISTEN")]
        listen: SocketAddr,
        #[arg(long, default_value = "")]
        region: String,
        /// The name that the target reports in its responses [default: its address]
        #[arg(long)]
        name: Option<String>,
    },
    #[serde(skip)]
    /// Forward TCP connections (for use in a container that can be paused)
    #[command(hide = true)]
    Link {
        #[arg(long)]
        listen: SocketAddr,
        /// The address to forward to, as HOST:PORT
        #[arg(long)]
        to: String,
    },
    #[serde(skip)]
    /// Generate the demo's traffic (for use in containers)
    #[command(hide = true)]
    Load {
        /// The URL of a node's traffic port (repeatable)
        #[arg(long = "node", value_delimiter = ',')]
        nodes: Vec<String>,
        /// The Host header to send
        #[arg(long, default_value = "demo.example")]
        host: String,
        /// Requests per second through each node, if the node can keep up
        #[arg(long, default_value_t = 50)]
        rate: u32,
    },
}

/// The control port of a demo that was started without `--control`.
pub(super) const DEFAULT_CONTROL: &str = "127.0.0.1:7499";
