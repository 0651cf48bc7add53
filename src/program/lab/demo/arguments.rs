//! The command line of `tradewind demo`.

use std::net::SocketAddr;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use tradewind_rules::schema::quantity::parse_duration;

use crate::console::output::Format;

#[derive(Debug, Args)]
pub(crate) struct DemoArguments {
    #[command(subcommand)]
    pub(crate) command: Option<DemoCommand>,
    /// Start the fleet, check it, print the result, and end
    #[arg(long)]
    pub(crate) check: bool,
    /// Take free ports, so that several demos can run; `demo status -o json` lists them
    #[arg(long)]
    pub(crate) free_ports: bool,
    /// Requests per second through each node, as far as the machine can take them [default: 100, or
    /// 10 in an unoptimised build]
    #[arg(long)]
    pub(crate) rate: Option<u32>,
    /// The demo's control port, for its subcommands
    #[arg(long, global = true, default_value = DEFAULT_CONTROL)]
    pub(crate) control: SocketAddr,
}

/// A command; those that change something are sent to the running demo.
#[derive(Debug, Deserialize, Serialize, Subcommand)]
pub(crate) enum DemoCommand {
    /// Make a target slower: `demo slow 127.0.0.1:9001 300ms`
    Slow {
        /// Its address
        target: String,
        /// By how much
        #[arg(value_parser = |by: &str| parse_duration(by).map_err(|_| "not a duration like 1s"))]
        by: Duration,
    },
    /// Stop the orchestrator or a target, or break the link between two regions: `demo cut orchestrator`,
    /// `demo cut 127.0.0.1:9001`, `demo cut fra-sin`
    Cut {
        /// What to cut
        what: String,
    },
    /// Keep streams open but send nothing: `demo silence orchestrator`, `demo silence sin3`
    Silence {
        /// `orchestrator` for all streams, or a node for its own
        what: String,
    },
    /// Stop a node like a crash: `demo kill fra2`
    Kill {
        /// Its name
        node: String,
    },
    /// Start a node again: `demo restart fra2 [--empty-disk]`
    Restart {
        /// Its name
        node: String,
        /// Delete its data first
        #[arg(long)]
        empty_disk: bool,
    },
    /// Undo slow, cut, silence and kill
    Heal,
    #[serde(skip)]
    /// Show which targets answered through each node in the last two seconds
    Status {
        /// The output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Format,
    },
    #[serde(skip)]
    /// Run one demo target, for containers
    #[command(hide = true)]
    Target {
        #[arg(long, env = "TRADEWIND_LISTEN")]
        listen: SocketAddr,
        #[arg(long, default_value = "")]
        region: String,
        /// The name in its responses [default: its address]
        #[arg(long)]
        name: Option<String>,
    },
    #[serde(skip)]
    /// Forward connections, for a container that can be paused
    #[command(hide = true)]
    Link {
        #[arg(long)]
        listen: SocketAddr,
        /// HOST:PORT
        #[arg(long)]
        to: String,
    },
    #[serde(skip)]
    /// Send the demo's requests, for containers
    #[command(hide = true)]
    Load {
        /// Traffic ports (repeatable)
        #[arg(long = "node", value_delimiter = ',')]
        nodes: Vec<String>,
        /// The Host to ask for
        #[arg(long, default_value = "demo.example")]
        host: String,
        /// Requests per second through each, as far as they are answered
        #[arg(long, default_value_t = 50)]
        rate: u32,
    },
}

/// The control port of a demo that was started without `--control`.
pub(super) const DEFAULT_CONTROL: &str = "127.0.0.1:7499";
