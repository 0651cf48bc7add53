//! `tradewind tap`: shows a live sample of the fleet's requests.

use clap::Args;
use serde_json::Value;
use tokio::sync::mpsc;
use tradewind_client::escape::one_line;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output;
use tradewind_client::output::Format;
use tradewind_model::network::Network;

use crate::cli::completion;
use crate::cli::connection::ClientArguments;
use crate::cli::json::{encode, word};

#[derive(Debug, Args)]
pub(crate) struct TapArguments {
    /// Show only requests handled by this rule, or refused by this rule or site
    #[arg(long, add = completion::rules())]
    rule: Option<String>,
    /// Show only requests for this host
    #[arg(long)]
    host: Option<String>,
    /// Show only requests of this tenant
    #[arg(long)]
    tenant: Option<String>,
    /// Show only requests from this client address or network, such as 203.0.113.7 or 10.0.0.0/8
    #[arg(long = "client", value_name = "ADDRESS", value_parser = network)]
    client_network: Option<Network>,
    /// Show only responses with this status, such as 404 or 5xx
    #[arg(long)]
    status: Option<String>,
    /// The maximum number of requests to show per second
    #[arg(long, default_value_t = 20)]
    rate: usize,
    #[command(flatten)]
    client: ClientArguments,
}

/// Shows requests until Ctrl-C.
pub(crate) async fn run(arguments: &TapArguments) -> Result<(), CommandFailure> {
    let nodes = arguments.client.nodes(MAX_NODES).await?;
    let path = request_path(arguments, nodes.len());

    // Follow each node in a task of its own, and merge their requests into one queue.
    let (requests, mut received) = mpsc::channel(QUEUE_CAPACITY);
    let mut following = tokio::task::JoinSet::new();
    for (name, node) in nodes {
        let requests = requests.clone();
        let path = path.clone();
        following.spawn(async move {
            let handle = |mut request: Value| {
                request["node"] = name.clone().into();
                // Requests are dropped if the output cannot keep up.
                let _ = requests.try_send(request);
            };
            let ended = node.events(&path, handle).await;
            ended.err().map(|failure| (name, failure))
        });
    }
    drop(requests);

    // Print requests until the streams of all nodes have ended.
    let mut last = CommandFailure::failed("tap stream closed by all nodes");
    loop {
        tokio::select! {
            Some(request) = received.recv() => show(&request, arguments.client.fleet.output)?,
            Some(ended) = following.join_next() => {
                if let Ok(Some((node, failure))) = ended {
                    eprintln!("{node}: {}", one_line(failure.reason()));
                    last = failure;
                }
            }
            else => return Err(last),
        }
    }
}

/// Builds the path and query of a node's request stream. The nodes share `--rate` equally.
fn request_path(arguments: &TapArguments, node_count: usize) -> String {
    let mut path = format!("/v1/requests?rate={}", arguments.rate.div_ceil(node_count));

    let client = arguments.client_network.map(|network| network.to_string());
    let filters = [
        ("rule", &arguments.rule),
        ("host", &arguments.host),
        ("tenant", &arguments.tenant),
        ("client", &client),
        ("status", &arguments.status),
    ];
    for (name, value) in filters {
        if let Some(value) = value {
            path.push_str(&format!("&{name}={}", encode(value)));
        }
    }
    path
}

fn network(text: &str) -> Result<Network, &'static str> {
    Network::parse(text)
        .ok_or("expected an address or a network, such as 203.0.113.7 or 10.0.0.0/8")
}

/// Prints a request. In the table format, this is one line, cut to the width of the terminal.
fn show(request: &Value, format: Format) -> Result<(), CommandFailure> {
    output::print_event(format, request, || {
        let width = output::terminal().map_or(usize::MAX, |(columns, _)| columns.into());
        line(request).chars().take(width).collect()
    })
}

fn line(request: &Value) -> String {
    let node = word(request, "node");
    if let Some(skipped) = request["skipped"].as_u64() {
        return one_line(&format!("{node}: {skipped} more requests")).into_owned();
    }

    let time = word(request, "time");
    let time = time.get(11..19).unwrap_or_default();
    let [method, host, path, rule] =
        ["method", "host", "path", "rule"].map(|name| word(request, name));
    let status = &request["status"];
    let ms = request["duration_ms"].as_f64().unwrap_or_default();

    // These details precede the URL, because a long line is cut to the width of the terminal.
    let cause = refusal(request).or_else(|| failure(request)).unwrap_or_default();
    let target = target(request).unwrap_or_default();
    let cache = request["cache"].as_str().map(|it| format!("[cache {it}] ")).unwrap_or_default();
    let port = request["port"].as_str().map(|it| format!("[port {it}] ")).unwrap_or_default();
    let tenant = request["tenant"].as_str().map(|it| format!("[tenant {it}] ")).unwrap_or_default();
    let internal =
        request["internal_rule"].as_str().map(|it| format!("> {it} ")).unwrap_or_default();
    let replay = if request["replays"].is_u64() { "[replayed] " } else { "" };

    let text = format!(
        "{time} {node} {status} {ms:.0} ms {rule} {internal}{replay}{tenant}{port}{target}{cause}{cache}{method} {host}{path}"
    );
    one_line(&text).into_owned()
}

/// Formats the target and replica of a request, such as `-> shop.internal:8080 (10.0.0.7) `.
fn target(request: &Value) -> Option<String> {
    let (_, authority) = request["target"].as_str()?.split_once("://")?;
    let replica = request["replica"].as_str().map(|it| format!("({it}) ")).unwrap_or_default();
    Some(format!("-> {authority} {replica}"))
}

/// Formats why a request failed, such as `[connection_refused] ` or `[gRPC status 15] `.
fn failure(request: &Value) -> Option<String> {
    if let Some(error) = request["error_detail"].as_str().or(request["error"].as_str()) {
        return Some(format!("[{error}] "));
    }
    let status = request["grpc_status"].as_u64().filter(|status| *status != 0)?;
    Some(format!("[gRPC status {status}] "))
}

/// Formats why a request was refused, such as `[203.0.113.7 refused by basicAuth of office:
/// wrong_password] `.
fn refusal(request: &Value) -> Option<String> {
    let cause = request["refusal"].as_str()?;
    let by = match (request["filter"].as_str(), request["refused_by"].as_str()) {
        (Some(filter), Some(id)) => format!(" by {filter} of {id}"),
        (None, Some(id)) => format!(" by {id}"),
        (_, None) => String::new(),
    };
    let detail = match request["auth_failure"].as_str().or(request["limit"].as_str()) {
        Some(reason) => format!(": {reason}"),
        None if request["filter"].is_string() => String::new(),
        None => format!(": {cause}"),
    };

    Some(format!("[{} refused{by}{detail}] ", word(request, "client")))
}

const MAX_NODES: usize = 100;
/// The capacity of the queue of requests to print.
const QUEUE_CAPACITY: usize = 256;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tap_prints_one_line_per_request() {
        let request = json!({
            "time": "2026-03-01T12:00:00.104Z", "node": "fra1", "method": "GET", "status": 200,
            "host": "shop.example", "path": "/a\nb", "rule": "shop", "duration_ms": 4.3,
        });
        let expected = "12:00:00 fra1 200 4 ms shop GET shop.example/a\\u000ab";
        assert_eq!(line(&request), expected);
        assert_eq!(line(&json!({ "node": "fra1", "skipped": 7 })), "fra1: 7 more requests");
    }

    #[test]
    fn tap_shows_target_and_cause_of_failure() {
        let mut request =
            json!({ "target": "http://web:80", "replica": "10.0.0.7", "grpc_status": 0 });
        assert!(!line(&request).contains('['));
        request["grpc_status"] = 14.into();
        assert!(line(&request).contains("-> web:80 (10.0.0.7) [gRPC status 14] "));
        request["error"] = "connection_refused".into();
        assert!(line(&request).contains("(10.0.0.7) [connection_refused] "));
    }

    #[test]
    fn tap_shows_which_filter_refused_request() {
        let shown = |mut request: Value| {
            request["client"] = "10.0.0.7".into();
            refusal(&request).unwrap()
        };
        let denied = json!({ "refusal": "access", "refused_by": "office", "filter": "access" });
        assert_eq!(shown(denied), "[10.0.0.7 refused by access of office] ");
        let expired = json!({
            "refusal": "authentication", "refused_by": "api", "filter": "jwt",
            "auth_failure": "token_expired",
        });
        assert_eq!(shown(expired), "[10.0.0.7 refused by jwt of api: token_expired] ");
        assert_eq!(shown(json!({ "refusal": "no_rule" })), "[10.0.0.7 refused: no_rule] ");
    }
}
