//! Compares a node with the other proxies that are installed.
//!
//! Each proxy is a separate process with one worker on one CPU, and the kernel reports its CPU
//! time. The origin and the clients use another CPU. Rounds are interleaved. Ratios refer to nginx
//! in the same run, or to HAProxy for uploads. If that proxy is missing, they refer to the first
//! proxy.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::runtime::Handle;
use tradewind_client::output::say;

use super::contenders::{self, Contender, ContenderSetup, Work};
use super::machine::{load, runtime_on_last_cpu};
use super::origin;
use super::peers::Description;
use super::proxy_arguments::ProxyArguments;
use super::rounds::{self, ProxySeries, RoundsPlan};
use super::site::browsers::Transfer;
use super::site::content;
use crate::lab::load::{AnyError, Arrivals, LoadProfile};

pub(super) async fn run(arguments: &ProxyArguments, directory: &Path) -> Result<(), AnyError> {
    arguments.validate()?;
    for warning in arguments.ignored_flags() {
        eprintln!("warning: {warning}");
    }

    let works = arguments.works();
    let mut proxies = Vec::new();
    if works.iter().any(|work| work.compares_proxies()) {
        proxies = Description::installed(arguments.proxies()?);
    }

    let mut results = Vec::new();
    // Write the file now, so that a wrong path is reported before anything is measured.
    write_json(arguments, &results)?;
    for (number, work) in works.iter().enumerate() {
        let own = directory.join(number.to_string());
        results.extend(measure(*work, arguments, &proxies, &own).await?);
        write_json(arguments, &results)?;
    }

    say!("\nload {} at the end", load());
    Ok(())
}

/// Prints the descriptions of the selected proxies.
pub(super) fn show_config(arguments: &ProxyArguments) -> Result<(), AnyError> {
    for proxy in arguments.proxies()? {
        say!("### {}.toml\n{}", proxy.name, proxy.text);
    }
    Ok(())
}

fn write_json(arguments: &ProxyArguments, results: &[Value]) -> Result<(), AnyError> {
    let Some(file) = &arguments.json else { return Ok(()) };
    std::fs::write(file, serde_json::to_vec(results)?)
        .map_err(|error| format!("--json: cannot write {}: {error}", file.display()).into())
}

/// Measures one workload and prints the results. Also returns them as JSON, except for
/// `Work::Idle`.
async fn measure(
    work: Work,
    arguments: &ProxyArguments,
    proxies: &[Description],
    directory: &Path,
) -> Result<Option<Value>, AnyError> {
    let &ProxyArguments { connections, size, rounds, rate, .. } = arguments;
    let size = if work == Work::Large { LARGE_RESPONSE_BYTES } else { size };
    let clients = runtime_on_last_cpu()?;
    let origin = clients.spawn(origin::start(size)).await??;
    let setup = ContenderSetup { origin, size, connections, rules: &arguments.rules, proxies };

    // Plan the rounds. Expensive workloads get fewer requests.
    let requests = match work {
        Work::Upload => arguments.requests / 100,
        Work::Large | Work::Connect | Work::Handshake | Work::Site => arguments.requests / 4,
        _ => arguments.requests,
    };
    let mut plan = RoundsPlan {
        clients,
        rounds,
        together: matches!(work, Work::Together | Work::Log),
        logs: None,
        load: LoadProfile { connections, requests: requests.max(1), ..LoadProfile::default() },
    };

    // Start the contenders `--starts` times, and run all rounds after each start.
    let before = load();
    let mut all = Vec::new();
    let mut transfers = Vec::new();
    for start in 1..=arguments.starts.get() {
        let own = directory.join(start.to_string());
        std::fs::create_dir_all(&own)?;
        let contenders = contenders::start(work, &own, &setup).await?;
        if work == Work::Idle {
            idle(&contenders, arguments.idle).await?;
            continue;
        }

        transfers = inspect_site(&contenders, &plan.clients).await?;

        // Fix the rate once. It defaults to half of what the first contender can serve.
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
        return Ok(None);
    }

    // Print the results.
    let LoadProfile { arrivals, connections, requests, .. } = plan.load;
    let word = format!("{work:?}").to_lowercase();
    let starts = arguments.starts;
    let after = load();
    let each = match work {
        Work::Site => String::new(),
        Work::Upload => format!("{} bytes each, ", contenders::UPLOAD_BYTES),
        _ => format!("{size} bytes each, "),
    };
    say!(
        "\n{word}: {arrivals:.0?}, {connections} connections, {rounds} rounds of {requests} \
         requests per start, {starts} starts, {each}load average {before} to {after}"
    );
    print_tables(work, &all);
    if work == Work::Site {
        print_transfers(&all, &transfers);
    }

    let proxies: Vec<Value> = all.iter().map(ProxySeries::to_json).collect();
    Ok(Some(json!({ "work": word, "bytes": size, "proxies": proxies })))
}

fn print_tables(work: Work, all: &[ProxySeries]) {
    let upload = if work == Work::Upload { contenders::UPLOAD_BYTES } else { 0 };
    // Compare with nginx, except for uploads. There HAProxy is the fastest of the other proxies,
    // because it uses splice(2).
    let bases: &[&str] = if work == Work::Upload { &["haproxy", "nginx"] } else { &["nginx"] };
    let base = bases.iter().copied().find(|base| all.iter().any(|series| series.name == *base));

    // `Work::Rules` gets two tables: one for rules by host, and one for rules by path.
    let parts = if work == Work::Rules { all.len() / 2 } else { all.len() };
    for part in all.chunks(parts.max(1)) {
        rounds::print(part, base.unwrap_or(&part[0].name), upload);
    }
}

/// Checks a page view at each contender that has browsers.
async fn inspect_site(
    contenders: &[Contender],
    runtime: &Handle,
) -> Result<Vec<Transfer>, AnyError> {
    let mut transfers = Vec::new();
    for contender in contenders {
        let Some(browsers) = contender.browsers.clone() else { continue };
        let inspected = runtime.spawn(async move { browsers.inspect().await }).await?;
        transfers.push(inspected.map_err(|error| format!("{}: {error}", contender.name))?);
    }
    Ok(transfers)
}

/// Prints the transferred sizes. They put the CPU time in context, because weaker compression is
/// cheaper.
fn print_transfers(all: &[ProxySeries], transfers: &[Transfer]) {
    say!("{}", content::summary());
    for (series, Transfer { text, compressed, images }) in all.iter().zip(transfers) {
        say!(
            "{:22} sends {} body bytes per page view, including {compressed} for {text} bytes of text",
            series.name,
            compressed + images
        );
    }
}

/// Holds idle connections at each proxy in turn, and prints the memory per connection.
async fn idle(contenders: &[Contender], connections: usize) -> Result<(), AnyError> {
    say!("\nidle: {connections} connections after one request each");
    say!("            KiB/connection at once   after {} s", SETTLING_TIME.as_secs());
    for Contender { name, peer, clients, .. } in contenders {
        drop(clients.hold(connections / 20 + 1).await?);
        tokio::time::sleep(Duration::from_secs(1)).await;

        let before = peer.process.resident_kib();
        let held = clients.hold(connections).await?;
        let each = || (peer.process.resident_kib() - before) / connections as f64;
        let at_once = each();

        tokio::time::sleep(SETTLING_TIME).await;
        say!("{name:11} {at_once:22.2} {:12.2}", each());
        drop(held);
    }
    Ok(())
}

const LARGE_RESPONSE_BYTES: usize = 100 << 10;
/// The time that proxies need to release the memory of idle connections.
const SETTLING_TIME: Duration = Duration::from_secs(25);
