//! The proxies that are compared, in front of eight targets each.
//!
//! The others' configurations are the files beside this one. What requests may take and how often
//! they are tried is the same for all; what to do about a target in trouble is each one's own.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::ValueEnum;

use super::targets::{ROUND_TRIPS_MS, Target};
use crate::lab::bench::peers::{Description, Peer, rule};
use crate::lab::load::AnyError;

/// Where the distance to the targets is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Distance {
    /// In the Tradewind node, where connecting is delayed too; for other proxies in the targets
    Node,
    /// In the targets for every proxy, so that connecting takes no time
    Target,
}

/// A proxy that takes part.
pub(super) enum Contender {
    /// This program, with a policy.
    OwnNode(&'static str),
    /// Another one, described for targets in any number.
    Other(Description),
}

/// How nodes of ours are started.
#[derive(Clone, Debug)]
pub(super) struct NodeSetup {
    pub(super) program: Option<PathBuf>,
    pub(super) distance: Distance,
}

impl Contender {
    /// Our node first, and the installed ones of the other proxies.
    pub(super) fn all(references: bool) -> Result<Vec<Contender>, AnyError> {
        let parse = |text| Description::parse(text, "a description of our own");
        let others =
            OTHERS.into_iter().map(parse).collect::<Result<Vec<Description>, AnyError>>()?;
        let mut all = vec![Contender::OwnNode("latency")];
        all.extend(Description::installed(others).into_iter().map(Contender::Other));
        if references {
            all.extend(["least_requests", "round_robin"].map(Contender::OwnNode));
        }
        Ok(all)
    }

    pub(super) fn name(&self) -> &str {
        match self {
            Contender::OwnNode("latency") => "tradewind",
            Contender::OwnNode(policy) => policy,
            Contender::Other(description) => &description.name,
        }
    }

    /// Starts it, with a folder of its own below `directory`.
    pub(super) fn start(
        &self,
        directory: &Path,
        targets: &[Target],
        ours: &NodeSetup,
    ) -> Result<Peer, AnyError> {
        match self {
            Contender::OwnNode(policy) => ours
                .start(&directory.join(self.name()), targets, policy, None)
                .map(|(node, _)| node),
            Contender::Other(description) => {
                let far: Vec<SocketAddr> = targets.iter().map(|target| target.far).collect();
                description.start(directory, &far)
            }
        }
    }
}

impl NodeSetup {
    /// A node in front of these targets; it, and where its operators reach it. `seed` is the peer
    /// port of another one.
    pub(super) fn start(
        &self,
        directory: &Path,
        targets: &[Target],
        policy: &str,
        seed: Option<SocketAddr>,
    ) -> Result<(Peer, SocketAddr), AnyError> {
        let at_node = self.distance == Distance::Node;
        let address = |target: &Target| if at_node { target.near } else { target.far };
        let addresses: Vec<SocketAddr> = targets.iter().map(address).collect();
        // Its defaults, but for what all proxies have in common.
        let rule = rule("bench", "", &addresses).replace(
            "targets",
            &format!(
                "balance: {{ policy: {policy} }}, timeouts: {{ connect: 1s, perTry: 2s, request: \
                 10s }}, retry: {{ attempts: 2, on: [connect_failure, '502', '503', '504'] }}, \
                 targets"
            ),
        );
        std::fs::create_dir_all(directory)?;
        let file = directory.join("distances.toml");
        std::fs::write(&file, distances(&addresses))?;
        let (file, seed) = (file.display().to_string(), seed.map(|seed| format!("http://{seed}")));
        let mut settings = vec!["--access-log", "off", "--drain-delay", "1ms", "--region", "here"];
        if at_node {
            settings.extend(["--simulate", &file]);
        }
        settings.extend(seed.iter().flat_map(|seed| ["--seed", seed]));
        Peer::node(self.program.as_deref(), directory, &rule, &settings)
    }
}

/// A node of ours is as far from its targets as they are from the other proxies.
fn distances(targets: &[SocketAddr]) -> String {
    let (mut rtt, mut regions) = ("[rtt]\n".to_string(), "[regions]\n".to_string());
    for (number, (at, ms)) in targets.iter().zip(ROUND_TRIPS_MS).enumerate() {
        rtt += &format!("\"here-t{number}\" = \"{ms}ms\"\n");
        regions += &format!("\"{at}\" = \"t{number}\"\n");
    }
    rtt + &regions
}

const OTHERS: [&str; 2] = [include_str!("nginx.toml"), include_str!("haproxy.toml")];
