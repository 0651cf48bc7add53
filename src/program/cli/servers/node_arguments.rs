//! The flags of `tradewind node`. `node.rs` converts them to typed settings.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use tradewind_node::PeerAuth;

use super::access_log::AccessLogArguments;
use super::control_certificate::ControlCertificateArguments;
use super::traffic::TrafficArguments;
use crate::cli::values::listener;

#[derive(Debug, Args)]
pub(crate) struct NodeArguments {
    /// A TOML settings file with this command's flags as keys; flags and environment variables take
    /// precedence
    #[arg(long, env = "TRADEWIND_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Validate the settings and the files that they name, then exit without starting
    #[arg(long)]
    pub(crate) check: bool,
    /// The node's name: [a-z0-9-]{1,63}; required unless the node has joined with a token
    #[arg(long, env = "TRADEWIND_ID", default_value = "", hide_default_value = true)]
    pub(crate) id: String,
    /// A token from `tradewind join-token`, a file that contains it, or - for standard input. The
    /// token provides the node's name, region, certificate and orchestrator. An already joined
    /// node keeps its name. A node in a group rereads the file to renew its certificate [default: the
    /// systemd credential tradewind.join-token, if there is one]
    #[arg(long, env = "TRADEWIND_JOIN", value_name = "TOKEN", hide_env_values = true)]
    pub(crate) join: Option<String>,
    /// An address to listen on for HTTP; :8080 means all interfaces (repeatable)
    #[arg(
        long,
        env = "TRADEWIND_LISTEN",
        value_name = "ADDRESS",
        default_value = "127.0.0.1:8080",
        value_delimiter = ',',
        value_parser = listener
    )]
    pub(crate) listen: Vec<SocketAddr>,
    #[command(flatten)]
    pub(crate) common: CommonArguments,
    /// The peer port, for other nodes, commands and metrics [default: 127.0.0.1:7500; :7500 for a
    /// node that joined with a token]
    #[arg(
        long,
        env = "TRADEWIND_PEER_LISTEN",
        value_name = "ADDRESS",
        value_parser = listener
    )]
    pub(crate) peer_listen: Option<SocketAddr>,
    /// An orchestrator's gRPC port, as http://HOST:7400 (repeatable). Other orchestrators are
    /// discovered automatically
    #[arg(
        long = "orchestrator",
        env = "TRADEWIND_ORCHESTRATOR",
        value_name = "URL",
        value_delimiter = ','
    )]
    pub(crate) orchestrators: Vec<String>,
    /// The peer port of another node, used to discover the fleet. A node in a group fetches its
    /// rules from this seed node if it cannot join through an orchestrator (repeatable)
    #[arg(long = "seed", env = "TRADEWIND_SEED", value_name = "URL", value_delimiter = ',')]
    pub(crate) seeds: Vec<String>,
    /// The --relay-listen port of a node in another region, in addition to the relays provided by
    /// the orchestrator (repeatable)
    #[arg(
        long = "relay",
        env = "TRADEWIND_RELAY",
        value_name = "REGION=ADDRESS",
        value_delimiter = ','
    )]
    pub(crate) relays: Vec<String>,
    /// Use exactly these nodes as neighbours [default: chosen automatically]
    #[arg(long, env = "TRADEWIND_NEIGHBOURS", value_name = "URL,…", value_delimiter = ',')]
    pub(crate) neighbours: Vec<String>,
    /// How many of the closest nodes to keep as neighbours; at most 16 together with --far
    #[arg(long, env = "TRADEWIND_NEAR", default_value_t = DEFAULT_NEAR_NEIGHBOURS)]
    pub(crate) near: usize,
    /// How many random nodes to keep as neighbours
    #[arg(long, env = "TRADEWIND_FAR", default_value_t = DEFAULT_FAR_NEIGHBOURS)]
    pub(crate) far: usize,
    /// The directory where the node stores its rules and its key
    #[arg(long, env = "TRADEWIND_DATA", default_value = "tradewind-node")]
    pub(crate) data: PathBuf,
    /// A rules file, reloaded when it changes; rules from other sources take precedence
    #[arg(long, env = "TRADEWIND_RULES")]
    pub(crate) rules: Option<PathBuf>,
    /// A trusted cluster key, as 64 hexadecimal digits (repeatable) [default: trust on first use]
    #[arg(long = "trust", env = "TRADEWIND_TRUST", value_delimiter = ',')]
    pub(crate) trust: Vec<String>,
    /// Enable hot restarts: a new process takes over the running node's listeners through this Unix socket
    #[arg(long, env = "TRADEWIND_HOT_RESTART", value_name = "PATH")]
    pub(crate) hot_restart: Option<PathBuf>,
    /// A file with simulated distances between regions; for demonstrations only
    #[arg(long, env = "TRADEWIND_SIMULATE")]
    pub(crate) simulate: Option<PathBuf>,
    /// A file with a token shared by the whole fleet, used instead of certificates (--join).
    /// Control traffic is not encrypted, so use this only on a trusted network
    #[arg(long, env = "TRADEWIND_TOKEN_FILE")]
    pub(crate) token_file: Option<PathBuf>,
    /// How nodes authenticate to each other with the shared token. `signed` also refuses digests
    /// that are not signed; `compatible` sends the token itself to any peer that refuses
    /// signatures [default: send only signatures, and accept the token too]
    #[arg(long, env = "TRADEWIND_PEER_AUTH", value_name = "compatible|signed")]
    pub(crate) peer_auth: Option<PeerAuth>,
}

/// The flags that `tradewind serve` has, too.
#[derive(Debug, Args)]
pub(crate) struct CommonArguments {
    /// The region of the node, such as fra. `serve` remembers the region from its previous run
    #[arg(long, env = "TRADEWIND_REGION", default_value = "")]
    pub(crate) region: String,
    /// The availability zone of the node, such as fra-a. Requests prefer the targets that have this
    /// zone and the node's region
    #[arg(long, env = "TRADEWIND_ZONE", default_value = "")]
    pub(crate) zone: String,
    /// A node label that rules can select on (repeatable)
    #[arg(long = "label", env = "TRADEWIND_LABEL", value_name = "K=V", value_delimiter = ',')]
    pub(crate) labels: Vec<String>,
    #[command(flatten)]
    pub(crate) control_certificate: ControlCertificateArguments,
    #[command(flatten)]
    pub(crate) traffic: TrafficArguments,
    /// The URL at which other nodes reach the peer port, for a node behind NAT: http://ADDRESS:PORT
    /// [default: the source address of this node's outgoing peer connections]
    #[arg(long, env = "TRADEWIND_PEER_ADVERTISE")]
    pub(crate) peer_advertise: Option<String>,
    /// Allow targets on the local machine within this network, such as 127.0.0.0/8. Not needed
    /// if the node listens only on loopback (repeatable)
    #[arg(
        long = "allow-target",
        env = "TRADEWIND_ALLOW_TARGET",
        value_name = "CIDR",
        value_delimiter = ','
    )]
    pub(crate) allow_target: Vec<String>,
    #[command(flatten)]
    pub(super) access_log: AccessLogArguments,
    /// On shutdown, how long the node fails readiness checks before it stops accepting connections
    #[arg(long, env = "TRADEWIND_DRAIN_DELAY", default_value = "500ms")]
    pub(crate) drain_delay: String,
    /// How long in-flight requests may take to finish [default: 15s on shutdown, 5m after a hot
    /// restart]
    #[arg(long, env = "TRADEWIND_DRAIN_TIMEOUT")]
    pub(crate) drain_timeout: Option<String>,
    /// The number of worker threads for client traffic; 0 means one per core
    #[arg(long, env = "TRADEWIND_TRAFFIC_THREADS", default_value_t = 0)]
    pub(crate) traffic_threads: usize,
}

impl NodeArguments {
    /// Returns the arguments of a standalone node, with defaults for all fleet settings.
    pub(super) fn alone(
        id: String,
        listen: Vec<SocketAddr>,
        data: PathBuf,
        common: CommonArguments,
    ) -> NodeArguments {
        NodeArguments {
            config: None,
            check: false,
            id,
            join: None,
            listen,
            common,
            peer_listen: None,
            orchestrators: Vec::new(),
            seeds: Vec::new(),
            relays: Vec::new(),
            neighbours: Vec::new(),
            near: DEFAULT_NEAR_NEIGHBOURS,
            far: DEFAULT_FAR_NEIGHBOURS,
            data,
            rules: None,
            trust: Vec::new(),
            hot_restart: None,
            simulate: None,
            token_file: None,
            peer_auth: None,
        }
    }
}

const DEFAULT_NEAR_NEIGHBOURS: usize = 5;
/// The default number of random neighbours.
const DEFAULT_FAR_NEIGHBOURS: usize = 2;
