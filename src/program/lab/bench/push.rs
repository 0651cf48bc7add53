//! Measures the time from the push of a rule to the first request that the rule serves.
//!
//! Rules are pushed in two ways. An overlay goes directly to the node's peer port, without an
//! orchestrator or a disk. A normal write goes through an orchestrator, which syncs it to disk
//! first, so the time for a small synced write is measured too. A client polls over a keep-alive
//! connection until it gets the new response.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Instant;

use tradewind_client::api::{ClientWrite, OrchestratorClient};
use tradewind_client::output::say;
use tradewind_orchestrator::Orchestrator;

use super::machine::load;
use super::peers::RunningProxy;
use super::statistics::quantile;
use crate::build_info::local_orchestrator;
use crate::lab::load::{self as http, AnyError, LoadClientPool, RequestSet, request};

/// Measures `pushes` pushes for each rule count in `rules`.
pub(super) async fn run(rules: &[usize], pushes: usize, directory: &Path) -> Result<(), AnyError> {
    // Measure pushes directly to the node.
    say!("rules      time from push to first request served, {pushes} pushes");
    say!("                  p50        p99       last   the push answered, p50");
    for count in rules {
        let text: String = (1..*count).map(filler).chain([READINESS_RULE.to_string()]).collect();
        let own = directory.join(format!("node-{count}"));
        let (node, control) = RunningProxy::node(None, &own, &text, &["--access-log", "off"])?;
        let mut operator = Operator::new(control);
        measure(&node, *count, pushes, None, async |rule| operator.push(&rule, "1h").await).await?;
    }

    // Measure pushes through an orchestrator.
    say!("through the orchestrator                                  a write of 4 KiB synced, p50");
    for count in rules {
        let own = directory.join(format!("orchestrated-{count}"));
        let orchestrator = Orchestrator::start(local_orchestrator(own.join("store"))).await?;
        let url = format!("http://{}", orchestrator.grpc_addr());
        let client = OrchestratorClient::connect(&url, None).await?;
        let all: Vec<String> =
            (1..*count).map(filler).chain([READINESS_RULE.to_string()]).collect();
        apply_all(&client, &all).await?;

        // The node needs a rules file, so give it one with a rule that no request matches.
        let settings = ["--access-log", "off", "--orchestrator", &url];
        let (node, _) = RunningProxy::node(None, &own, &filler(0), &settings)?;
        let push = async |rule: String| {
            client.apply(&ClientWrite::all_of(&rule)?, false).await?;
            Ok(())
        };
        measure(&node, *count, pushes, Some(&own), push).await?;

        drop(node);
        orchestrator.shutdown().await;
    }

    say!("final load average {}", load());
    Ok(())
}

/// Writes rules in commits of up to 5,000.
pub(super) async fn apply_all(
    client: &OrchestratorClient,
    rules: &[String],
) -> Result<(), AnyError> {
    for some in rules.chunks(5_000) {
        client.apply(&ClientWrite::all_of(&some.concat())?, false).await?;
    }
    Ok(())
}

/// Pushes a rule repeatedly, polls until each version is served, and prints the times. With `disk`,
/// also times a synced write in that directory before each push.
async fn measure(
    node: &RunningProxy,
    rules: usize,
    pushes: usize,
    disk: Option<&Path>,
    mut push: impl AsyncFnMut(String) -> Result<(), AnyError>,
) -> Result<(), AnyError> {
    node.process
        .wait_until_up(&LoadClientPool::new(node.at, &RequestSet::get("up", "/", Some(2))))
        .await?;
    let mut client = http::LoadClient::new(node.at.to_string(), None);
    let ask = request("GET", "/", "push.example", "");
    let millis = |since: Instant| since.elapsed().as_secs_f64() * 1e3;

    let [mut served, mut answered, mut synced] = [const { Vec::new() }; 3];
    for number in 0..pushes {
        if let Some(disk) = disk {
            let mut file = std::fs::File::create(disk.join("synced"))?;
            let begun = Instant::now();
            file.write_all(&[0; 4 << 10])?;
            file.sync_data()?;
            synced.push(millis(begun));
        }

        // Build a rule whose response shows which push it came from.
        let answer = number.to_string();
        let rule = format!(
            "{{\"pushed\":{{\"data\":{{\"match\":{{\"hosts\":[\"push.example\"]}},\
             \"respond\":{{\"body\":\"{answer}\"}}}}}}}}"
        );

        // Time the push, and poll until the new response is served.
        let begun = Instant::now();
        push(rule).await?;
        answered.push(millis(begun));
        while client.exchange(&ask).await?.body != answer.as_bytes() {}
        served.push(millis(begun));
    }

    // Print the quantiles.
    for each in [&mut served, &mut answered, &mut synced] {
        each.sort_by(f64::total_cmp);
    }
    let [p50, p99, last] = [0.5, 0.99, 1.0].map(|share| quantile(&served, share));
    let answered = quantile(&answered, 0.5);

    let synced = disk.map(|_| format!("{:14.2} ms", quantile(&synced, 0.5))).unwrap_or_default();
    say!("{rules:8} {p50:9.2} ms {p99:7.2} ms {last:7.2} ms {answered:14.2} ms{synced}");
    Ok(())
}

/// Writes rules at a node's peer port, one after the other.
pub(super) struct Operator(http::LoadClient);

impl Operator {
    pub(super) fn new(control: SocketAddr) -> Operator {
        Operator(http::LoadClient::new(control.to_string(), None))
    }

    /// Writes overlays, which are rules for this node only: a JSON object of rules by id.
    pub(super) async fn push(&mut self, rules: &str, ttl: &str) -> Result<(), AnyError> {
        let path = format!("/v1/configuration?scope=node&ttl={ttl}");
        let answer = self.0.exchange(&request("POST", &path, "127.0.0.1", rules)).await?;
        if !(200..300).contains(&answer.status) {
            let said = String::from_utf8_lossy(answer.body);
            return Err(format!("a push failed with status {}: {said}", answer.status).into());
        }
        Ok(())
    }
}

/// A rule that no request matches.
fn filler(number: usize) -> String {
    format!(
        "---\nid: r{number}\ndata: {{ match: {{ hosts: [h{number}.example] }}, \
         respond: {{ body: x }} }}\n"
    )
}

/// A catch-all rule, whose response shows that the node's initial rules are active.
const READINESS_RULE: &str = "---\nid: up\ndata: { respond: { body: up } }\n";
