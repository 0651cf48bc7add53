//! Requests through a node, beside other proxies where they are installed.
//!
//! Each proxy is a process of its own with one worker on one processor; its CPU time is the
//! system's own account. Origin and clients have another processor. Rounds are interleaved, and
//! ratios are to nginx in the same run; where a node is measured beside itself, to its first
//! variant.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;

use super::contenders::{self, Contender, Work};
use super::machine::{load, thread_on_the_last};
use super::origin;
use super::peers::{Description, KNOWN};
use super::rounds::{self, Plan};
use crate::console::failure::Failure;
use crate::console::output::say;
use crate::lab::load::{AnyError, Arrivals, Load};

#[derive(Debug, Args)]
pub(crate) struct ProxyArguments {
    /// What is measured (repeatable) [default: keepalive and rate]
    #[arg(long, value_enum, value_delimiter = ',')]
    work: Vec<Work>,
    /// Connections at a time
    #[arg(long, default_value_t = 64)]
    connections: usize,
    /// Requests per round
    #[arg(long, default_value_t = 100_000)]
    requests: usize,
    /// Rounds of each
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// How often to restart all proxies and repeat the rounds; the memory layout of a process
    /// changes results by up to 1 %
    #[arg(long, default_value_t = NonZeroUsize::MIN)]
    starts: NonZeroUsize,
    /// Bytes of a response
    #[arg(long, default_value_t = 1024)]
    size: usize,
    /// Idle connections, for --work idle
    #[arg(long, default_value_t = 5_000)]
    idle: usize,
    /// Numbers of rules, for --work rules; ratios refer to the first
    #[arg(long, value_delimiter = ',', default_values_t = [10, 10_000, 100_000])]
    rules: Vec<usize>,
    /// Requests a second, for --work rate and random [default: half of the node's capacity]
    #[arg(long)]
    rate: Option<f64>,
    /// Compare only with these proxies (repeatable) [default: all that are installed]
    #[arg(long, value_delimiter = ',')]
    peer: Vec<String>,
    /// A description of another proxy (repeatable)
    #[arg(long, value_name = "FILE")]
    peer_file: Vec<PathBuf>,
}

/// Runs and prints the comparison.
pub(super) async fn run(arguments: &ProxyArguments, directory: &Path) -> Result<(), AnyError> {
    let works = match arguments.work.as_slice() {
        [] => &[Work::Keepalive, Work::Rate][..],
        given => given,
    };
    let alone = works.iter().all(|work| matches!(work, Work::Rules | Work::Log));
    let others = if alone { Vec::new() } else { others(arguments)? };
    for work in works {
        measure(*work, arguments, &others, &directory.join(format!("{work:?}"))).await?;
    }
    say!("\nload {} at the end", load());
    Ok(())
}

/// The installed proxies that were asked for.
fn others(arguments: &ProxyArguments) -> Result<Vec<Description>, AnyError> {
    let mut all = Vec::new();
    for text in KNOWN {
        all.push(Description::parse(text, "a description of our own")?);
    }
    for file in &arguments.peer_file {
        all.push(Description::read(file)?);
    }
    let unknown = |name: &&String| !all.iter().any(|known| known.name == **name);
    if let Some(name) = arguments.peer.iter().find(unknown) {
        let names: Vec<&str> = all.iter().map(|known| known.name.as_str()).collect();
        Err(Failure::usage(format!("--peer {name}: not one of {}", names.join(", "))))?;
    }
    all.retain(|it| arguments.peer.is_empty() || arguments.peer.contains(&it.name));
    Ok(Description::installed(all))
}

async fn measure(
    work: Work,
    arguments: &ProxyArguments,
    others: &[Description],
    directory: &Path,
) -> Result<(), AnyError> {
    let &ProxyArguments { connections, size, rounds, rate, .. } = arguments;
    let size = if work == Work::Large { LARGE } else { size };
    let clients = thread_on_the_last()?;
    let origin = clients.spawn(origin::start(size)).await??;
    let requests = match work {
        Work::Upload => arguments.requests / 100,
        Work::Large | Work::Connect | Work::Handshake => arguments.requests / 4,
        _ => arguments.requests,
    };
    let mut plan = Plan {
        clients,
        rounds,
        together: matches!(work, Work::Together | Work::Log),
        logs: None,
        load: Load { connections, requests: requests.max(1), ..Load::default() },
    };
    let (before, mut all) = (load(), Vec::new());
    for start in 1..=arguments.starts.get() {
        let own = directory.join(start.to_string());
        std::fs::create_dir_all(&own)?;
        let contenders =
            contenders::start(work, &own, (origin, size), &arguments.rules, others).await?;
        if work == Work::Idle {
            idle(&contenders, arguments.idle).await?;
            continue;
        }
        if matches!(work, Work::Rate | Work::Random) && !plan.load.on_time {
            let rate = match rate {
                Some(rate) => rate,
                None => plan.measure(&contenders[0], plan.load.clone()).await?.per_second() / 2.0,
            };
            plan.load.arrivals = match work {
                Work::Random => Arrivals::Random(rate, 0),
                _ => Arrivals::Even(rate),
            };
            plan.load.on_time = true;
        }
        plan.logs = (work == Work::Log).then_some(own);
        rounds::run(&contenders, &plan, &mut all).await?;
    }
    if work == Work::Idle {
        return Ok(());
    }
    let Load { arrivals, connections, requests, .. } = plan.load;
    let (word, starts, after) = (format!("{work:?}").to_lowercase(), arguments.starts, load());
    say!(
        "\n{word}: {arrivals:.0?}, {connections} connections, {rounds} rounds of {requests} \
         requests after each of {starts} starts, {size} bytes each, load {before} to {after}"
    );
    let upload = if work == Work::Upload { contenders::UPLOAD } else { 0 };
    // Rules are told apart by host, then by path.
    let parts = if work == Work::Rules { all.len() / 2 } else { all.len() };
    for part in all.chunks(parts.max(1)) {
        let alone = matches!(work, Work::Rules | Work::Log);
        rounds::print(part, if alone { &part[0].name } else { "nginx" }, upload);
    }
    Ok(())
}

/// Holds so many connections at each, one proxy after the other, and prints what they cost.
async fn idle(contenders: &[Contender], connections: usize) -> Result<(), AnyError> {
    say!("\nidle: {connections} connections after a request each");
    say!("            KiB/connection at once   after {} s", SETTLED.as_secs());
    for Contender { name, peer, clients } in contenders {
        drop(clients.hold(connections / 20 + 1).await?);
        tokio::time::sleep(Duration::from_secs(1)).await;
        let before = peer.process.resident_kib();
        let held = clients.hold(connections).await?;
        let each = || (peer.process.resident_kib() - before) / connections as f64;
        let at_once = each();
        tokio::time::sleep(SETTLED).await;
        say!("{name:11} {at_once:22.2} {:12.2}", each());
        drop(held);
    }
    Ok(())
}

/// Bytes of an answer that is large.
const LARGE: usize = 100 << 10;
/// What programs need to notice that nothing happens, and to give memory back.
const SETTLED: Duration = Duration::from_secs(25);
