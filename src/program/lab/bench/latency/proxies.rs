//! The proxies that are compared, in front of eight targets each.
//!
//! The configurations of the other proxies are the TOML files in this folder. All proxies have the
//! same timeouts and number of attempts, but each has its own way to handle a faulty target.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::ValueEnum;

use super::targets::{ROUND_TRIPS_MS, SimulatedTarget};
use crate::lab::bench::peers::{Description, RunningProxy, rule};
use crate::lab::load::AnyError;

/// Where the distance to the targets is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum DistanceSimulation {
    /// Inject the delay in the Tradewind node, including connection setup; for other proxies,
    /// inject it at the targets
    Node,
    /// Inject the delay at the targets for all proxies; connection setup is not delayed
    Target,
}

/// A proxy in the comparison.
#[derive(Clone)]
pub(super) enum LatencyContender {
    OwnNode(OwnNode),
    /// Another proxy, with the TOML text of its description.
    Other {
        name: String,
        text: String,
        /// Whether the description prefers the nearest targets.
        is_tiered: bool,
    },
}

/// A Tradewind node, with the settings that are compared.
#[derive(Clone, Copy)]
pub(super) struct OwnNode {
    name: &'static str,
    policy: &'static str,
    hedges: bool,
}

/// How Tradewind nodes are started.
#[derive(Clone, Debug)]
pub(super) struct NodeSetup {
    pub(super) program: Option<PathBuf>,
    pub(super) distance: DistanceSimulation,
}

impl LatencyContender {
    /// Returns the Tradewind nodes and the other installed proxies. The default node comes first.
    pub(super) fn all(references: bool) -> Result<Vec<LatencyContender>, AnyError> {
        let hedged = OwnNode { name: "tradewind-hedged", hedges: true, ..OwnNode::DEFAULT };
        let mut all = Vec::from([OwnNode::DEFAULT, hedged].map(LatencyContender::OwnNode));

        let flat = OTHERS.map(|text| (text.to_string(), false));
        for (text, is_tiered) in flat.into_iter().chain(tiered().map(|text| (text, true))) {
            let installed = Description::installed(vec![describe(&text, PER_TRY)?]).pop();
            all.extend(installed.map(|it| LatencyContender::Other {
                name: it.name,
                text,
                is_tiered,
            }));
        }

        if references {
            for policy in ["least_requests", "round_robin"] {
                all.push(LatencyContender::OwnNode(OwnNode {
                    name: policy,
                    policy,
                    hedges: false,
                }));
            }
        }

        Ok(all)
    }

    pub(super) fn name(&self) -> &str {
        match self {
            LatencyContender::OwnNode(node) => node.name,
            LatencyContender::Other { name, .. } => name,
        }
    }

    /// Whether the proxy takes part in scenarios whose targets are all in one region.
    pub(super) fn suits_one_region(&self) -> bool {
        !matches!(self, LatencyContender::Other { is_tiered: true, .. })
    }

    /// Starts the proxy in front of `targets`, with its own folder below `directory`. A tiered proxy
    /// prefers the nearest `primaries` of them.
    pub(super) fn start(
        &self,
        directory: &Path,
        targets: &[SimulatedTarget],
        primaries: usize,
        ours: &NodeSetup,
    ) -> Result<RunningProxy, AnyError> {
        match self {
            LatencyContender::OwnNode(node) => {
                ours.start(&directory.join(self.name()), targets, *node, None).map(|(node, _)| node)
            }
            LatencyContender::Other { text, .. } => {
                let far: Vec<SocketAddr> = targets.iter().map(|target| target.far).collect();
                let mut description = describe(text, PER_TRY)?;
                description.primaries = primaries;
                description.start(directory, &far)
            }
        }
    }

    /// Starts the proxy in front of `pods`, with its own folder below `directory`.
    pub(super) fn start_for_pods(
        &self,
        directory: &Path,
        pods: &[SocketAddr],
        ours: &NodeSetup,
    ) -> Result<RunningProxy, AnyError> {
        match self {
            LatencyContender::OwnNode(node) => {
                let own = directory.join(node.name);
                let rule = node.rule(pods, PER_TRY_OF_PODS);
                Ok(RunningProxy::node(ours.program.as_deref(), &own, &rule, &NODE_FLAGS)?.0)
            }
            LatencyContender::Other { text, .. } => {
                describe(text, PER_TRY_OF_PODS)?.start(directory, pods)
            }
        }
    }
}

impl OwnNode {
    pub(super) const DEFAULT: OwnNode =
        OwnNode { name: "tradewind", policy: "latency", hedges: false };

    /// Builds the node's rule. It has the timeouts and retries that all proxies share, and
    /// otherwise the defaults.
    fn rule(self, targets: &[SocketAddr], per_try: &str) -> String {
        let hedge = if self.hedges { ", hedge: true" } else { "" };
        let settings = format!(
            "balance: {{ policy: {} }}, timeouts: {{ connect: 1s, perTry: {per_try}, request: 10s }}, \
             retry: {{ attempts: 2, on: [connect_failure, '502', '503', '504']{hedge} }}, targets",
            self.policy
        );
        rule("bench", "", targets).replace("targets", &settings)
    }
}

impl NodeSetup {
    /// Starts a node in front of `targets`, and returns it with the address of its peer port.
    /// `seed` is the peer port of another node.
    pub(super) fn start(
        &self,
        directory: &Path,
        targets: &[SimulatedTarget],
        node: OwnNode,
        seed: Option<SocketAddr>,
    ) -> Result<(RunningProxy, SocketAddr), AnyError> {
        let at_node = self.distance == DistanceSimulation::Node;
        let address = |target: &SimulatedTarget| if at_node { target.near } else { target.far };
        let addresses: Vec<SocketAddr> = targets.iter().map(address).collect();
        let rule = node.rule(&addresses, PER_TRY);

        std::fs::create_dir_all(directory)?;
        let file = directory.join("distances.toml");
        std::fs::write(&file, distances(&addresses))?;

        let file = file.display().to_string();
        let seed = seed.map(|seed| format!("http://{seed}"));
        let mut settings = NODE_FLAGS.to_vec();
        if at_node {
            settings.extend(["--simulate", &file]);
        }
        settings.extend(seed.iter().flat_map(|seed| ["--seed", seed]));

        RunningProxy::node(self.program.as_deref(), directory, &rule, &settings)
    }
}

/// The other proxies as their users would configure them for several regions: they prefer the
/// nearest targets, and use the others when those are unhealthy.
///
/// nginx and HAProxy have one tier of backups. Envoy has a priority for each distance.
fn tiered() -> [String; 3] {
    [
        NGINX
            .replace("name = \"nginx\"", "name = \"nginx-backups\"")
            .replace("server {target};", "server {target} {backup};"),
        HAPROXY
            .replace("name = \"haproxy\"", "name = \"haproxy-backups\"")
            .replace("balance leastconn", "balance leastconn\n  option allbackups")
            .replace("{target} pool-max-conn", "{target} {backup} pool-max-conn"),
        ENVOY
            .replace("name = \"envoy\"", "name = \"envoy-priorities\"")
            .replace("priority: 0", "priority: {priority}"),
    ]
}

fn describe(text: &str, per_try: &str) -> Result<Description, AnyError> {
    Description::parse(&text.replace("{per_try}", per_try), "a built-in proxy description")
}

/// Builds the `--simulate` file, which gives a node the same distances to its targets as the other
/// proxies have.
fn distances(targets: &[SocketAddr]) -> String {
    let mut rtt = "[rtt]\n".to_string();
    let mut regions = "[regions]\n".to_string();
    for (number, (at, ms)) in targets.iter().zip(ROUND_TRIPS_MS).enumerate() {
        rtt += &format!("\"here-t{number}\" = \"{ms}ms\"\n");
        regions += &format!("\"{at}\" = \"t{number}\"\n");
    }
    rtt + &regions
}

const NGINX: &str = include_str!("nginx.toml");
const HAPROXY: &str = include_str!("haproxy.toml");
const ENVOY: &str = include_str!("envoy.toml");
const OTHERS: [&str; 4] = [NGINX, HAPROXY, ENVOY, include_str!("traefik.toml")];
const NODE_FLAGS: [&str; 6] = ["--access-log", "off", "--drain-delay", "1ms", "--region", "here"];
/// The timeout of an attempt.
const PER_TRY: &str = "2s";
/// The timeout of an attempt in the scenarios with pods. It equals the request timeout, because
/// requests for `/report` and waits in a queue take seconds.
const PER_TRY_OF_PODS: &str = "10s";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tiered_peers_keep_all_but_the_primaries_on_standby() {
        let directory = tempfile::tempdir().unwrap();
        let targets: Vec<SocketAddr> = (1..=8).map(|port| ([127, 0, 0, 1], port).into()).collect();
        let files = ["nginx.conf", "haproxy.cfg", "envoy.yaml"];

        for (text, file) in tiered().iter().zip(files) {
            // Only the configuration file matters here, so `true` runs instead of the proxy.
            let program = file.split('.').next().unwrap();
            let text = text.replace(&format!("\"{program}\", \"-"), "\"true\", \"-");
            let mut description = describe(&text, PER_TRY).unwrap();
            description.primaries = 4;
            description.start(directory.path(), &targets).unwrap();

            let path = directory.path().join(&description.name).join(file);
            let written = std::fs::read_to_string(path).unwrap();
            let is_standby = |target: &&SocketAddr| {
                let envoy_port = format!("port_value: {} ", target.port());
                let line = written
                    .lines()
                    .find(|line| {
                        line.contains(&format!(" {target} ")) || line.contains(&envoy_port)
                    })
                    .unwrap();
                line.contains(" backup")
                    || line.contains("priority:") && !line.contains("priority: 0")
            };
            let standbys: Vec<u16> =
                targets.iter().filter(is_standby).map(SocketAddr::port).collect();
            assert_eq!(standbys, [5, 6, 7, 8], "{written}");
        }
    }
}
