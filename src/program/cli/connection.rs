//! Selects the orchestrator or node that a command talks to, and connects to it.
//!
//! Flags and environment variables take precedence over the user's current cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use tokio::net::TcpStream;
use tradewind_client::api::{NO_ORCHESTRATOR_ADVICE, NodeStatus, OrchestratorClient};
use tradewind_client::clusters::Clusters;
use tradewind_client::credential::{CommandCredential, local_operator};
use tradewind_client::failure::CommandFailure;
use tradewind_client::http::{Http, check_url};
use tradewind_client::output::Format;
use tradewind_identity::grant::Grant;
use tradewind_model::ids::NodeId;

use super::completion;
use super::values::entries;

/// For commands that talk to an orchestrator only.
#[derive(Clone, Debug, Args)]
pub(crate) struct FleetArguments {
    /// The URL of an orchestrator's gRPC port, or a name from `tradewind fleet list`. The first
    /// reachable URL is used (repeatable) [default: the current fleet]
    #[arg(long, env = "TRADEWIND_ORCHESTRATOR", value_name = "URL|CLUSTER", value_delimiter = ',')]
    orchestrator: Vec<String>,
    /// A file containing a personal token or the shared cluster token
    #[arg(long, env = "TRADEWIND_TOKEN_FILE", overrides_with = "token_file")]
    pub(crate) token_file: Option<PathBuf>,
    /// The output format
    #[arg(short, long, value_enum, default_value_t)]
    pub(crate) output: Format,
}

/// The flags of commands that talk to either an orchestrator or a node.
#[derive(Clone, Debug)]
pub(crate) struct ClientArguments {
    pub(crate) fleet: FleetArguments,
    node: Option<String>,
}

#[derive(Args)]
struct ClientFlags {
    #[command(flatten)]
    fleet: FleetArguments,
    /// Send the command to this node instead of the orchestrator: a peer port URL or a node name
    #[arg(long, env = "TRADEWIND_NODE", overrides_with = "node", add = completion::nodes())]
    node: Option<String>,
}

/// The orchestrators of a fleet, and the credential for them.
struct FleetDestination {
    /// The name of the fleet, if it was selected from the saved clusters.
    name: Option<String>,
    urls: Vec<String>,
    credential: CommandCredential,
    /// Whether the user has saved other fleets too. If so, a command that writes prints which fleet
    /// it changes.
    has_choice: bool,
}

impl FleetDestination {
    /// Returns the default destination: the orchestrator whose address is in the token, or else the
    /// one on this machine.
    fn here(
        given: Option<CommandCredential>,
        saved: &Clusters,
    ) -> Result<FleetDestination, CommandFailure> {
        let token = match &given {
            Some(CommandCredential::Named(token)) => token.clone(),
            _ => local_operator()?,
        };
        let own = token.as_deref().and_then(Grant::parse);
        let url = own.map_or(ORCHESTRATOR.to_owned(), |own| format!("http://{}", own.address));

        let credential = given.map_or_else(|| CommandCredential::logins(saved), Ok)?;
        let has_choice = !saved.clusters.is_empty();
        Ok(FleetDestination { name: None, urls: vec![url], credential, has_choice })
    }

    async fn connect(&self) -> Result<OrchestratorClient, CommandFailure> {
        let mut failed = CommandFailure::usage("--orchestrator requires a URL");
        for url in &self.urls {
            match self.credential.at(url).await {
                Ok(token) => {
                    let connected =
                        OrchestratorClient::connect_any(&self.urls, token.as_deref()).await;
                    return connected.map_err(|failure| self.explain(failure));
                }
                Err(failure) => failed = failure.or_next(NO_ORCHESTRATOR_ADVICE),
            }
        }
        Err(failed)
    }

    /// Retries until an orchestrator answers.
    ///
    /// The wait also ends as soon as a token for one of `nodes` is known, because the command can
    /// write at that node meanwhile. The returned client is then not connected yet.
    async fn wait_for_client(
        &self,
        nodes: &[String],
    ) -> Result<OrchestratorClient, CommandFailure> {
        let mut logged = String::new();
        loop {
            let failure = match self.connect().await {
                Err(failure) if !failure.is_usage() => failure,
                connected => return connected,
            };

            let why = failure.summary();
            for node in nodes {
                if let Ok(token) = self.credential.at(node).await {
                    tracing::warn!(why, "starting without an orchestrator connection");
                    return OrchestratorClient::unconnected(&self.urls, token.as_deref());
                }
            }

            if why != logged {
                tracing::warn!(why, next = failure.next_step(), "waiting for an orchestrator");
                logged = why;
            }
            tokio::time::sleep(CONNECT_INTERVAL).await;
        }
    }

    /// Returns an HTTP client for the peer port of a node.
    async fn node(&self, node: &NodeStatus) -> Result<Http, CommandFailure> {
        let token = self.credential.at(&node.peer_address).await?;
        Ok(Http::new(&node.peer_address, token.as_deref()))
    }

    /// Adds the name of the saved fleet to a failure, since the user may have forgotten which fleet
    /// is current.
    fn explain(&self, failure: CommandFailure) -> CommandFailure {
        match &self.name {
            Some(name) if !failure.is_usage() => failure.next(format!(
                "the selected fleet is {name}; to use another one, run `tradewind fleet use NAME` \
                 or pass --orchestrator URL"
            )),
            _ => failure,
        }
    }

    /// Prints which fleet a write goes to, if the user knows several.
    fn announce(&self) {
        if self.has_choice {
            let name = self.name.as_ref().map_or(String::new(), |name| format!("{name}, "));
            eprintln!("cluster: {name}{}", self.urls.join(", "));
        }
    }
}

impl FleetArguments {
    pub(crate) async fn connect(&self) -> Result<OrchestratorClient, CommandFailure> {
        self.destination()?.connect().await
    }

    /// Connects for a write, and first prints the selected fleet if the user knows several.
    pub(crate) async fn connect_to_write(&self) -> Result<OrchestratorClient, CommandFailure> {
        let destination = self.destination()?;
        destination.announce();
        destination.connect().await
    }

    /// Connects for a long-running command. Waits for an orchestrator, unless the command can write
    /// at one of `nodes` meanwhile. The client rereads `--token-file` for each request.
    pub(super) async fn connect_to_follow(
        &self,
        nodes: &[String],
    ) -> Result<OrchestratorClient, CommandFailure> {
        let destination = self.destination()?;
        destination.announce();

        let client = destination.wait_for_client(nodes).await?;
        if let Some(file) = &self.token_file {
            client.follow_token_file(file);
        }
        Ok(client)
    }

    fn destination(&self) -> Result<FleetDestination, CommandFailure> {
        let saved = Clusters::read()?;
        let urls = entries(&self.orchestrator);
        let given = self.token_file.as_deref().map(CommandCredential::read).transpose()?;

        // Work out which saved cluster is selected, if any.
        let name = match &urls[..] {
            [] if given.is_some() => None,
            [] => saved.current.as_deref(),
            [name] => Some(name.as_str()).filter(|name| !name.contains("://")),
            _ => None,
        };

        // Without a saved cluster, use the default orchestrator or the given URLs.
        let Some(name) = name.filter(|name| *name != LOCAL_CLUSTER) else {
            if urls.is_empty() || urls == [LOCAL_CLUSTER] {
                return FleetDestination::here(given, &saved);
            }

            let credential = given.map_or_else(|| CommandCredential::logins(&saved), Ok)?;
            let is_known =
                |url: &String| saved.clusters.values().any(|one| one.orchestrator.contains(url));
            let has_choice = saved.clusters.len() > usize::from(urls.iter().any(is_known));
            return Ok(FleetDestination { name: None, urls, credential, has_choice });
        };

        // Use the saved cluster. `--token-file` takes precedence over its token.
        let Some(cluster) = saved.clusters.get(name) else {
            let cause =
                format!("{name} is not a URL (such as {ORCHESTRATOR}) or a saved fleet name");
            return Err(CommandFailure::usage(cause).next("tradewind fleet list"));
        };

        let credential = match (given, &cluster.token_file) {
            (Some(given), _) => given,
            (None, Some(file)) => CommandCredential::read(file)?,
            (None, None) => CommandCredential::Named(cluster.token.clone()),
        };
        Ok(FleetDestination {
            name: Some(name.to_owned()),
            urls: cluster.orchestrator.clone(),
            credential,
            has_choice: saved.clusters.len() > 1,
        })
    }

    /// The token that commands with these arguments send to the orchestrator. Connects to nothing.
    pub(super) fn token(&self) -> Result<Option<String>, CommandFailure> {
        match self.destination()?.credential {
            CommandCredential::Named(token) => Ok(token),
            CommandCredential::Logins { .. } => local_operator(),
        }
    }

    /// Returns the validated URLs of `--orchestrator`, for `fleet add`.
    pub(super) fn urls(&self) -> Result<Vec<String>, CommandFailure> {
        let urls = entries(&self.orchestrator);
        urls.iter().try_for_each(|url| check_url(url, ORCHESTRATOR))?;
        if urls.is_empty() {
            Err(CommandFailure::usage("--orchestrator URL is required"))
        } else {
            Ok(urls)
        }
    }

    /// Whether the command falls back to the orchestrator on this machine, because no other is
    /// selected.
    fn is_default(&self) -> Result<bool, CommandFailure> {
        let is_named = !entries(&self.orchestrator).is_empty();
        Ok(!is_named && self.destination()?.urls == [ORCHESTRATOR])
    }

    /// Returns an HTTP client for a node. `node` is the URL of its peer port, or a name that the
    /// orchestrator resolves.
    pub(crate) async fn node_at(&self, node: &str) -> Result<Http, CommandFailure> {
        if NodeId::parse(node).is_none() {
            let credential = match &self.token_file {
                Some(file) => CommandCredential::read(file)?,
                None => CommandCredential::logins(&Clusters::read()?)?,
            };
            let token = credential.at(node).await?;
            return Ok(Http::new(node, token.as_deref()));
        }

        let destination = self.destination()?;
        let client = destination.connect().await.map_err(|failure| {
            if failure.is_usage() {
                return failure;
            }
            failure.next(
                "if no orchestrator is available, pass the node's URL: --node http://HOST:7500",
            )
        })?;

        let fleet = client.nodes().await?;
        let found = fleet.nodes.iter().find(|known| known.node == node).ok_or_else(|| {
            let known: Vec<&str> = fleet.nodes.iter().map(|node| node.node.as_str()).collect();
            CommandFailure::failed(format!("unknown node {node}"))
                .evidence(format!("known nodes: {}", known.join(", ")))
        })?;
        destination.node(found).await
    }
}

impl ClientArguments {
    pub(crate) async fn connect(&self) -> Result<OrchestratorClient, CommandFailure> {
        self.fleet.connect().await
    }

    /// Connects to the orchestrator for a write that nodes also accept. A failure suggests
    /// `--node`.
    pub(crate) async fn connect_to_write(&self) -> Result<OrchestratorClient, CommandFailure> {
        let destination = self.fleet.destination()?;
        destination.announce();

        destination.connect().await.map_err(|failure| match failure.next_step() {
            Some(other) if !failure.is_usage() => {
                let next = format!(
                    "if the orchestrator is down, write to any node with --node http://HOST:7500. \
                     Otherwise: {other}"
                );
                failure.next(next)
            }
            _ => failure,
        })
    }

    /// Connects to the orchestrator for a query that nodes also answer. A failure suggests
    /// `--node`.
    pub(crate) async fn connect_or_suggest_node(
        &self,
        command: &str,
    ) -> Result<OrchestratorClient, CommandFailure> {
        self.connect().await.map_err(|failure| {
            if failure.is_usage() {
                return failure;
            }
            failure.next(format!(
                "query any node instead: tradewind {command} --node http://HOST:7500"
            ))
        })
    }

    /// Chooses a node, in this order of preference:
    ///
    /// 1. the node given by `--node`
    /// 2. the node on this machine, unless another orchestrator is selected
    /// 3. a node that is connected to the orchestrator
    pub(crate) async fn any_node(&self) -> Result<Http, CommandFailure> {
        if let Some(node) = self.node().await? {
            return Ok(node);
        }

        if self.fleet.is_default()? {
            // Check that a node listens here, because a local orchestrator may run without one, for
            // example in a container.
            let has_node = TcpStream::connect(NODE).await.is_ok();
            if has_node || self.connect().await.is_err() {
                return self.fleet.node_at(&format!("http://{NODE}")).await;
            }
        }

        let (_, node) = self.nodes(1).await?.remove(0);
        Ok(node)
    }

    /// Returns the node given by `--node`, or else up to `most` connected nodes, each as its name
    /// and an HTTP client. Fails if there is none.
    pub(crate) async fn nodes(&self, most: usize) -> Result<Vec<(String, Http)>, CommandFailure> {
        if let Some(node) = self.node().await? {
            return Ok(vec![(self.node.clone().unwrap_or_default(), node)]);
        }

        let destination = self.fleet.destination()?;
        let fleet = destination.connect().await?.nodes().await?;
        let mut nodes = Vec::new();
        for node in fleet.nodes.iter().filter(|node| node.connected).take(most) {
            nodes.push((node.node.clone(), destination.node(node).await?));
        }

        if nodes.is_empty() {
            let failure = CommandFailure::failed("no nodes are connected to the orchestrator");
            return Err(failure.next("tradewind status"));
        }
        Ok(nodes)
    }

    /// Whether `--node` is given and differs from `TRADEWIND_NODE`.
    pub(crate) fn has_node_flag(&self) -> bool {
        self.node.is_some() && self.node != std::env::var("TRADEWIND_NODE").ok()
    }

    /// The node given by `--node`.
    pub(crate) async fn node(&self) -> Result<Option<Http>, CommandFailure> {
        match &self.node {
            Some(node) => Ok(Some(self.fleet.node_at(node).await?)),
            None => Ok(None),
        }
    }

    /// Returns the node given by `--node`, for a write.
    ///
    /// A node's name, unlike a URL, is resolved in the selected fleet. That fleet is therefore
    /// printed first, if the user knows several.
    pub(crate) async fn node_to_write(&self) -> Result<Option<Http>, CommandFailure> {
        if self.node.as_deref().is_some_and(|node| NodeId::parse(node).is_some()) {
            self.fleet.destination()?.announce();
        }
        self.node().await
    }
}

impl FromArgMatches for ClientArguments {
    fn from_arg_matches(matches: &ArgMatches) -> Result<ClientArguments, clap::Error> {
        let is_flag = |name| matches.value_source(name) == Some(ValueSource::CommandLine);
        // `--orchestrator` on the command line wins over TRADEWIND_NODE.
        let uses_node = is_flag("node") || !is_flag("orchestrator");
        let ClientFlags { fleet, node } = ClientFlags::from_arg_matches(matches)?;
        let node = if uses_node { node } else { None };
        Ok(ClientArguments { fleet, node })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = ClientArguments::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for ClientArguments {
    fn augment_args(command: Command) -> Command {
        ClientFlags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        ClientFlags::augment_args_for_update(command)
    }
}

/// The default orchestrator, if no flag or login selects another.
pub(super) const ORCHESTRATOR: &str = "http://127.0.0.1:7400";
/// The pause between the attempts of a command that waits for an orchestrator.
const CONNECT_INTERVAL: Duration = Duration::from_millis(500);
/// The peer port of the node on this machine.
const NODE: &str = "127.0.0.1:7500";
/// The reserved cluster name of the orchestrator on this machine.
pub(super) const LOCAL_CLUSTER: &str = "local";
