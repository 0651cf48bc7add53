//! The flags of `sync` for one service in several clusters: `--pools`, `--region`, `--via` and `--node`.

use clap::Args;
use tradewind_client::http::check_url;
use tradewind_import::placement::TargetPlacement;
use tradewind_model::limits::LABEL_BYTES;
use tradewind_model::rule::pool::PoolName;
use tradewind_rules::syntax::text;

#[derive(Debug, Args)]
pub(crate) struct PoolArguments {
    /// Add each service's endpoints to a pool under this name. Services with the same name are
    /// merged across all clusters or Docker hosts that share this pool name
    #[arg(long, env = "TRADEWIND_POOLS", value_name = "NAME", value_parser = pools)]
    pools: Option<String>,
    /// The region of the pods or containers. With --pools, nodes in that region prefer the routes
    /// from this source
    #[arg(long, env = "TRADEWIND_SYNC_REGION", value_parser = region)]
    region: Option<String>,
    /// Connect to the targets only from nodes in --region, which relay requests from other regions
    #[arg(
        long,
        env = "TRADEWIND_VIA",
        value_name = "region",
        value_parser = ["region"],
        hide_possible_values = true,
        requires = "region"
    )]
    via: Option<String>,
    /// The peer port of a node to write pools to while no orchestrator is reachable. The first
    /// reachable URL is used (repeatable)
    #[arg(
        long,
        env = "TRADEWIND_SYNC_NODE",
        value_name = "URL",
        value_delimiter = ',',
        value_parser = node_url,
        requires = "pools"
    )]
    pub(super) node: Vec<String>,
}

impl PoolArguments {
    pub(super) fn placement(&self) -> TargetPlacement {
        TargetPlacement {
            pools: self.pools.clone(),
            region: self.region.clone(),
            is_relayed: self.via.is_some(),
            zones: None,
        }
    }
}

fn pools(name: &str) -> Result<String, String> {
    match PoolName::parse(name) {
        Some(_) if name.len() <= LABEL_BYTES => Ok(name.to_owned()),
        _ => Err(format!(
            "expected a name such as prod: 1 to {LABEL_BYTES} characters from a-z, 0-9 \
         and -_./ that start and end with a letter or digit"
        )),
    }
}

fn region(name: &str) -> Result<String, &'static str> {
    text::label(name)
        .map_err(|_| "expected the --region of the nodes closest to the targets, such as fra")
}

fn node_url(url: &str) -> Result<String, &'static str> {
    // Accept `https://` too, because with a personal token either scheme means TLS. Without such a
    // token, the client refuses `https://` later.
    check_url(&url.replacen("https://", "http://", 1), "")
        .map_err(|_| "expected the URL of a node's peer port, such as http://10.1.0.5:7500")?;
    Ok(url.to_owned())
}
