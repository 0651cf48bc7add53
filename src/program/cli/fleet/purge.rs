//! `tradewind purge`: removes responses from the caches of all nodes, and lists recent purges.

use clap::Args;
use http::Method;
use serde_json::{Value, json};
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_control::messages::purges::request::PurgeFields;
use tradewind_model::text::plural::plural;
use tradewind_rules::syntax::quantity::parse_duration;

use crate::cli::author::default_author;
use crate::cli::connection::ClientArguments;
use crate::cli::json::word;

/// The advice for a purge that fails at the orchestrator.
const PURGE_AT_NODE_ADVICE: &str =
    "send the purge to any node instead with --node http://HOST:7500";

#[derive(Debug, Args)]
pub(crate) struct PurgeArguments {
    /// Purge these URLs, or HOST/PATH, for all schemes, ports and variants. A URL without a query
    /// string matches any query string
    #[arg(value_name = "URL")]
    urls: Vec<String>,
    /// The host for --prefix, --tag and --all, such as shop.example.com or '*.example.com'. '*'
    /// matches every host that your token may purge (repeatable)
    #[arg(long, value_name = "HOST")]
    host: Vec<String>,
    /// Purge this path and everything below it, matching whole path segments (repeatable)
    #[arg(long, value_name = "PATH")]
    prefix: Vec<String>,
    /// Purge the responses with this tag in Cache-Groups, Surrogate-Key, Cache-Tag or xkey
    /// (repeatable)
    #[arg(long)]
    tag: Vec<String>,
    /// Purge all cached responses for the selected hosts
    #[arg(long)]
    all: bool,
    /// Mark responses as stale instead of removing them, so that they can still be revalidated, or
    /// served if the targets fail
    #[arg(long)]
    soft: bool,
    /// Wait until all connected nodes have applied the purge; exit code 3 on timeout
    #[arg(long)]
    wait: bool,
    /// How long to wait, up to 25s [default: 20s]
    #[arg(long, requires = "wait")]
    timeout: Option<String>,
    /// Show the last 100 purges
    #[arg(long, conflicts_with_all = ["urls", "host", "prefix", "tag", "all", "soft", "wait"])]
    list: bool,
    /// The author of the purge [default: your user name and host name, such as anna@laptop]
    #[arg(long, env = "TRADEWIND_AUTHOR", value_name = "NAME")]
    author: Option<String>,
    #[command(flatten)]
    client: ClientArguments,
}

pub(crate) async fn run(arguments: &PurgeArguments) -> Result<(), CommandFailure> {
    let client = &arguments.client;
    if arguments.list {
        return list(client).await;
    }

    let fields = arguments.fields()?;
    let request = fields.parse().map_err(|invalid| {
        CommandFailure::usage(invalid.to_string()).next(
            "run tradewind purge URL, or tradewind purge --host HOST with --prefix PATH, --tag TAG \
             or --all",
        )
    })?;

    // Send the purge to the node given by `--node`, or else to the orchestrator.
    let response = match client.node_to_write().await? {
        Some(node) => node.json(Method::POST, "/v1/purge", Some(&json!(fields))).await?,
        None => {
            let orchestrator = client.fleet.connect_to_write().await.map_err(suggest_node)?;
            orchestrator
                .purge(fields)
                .await
                .map_err(|failure| failure.or_next(PURGE_AT_NODE_ADVICE))?
                .json()
        }
    };

    output::print(client.fleet.output, &response, || summary(request.purges.len(), &response))?;
    for tag in arguments.tag.iter().filter(|tag| tag.contains([',', ' '])) {
        eprintln!(
            "warning: {tag:?} was treated as a single tag; repeat --tag to purge multiple tags"
        );
    }
    for warning in texts(&response["warnings"]) {
        eprintln!("warning: {warning}");
    }

    // Fail if `--wait` has timed out.
    let progress = &response["progress"];
    if progress["complete"] == false {
        let cause = format!("{} did not confirm the purge in time", nodes(progress, "waiting"));
        return Err(CommandFailure::not_met(cause).next(
            "the purge is still propagating to these nodes; check their state with `tradewind \
             status`",
        ));
    }
    Ok(())
}

impl PurgeArguments {
    fn fields(&self) -> Result<PurgeFields, CommandFailure> {
        let timeout = self.timeout.as_deref().map(parse_duration).transpose();
        let timeout = timeout
            .map_err(|invalid| CommandFailure::usage(format!("--timeout: {}", invalid.detail)))?;
        // Send an explicit timeout as at least 1 ms, because the server takes 0 to mean its
        // default.
        let timeout_ms = timeout.map_or(0, |timeout| timeout.as_millis().max(1));

        Ok(PurgeFields {
            urls: self.urls.iter().map(|url| with_scheme(url)).collect(),
            hosts: self.host.clone(),
            prefixes: self.prefix.clone(),
            tags: self.tag.clone(),
            all: self.all,
            soft: self.soft,
            wait: self.wait,
            timeout_ms: u32::try_from(timeout_ms).unwrap_or(u32::MAX),
            author: self.author.clone().unwrap_or_else(default_author),
        })
    }
}

/// Adds `http://` to `HOST/PATH`. A bare host stays invalid, because it could mean one page or the
/// whole host.
fn with_scheme(url: &str) -> String {
    match url.split_once('/') {
        Some((host, _)) if !host.is_empty() && !host.ends_with(':') => format!("http://{url}"),
        _ => url.to_owned(),
    }
}

fn suggest_node(failure: CommandFailure) -> CommandFailure {
    if failure.is_usage() {
        return failure;
    }
    failure.next(PURGE_AT_NODE_ADVICE)
}

fn summary(purges: usize, response: &Value) -> String {
    let issued = format!("issued {}", plural(purges, "purge"));
    let progress = &response["progress"];
    let Some(applied) = progress["applied"].as_u64() else { return issued };

    let mut lines = vec![format!("{issued}; applied on {}", plural(applied, "node"))];
    let count = |key: &str| progress[key].as_u64().unwrap_or_default();
    if progress["byNeighbours"] == true {
        let found = applied + count("waiting") + count("absent");
        let found = plural(found, "node");
        lines
            .push(format!("purged without an orchestrator; discovered {found} through neighbours"));
    }

    if count("absent") > 0 {
        lines.push(format!(
            "unreachable nodes (will apply the purge on reconnect): {}",
            nodes(progress, "absent")
        ));
    }

    output::lines(lines)
}

/// Lists the nodes that are in `state`, such as `2 nodes (fra1, sin1)`.
fn nodes(progress: &Value, state: &str) -> String {
    const MAX_NAMES: usize = 20;
    let count = progress[state].as_u64().unwrap_or_default();
    let mut names = texts(&progress[format!("{state}Nodes").as_str()]);
    if count > MAX_NAMES as u64 {
        names.truncate(MAX_NAMES);
        names.push("...");
    }
    format!("{} ({})", plural(count, "node"), names.join(", "))
}

async fn list(client: &ClientArguments) -> Result<(), CommandFailure> {
    let purges = match client.node().await? {
        Some(node) => node.get("/v1/purges").await?["purges"].take(),
        None => client.connect_or_suggest_node("purge --list").await?.purges().await?,
    };

    output::print(client.fleet.output, &json!({ "purges": purges }), || {
        let rows = purges.as_array().into_iter().flatten().map(row);
        let rows: Vec<Vec<String>> = rows.collect();
        if rows.is_empty() {
            return "no recent purges".to_owned();
        }
        output::table(&["TIME", "HOSTS", "PURGE", "RULES", "AUTHOR", "NODE"], rows)
    })
}

fn row(purge: &Value) -> Vec<String> {
    let hosts = texts(&purge["hosts"]).join(", ");
    let soft = if purge["soft"] == true { "soft: " } else { "" };
    let text = |key: &str| purge[key].as_str().unwrap_or_default().to_owned();
    let rules = texts(&purge["rulePrefixes"]).into_iter().map(|prefix| format!("{prefix}*"));

    vec![
        output::time(purge["at"].as_u64().unwrap_or_default()),
        if hosts.is_empty() { "*".to_owned() } else { hosts },
        format!("{soft}{} {}", word(purge, "kind"), text("value")).trim_end().to_owned(),
        rules.collect::<Vec<_>>().join(", "),
        text("author"),
        text("node"),
    ]
}

fn texts(list: &Value) -> Vec<&str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}
