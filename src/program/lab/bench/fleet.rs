//! Measures the time from the write of one rule until the last of many followers has it.
//!
//! The time includes the orchestrator's commit with fsync and its signature. Followers verify each
//! delta, and report their position.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Instant;

use tradewind_client::api::{ClientWrite, OrchestratorClient};
use tradewind_client::output::say;
use tradewind_orchestrator::Orchestrator;

use super::followers::SimulatedFleet;
use super::machine::load;
use super::peers;
use super::push::apply_all;
use super::statistics::median;
use crate::build_info::local_orchestrator;
use crate::lab::load::AnyError;

pub(super) async fn run(
    (count, rules, rounds): (usize, usize, usize),
    directory: &Path,
) -> Result<(), AnyError> {
    // Start an orchestrator with the initial rules.
    let orchestrator = Orchestrator::start(local_orchestrator(directory)).await?;
    let url = format!("http://{}", orchestrator.grpc_addr());
    let client = OrchestratorClient::connect(&url, None).await?;
    apply_all(&client, &(0..rules).map(|number| rule(number, 0)).collect::<Vec<_>>()).await?;

    // Start the followers, and wait until they have those rules.
    let begun = Instant::now();
    let mut followers = SimulatedFleet::start(&url, count, None);
    followers.wait_for(1, begun).await?;

    // Change one rule in each round, and time its propagation.
    let mut stats = [const { Vec::new() }; 4];
    for round in 1..=rounds {
        let write = ClientWrite::all_of(&rule(round % rules.max(1), round))?;
        let begun = Instant::now();
        let position = client.apply(&write, false).await?.position;
        let answered = begun.elapsed().as_secs_f64() * 1e3;

        let revision = position.map_or(0, |at| at.revision.0);
        let [p50, p99, last] = followers.wait_for(revision, begun).await?;
        let round = [p50, p99, last, answered];
        for (all, metric) in stats.iter_mut().zip(round) {
            all.push(metric);
        }
    }

    let [p50, p99, last, answered] = stats.each_mut().map(|all| median(all));
    say!("{count} followers in this process, {rules} rules, medians of {rounds} rounds:");
    say!(
        "p50 {p50:.1} ms, p99 {p99:.1} ms, last {last:.1} ms; write acknowledged after \
         {answered:.1} ms"
    );
    say!("final load average {}", load());

    orchestrator.shutdown().await;
    Ok(())
}

/// Returns the rule with this `number`. Its targets differ in each round.
fn rule(number: usize, round: usize) -> String {
    let targets = [1, 2].map(|host| SocketAddr::from(([10, 0, 0, host], 80 + round as u16)));
    peers::rule(&format!("rule-{number}"), &format!("h{number}.example"), &targets)
}
