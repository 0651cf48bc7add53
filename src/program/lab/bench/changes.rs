//! Measures how rule changes under load affect the requests and WebSockets of other rules.
//!
//! Clients send requests at a fixed rate to one rule, and hold WebSockets open on another. Further
//! rules change continuously, through overlays (temporary writes) at the node's peer port. Each
//! round has four phases:
//!
//! 1. No changes.
//! 2. Changes.
//! 3. The same changes at a second node without clients, to show the effect of machine load.
//! 4. No changes again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::say;

use super::machine::{load, stolen};
use super::origin;
use super::peers::{RunningProxy, rule};
use super::push::Operator;
use super::statistics::{MedianRange, pooled, quantile};
use super::websockets::HeldWebSockets;
use crate::lab::load::{
    AnyError, Arrivals, LoadClient, LoadClientPool, LoadProfile, RequestSet, request,
};
use crate::lab::ports::free_ports;

#[derive(Clone, Debug, Args)]
pub(crate) struct ChangesArguments {
    /// Number of rule changes per second
    #[arg(long, default_value_t = 1_000.0)]
    changes: f64,
    /// Number of rules to change per POST request; increase it if single-rule requests cannot keep up
    #[arg(long, default_value_t = 1)]
    batch: usize,
    /// Number of rules to change in rotation
    #[arg(long, default_value_t = 1_000)]
    rules: usize,
    /// Duration of each phase, in seconds
    #[arg(long, default_value_t = 20)]
    seconds: u64,
    /// Number of times to run all phases
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// Requests per second to send to an unchanged rule
    #[arg(long, default_value_t = 2_000.0)]
    rate: f64,
    /// Number of client connections
    #[arg(long, default_value_t = 64)]
    connections: usize,
    /// Number of WebSockets to keep open through a second unchanged rule
    #[arg(long, default_value_t = 10_000)]
    websockets: usize,
    /// Number of WebSockets that send messages continuously
    #[arg(long, default_value_t = 100)]
    talking: usize,
}

/// The results of one phase.
struct PhaseResults {
    /// The request latencies in milliseconds, sorted.
    times: Vec<f64>,
    /// The WebSocket echo latencies in milliseconds, sorted.
    echoes: Vec<f64>,
    errors: usize,
    resident_mib: f64,
    descriptors: f64,
    /// Whether the hypervisor stole little CPU time, as far as the system reports it.
    is_calm: bool,
    /// Rule changes per second.
    changed: f64,
    /// The number of rules whose last change is not in effect.
    stale: usize,
}

/// The node under test, and its clients.
struct ChangesBench<'a> {
    arguments: &'a ChangesArguments,
    node: &'a RunningProxy,
    held: HeldWebSockets,
    clients: Arc<LoadClientPool>,
    steady: SocketAddr,
}

/// Runs the benchmark and prints the results. Fails if a request fails, a WebSocket closes or a
/// change is lost.
pub(super) async fn run(arguments: &ChangesArguments, directory: &Path) -> Result<(), AnyError> {
    let least = OPERATORS * arguments.batch.max(1);
    if arguments.batch == 0 || arguments.rules < least {
        return Err(CommandFailure::usage(format!("--rules must be at least {least}")).into());
    }

    // Start the origins, the node under test, and a second node without clients.
    let steady = origin::start(RESPONSE_BYTES).await?;
    let [sockets] = free_ports()?;
    let _sockets = origin::spawn(&directory.join("origin"), sockets, 0).await?;
    let text = rules(arguments.rules, steady, sockets);
    let settings = ["--access-log", "off"];
    let (node, control) = RunningProxy::node(None, &directory.join("node"), &text, &settings)?;
    let (other, elsewhere) = RunningProxy::node(None, &directory.join("other"), &text, &settings)?;

    let requests = RequestSet::get(STEADY, "/", Some(RESPONSE_BYTES));
    for node in [&node, &other] {
        node.process.wait_until_up(&LoadClientPool::new(node.at, &requests)).await?;
    }

    // Open the WebSockets.
    let count = arguments.websockets;
    let begun = Instant::now();
    let (single, shared) = split(count, arguments.connections);
    let mut held =
        HeldWebSockets::open(node.at, SOCKETS, (single, shared), arguments.talking).await?;
    let first = held.echo_all().await;
    let took = begun.elapsed().as_secs_f64();
    say!("\n{count} WebSockets ({shared} over HTTP/2): {first} echoed within {took:.1} s");

    let clients = LoadClientPool::new(node.at, &requests);
    let before = load();
    let mut site = ChangesBench { arguments, node: &node, held, clients, steady };
    // This warm-up phase opens the connections and lets buffers grow. Its results are discarded.
    site.phase(None, Duration::from_secs(2)).await?;

    // Measure the four phases in each round.
    let length = Duration::from_secs(arguments.seconds);
    let mut rounds = Vec::new();
    for _ in 0..arguments.rounds.max(1) {
        rounds.push([
            site.phase(None, length).await?,
            site.phase(Some((control, node.at)), length).await?,
            site.phase(Some((elsewhere, other.at)), length).await?,
            site.phase(None, length).await?,
        ]);
    }
    let last = site.held.echo_all().await;

    // Print all rounds, and then those that the hypervisor did not disturb.
    print("all", &rounds.iter().collect::<Vec<_>>());
    let is_calm = |round: &&[PhaseResults; 4]| round.iter().all(|phase| phase.is_calm);
    let calm: Vec<_> = rounds.iter().filter(is_calm).collect();
    if !calm.is_empty() && calm.len() < rounds.len() {
        print("calm", &calm);
    }
    say!("load average: {before} before, {} after", load());

    // Fail if a request, a WebSocket or a change was lost.
    let sum =
        |metric: fn(&PhaseResults) -> usize| rounds.iter().flatten().map(metric).sum::<usize>();
    let failed = sum(|phase| phase.errors);
    let stale = sum(|phase| phase.stale);
    let what = format!(
        "{failed} requests failed, {} of {count} WebSockets closed, {stale} changes were lost",
        count - last.min(first)
    );
    say!("{what}");
    let is_well = failed + stale == 0 && last.min(first) == count;
    if is_well { Ok(()) } else { Err(CommandFailure::failed(what).into()) }
}

impl ChangesBench<'_> {
    /// Sends requests for the time `lasting`. If `change` has a node's peer and traffic addresses,
    /// rules are changed at that node meanwhile.
    async fn phase(
        &self,
        change: Option<(SocketAddr, SocketAddr)>,
        lasting: Duration,
    ) -> Result<PhaseResults, AnyError> {
        // Discard the echo times of the previous phase.
        self.held.times();
        let before = stolen();

        // Send requests and change rules at the same time.
        let &ChangesArguments { rate, connections, .. } = self.arguments;
        let load = LoadProfile {
            arrivals: Arrivals::Even(rate),
            connections,
            lasting,
            ..LoadProfile::default()
        };
        let asking = load.measure(self.clients.clone());
        let changing = async {
            match change {
                Some(change) => self.change(change, lasting).await,
                None => Ok((0.0, 0)),
            }
        };

        let (outcome, changed) = tokio::join!(asking, changing);
        let (changed, stale) = changed?;

        Ok(PhaseResults {
            times: outcome.times(),
            echoes: self.held.times(),
            errors: outcome.errors(),
            resident_mib: self.node.process.resident_kib() / 1024.0,
            descriptors: self.node.process.descriptors(),
            is_calm: stolen() - before < outcome.took.as_secs_f64() * MAX_STOLEN_SHARE,
            changed,
            stale,
        })
    }

    /// Changes the rules in turn for the time `lasting`. Returns the changes per second and the
    /// number of lost changes.
    ///
    /// Several simulated operators write concurrently. Each has its own rules, so that the changes
    /// of one rule stay in order.
    async fn change(
        &self,
        (control, traffic): (SocketAddr, SocketAddr),
        lasting: Duration,
    ) -> Result<(f64, usize), AnyError> {
        let &ChangesArguments { batch, rules, changes, .. } = self.arguments;
        let begun = Instant::now();
        let steady = self.steady;

        // Define one operator, which posts its batches of changes on schedule.
        let operate = async |operator: usize| {
            // `last` records the latest value of each rule.
            let mut connection = Operator::new(control);
            let mut last = BTreeMap::new();
            for post in (operator..).step_by(OPERATORS) {
                let due = Duration::from_secs_f64((post * batch) as f64 / changes);
                if due >= lasting || begun.elapsed() >= lasting {
                    break;
                }
                tokio::time::sleep_until((begun + due).into()).await;

                let change = |number: usize| {
                    let own = (post / OPERATORS * batch + number) % (rules / OPERATORS);
                    let which = operator + own * OPERATORS;
                    let value = post * batch + number + 1;
                    last.insert(which, value);
                    changing(&format!("changing-{which}"), &host(which), value, steady)
                };
                let text: Vec<String> = (0..batch).map(change).collect();
                connection.push(&format!("{{{}}}", text.join(",")), "1h").await?;
            }
            Ok::<_, AnyError>(last)
        };

        // Run all operators, and compute the rate that they achieved.
        let (a, b, c, d) = tokio::try_join!(operate(0), operate(1), operate(2), operate(3))?;
        let last: BTreeMap<usize, usize> = [a, b, c, d].into_iter().flatten().collect();
        let applied = last.values().max().copied().unwrap_or(0);
        let rate = applied as f64 / begun.elapsed().as_secs_f64();

        // Count the rules that do not serve their last value.
        let mut client = LoadClient::new(traffic.to_string(), None);
        let mut stale = 0;
        for (which, value) in last {
            stale += usize::from(!serves_value(&mut client, &host(which), value).await);
        }
        Ok((rate, stale))
    }
}

/// The host of a rule that changes.
fn host(which: usize) -> String {
    format!("c{which}.example")
}

/// Returns a rule that sets the response header `x-change` to `value`, as the JSON member
/// `"id":{…}`.
pub(super) fn changing(id: &str, host: &str, value: usize, target: SocketAddr) -> String {
    format!(
        "\"{id}\":{{\"data\":{{\"match\":{{\"hosts\":[\"{host}\"]}},\"filters\":[{{\
         \"responseHeaders\":{{\"set\":[{{\"name\":\"x-change\",\"value\":\"{value}\"}}]}}}}],\
         \"targets\":[{{\"url\":\"http://{target}\"}}]}}}}"
    )
}

/// Whether the next response for `host` has `value` in its `x-change` header.
pub(super) async fn serves_value(client: &mut LoadClient, host: &str, value: usize) -> bool {
    let answer = client.exchange(&request("GET", "/", host, "")).await;
    answer.is_ok_and(|it| it.status == 200 && it.header("x-change") == Some(&value.to_string()))
}

/// Returns the initial rules: one for requests, one for WebSockets, and `count` rules that will
/// change.
fn rules(count: usize, steady: SocketAddr, sockets: SocketAddr) -> String {
    let changing =
        (0..count).map(|which| rule(&format!("changing-{which}"), &host(which), &[steady]));
    // The long idle timeout keeps silent WebSockets open.
    let sockets =
        rule("sockets", SOCKETS, &[sockets]).replace("targets", "timeouts: { idle: 1h }, targets");
    [rule("steady", STEADY, &[steady]), sockets].into_iter().chain(changing).collect()
}

/// Returns how many WebSockets get their own connection, and how many share HTTP/2 connections.
///
/// As many as possible get their own connection, within the limit on open files. A node needs two
/// file descriptors for each client connection, and stops keeping connections alive when less than
/// a sixteenth of its limit is left.
fn split(websockets: usize, connections: usize) -> (usize, usize) {
    let limit = rlimit::Resource::NOFILE.get().map_or(1_024, |(soft, _)| soft);
    let permits = usize::try_from(limit).unwrap_or(usize::MAX).saturating_sub(512) / 2;
    let single = websockets.min((permits / 16 * 15).saturating_sub(connections + 128));
    (single, websockets - single)
}

/// Prints a table of the rounds.
///
/// Two ratios compare a phase's 99th percentile with that of the quiet phases. The first compares
/// within each round, which cancels out slowdowns that last for minutes. The second pools the
/// requests of all rounds.
fn print(what: &str, rounds: &[&[PhaseResults; 4]]) {
    let what = format!("{what} {} rounds", rounds.len());
    let times = format!("{:>25} {:>25} {:>31}", "p50 ms", "p99 ms", "p99 to quiet, and of all");
    say!("{what:18} {times}  echo p99 ms   RSS MiB  descriptors  changes/s");

    let p99 = |phase: &PhaseResults| quantile(&phase.times, 0.99);
    let all = |which: &[usize]| {
        let phases = rounds.iter().flat_map(|round| which.iter().map(|which| &round[*which]));
        quantile(&pooled(phases.map(|phase| phase.times.as_slice())), 0.99)
    };

    for (name, which) in [("quiet", 0), ("changes", 1), ("changes elsewhere", 2), ("quiet", 3)] {
        let of = |metric: &dyn Fn(&PhaseResults) -> f64| {
            MedianRange::of(rounds.iter().map(|round| metric(&round[which])))
        };
        let quiet = |round: &[PhaseResults; 4]| (p99(&round[0]) + p99(&round[3])) / 2.0;
        let ratio = MedianRange::of(rounds.iter().map(|round| p99(&round[which]) / quiet(round)));

        say!(
            "{name:18} {} {} {} {:5.2} {:12.2} {:9.1} {:12.0} {:10.0}",
            of(&|phase| quantile(&phase.times, 0.5)).shown(2),
            of(&p99).shown(2),
            ratio.shown(2),
            all(&[which]) / all(&[0, 3]),
            of(&|phase| quantile(&phase.echoes, 0.99)).middle,
            of(&|phase| phase.resident_mib).most,
            of(&|phase| phase.descriptors).most,
            of(&|phase| phase.changed).middle,
        );
    }
}

/// The number of operators that change rules concurrently.
const OPERATORS: usize = 4;
const RESPONSE_BYTES: usize = 1024;
/// The share of one CPU that the hypervisor may steal during a calm phase. More stolen time delays
/// requests.
const MAX_STOLEN_SHARE: f64 = 0.02;
const STEADY: &str = "steady.example";
const SOCKETS: &str = "sockets.example";

#[cfg(test)]
mod tests {
    use tradewind_rules::documents::document::rules_from_yaml_or_json;

    use super::*;

    #[test]
    fn generated_benchmark_rules_are_valid() {
        let at = "127.0.0.1:80".parse().unwrap();
        assert_eq!(rules_from_yaml_or_json(&rules(7, at, at)).unwrap().len(), 9);
        let change = format!("{{{}}}", changing("changing-3", "c3.example", 17, at));
        let parsed = rules_from_yaml_or_json(&change).unwrap();
        assert_eq!(parsed[0].id.as_str(), "changing-3");
    }
}
