//! A soak test, which subjects a node to all kinds of load to find resource leaks.
//!
//! The test samples memory, file descriptors and threads, and prints a line every minute. Only the
//! second half is judged, because the node still grows to its working size in the first half.

mod load;
mod verdict;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use clap::Args;
use tradewind_client::failure::CommandFailure;
use tradewind_client::output::say;
use tradewind_model::lock::Locked;

use self::verdict::ResourceSample;
use super::certificate::{BenchCertificate, NAME};
use super::machine::load as machine_load;
use super::origin;
use super::peers::{RunningProxy, rule};
use crate::lab::load::{AnyError, LoadClientPool, RequestSet};
use crate::lab::ports::free_ports;

#[derive(Debug, Args)]
pub(crate) struct SoakArguments {
    /// Duration of the test, in minutes
    #[arg(long, default_value_t = 30.0)]
    minutes: f64,
    /// Load multiplier, relative to the default load
    #[arg(long, default_value_t = 1.0)]
    intensity: f64,
}

/// The node and its targets.
struct SoakSetup {
    /// The node's address for plain HTTP.
    plain: SocketAddr,
    secure: SocketAddr,
    /// The node's peer port.
    control: SocketAddr,
    identity: BenchCertificate,
    /// The target that keeps running.
    steady: SocketAddr,
    /// The target that is restarted periodically.
    restarting: SocketAddr,
    intensity: f64,
    until: Instant,
    tally: Mutex<SoakTally>,
}

/// The results of the load.
#[derive(Default)]
struct SoakTally {
    /// The counts `[done, failed, interrupted]` for each kind of load. Interrupted requests were
    /// lost to a restart of the target, which is not the node's fault.
    counts: BTreeMap<&'static str, [usize; 3]>,
    /// The messages of the first failures.
    wrong: Vec<String>,
    /// How often the restarting target was stopped.
    endings: usize,
    /// Until when failures are attributed to the last stop of the target.
    interrupted_until: Option<Instant>,
}

impl SoakSetup {
    fn tally(&self) -> MutexGuard<'_, SoakTally> {
        self.tally.locked()
    }
}

impl SoakTally {
    fn sums(&self) -> [usize; 3] {
        [0, 1, 2].map(|which| self.counts.values().map(|counts| counts[which]).sum())
    }
}

/// Runs the soak test and prints the results. Fails on resource growth, a failed request or a
/// panic.
pub(super) async fn run(arguments: &SoakArguments, directory: &Path) -> Result<(), AnyError> {
    let &SoakArguments { minutes, intensity } = arguments;
    if minutes <= 0.0 || intensity <= 0.0 {
        return Err(
            CommandFailure::usage("--minutes and --intensity must be greater than 0").into()
        );
    }

    let length = Duration::from_secs_f64(minutes * 60.0);

    // Start the two targets.
    let [steady, restarting, secure] = free_ports()?;
    let _steady = origin::spawn(&directory.join("steady"), steady, load::RESPONSE_BYTES).await?;
    let target =
        origin::spawn(&directory.join("restarting"), restarting, load::RESPONSE_BYTES).await?;

    // Start the node.
    let identity = BenchCertificate::within(directory)?;
    let at = secure.to_string();
    let certificate = identity.both.display().to_string();
    let settings = ["--access-log", "off", "--listen-tls", &at, "--certificate", &certificate];
    let rules = rules(steady, restarting);
    let (mut node, control) = RunningProxy::node(None, &directory.join("node"), &rules, &settings)?;
    let plain = node.at;
    node.process
        .wait_until_up(&LoadClientPool::new(plain, &RequestSet::get(load::HOST, "/", None)))
        .await?;

    let until = Instant::now() + length;
    let tally = Mutex::default();
    let site =
        SoakSetup { plain, secure, control, identity, steady, restarting, intensity, until, tally };
    let site = Arc::new(site);

    // Run the load, and sample the node's resources meanwhile.
    say!("\nsoak: {minutes} minutes at intensity {intensity}");
    let before = ResourceSample::of(&node.process, Duration::ZERO);
    let tasks = load::start(&site, target, &directory.join("restarting"))?;
    let samples = watch(&mut node, &site, length).await?;
    for task in tasks {
        task.await??;
    }

    // Print the results of each kind of load.
    say!("\n{:28} {:>9} {:>8} {:>12}", "", "done", "failed", "interrupted");
    for (kind, [done, failed, interrupted]) in &site.tally().counts {
        say!("{kind:28} {done:9} {failed:8} {interrupted:12}");
    }
    say!("the target was killed {} times", site.tally().endings);
    for wrong in &site.tally().wrong {
        say!("failed     {wrong}");
    }

    // Let the node come to rest, and compare its resources with those before the load.
    tokio::time::sleep(SETTLING_TIME.min(length)).await;
    let after = ResourceSample::of(&node.process, length);
    say!(
        "at rest    {:.1} MiB and {:.0} descriptors before the test, {:.1} MiB and {:.0} after \
         {:.0} s idle",
        before.resident_mib,
        before.descriptors,
        after.resident_mib,
        after.descriptors,
        SETTLING_TIME.min(length).as_secs_f64()
    );

    let said = node.process.read_log();
    say!("log        {} lines, final load average {}", said.lines().count(), machine_load());
    let [_, failed, _] = site.tally().sums();
    verdict::judge(&samples, failed, said.matches(PANIC).count())
}

/// Samples the node's resources until the test ends, and prints a line every minute.
async fn watch(
    node: &mut RunningProxy,
    site: &SoakSetup,
    length: Duration,
) -> Result<Vec<ResourceSample>, AnyError> {
    let begun = Instant::now();
    let mut samples = Vec::new();
    let mut lines = 0;
    say!(" minute   RSS MiB  descriptors  threads      done  failed  interrupted  panics   load");

    while begun.elapsed() < length {
        let every = SAMPLE_INTERVAL.min(length / 30);
        tokio::time::sleep(every.min(length.saturating_sub(begun.elapsed()))).await;

        let said = node.process.read_log();
        if !node.process.is_running() {
            let last = said.lines().next_back().unwrap_or_default();
            return Err(CommandFailure::failed("the node exited unexpectedly")
                .evidence(last)
                .into());
        }

        let sample = ResourceSample::of(&node.process, begun.elapsed());
        // All clients disconnect at the end, so later samples would show a misleading decrease.
        if Instant::now() < site.until {
            samples.push(sample);
        }

        // Print a line of progress if one is due.
        if begun.elapsed() >= PROGRESS_INTERVAL.min(length / 5) * (lines + 1) {
            lines += 1;
            let [done, failed, interrupted] = site.tally().sums();
            say!(
                "{:7.1} {:9.1} {:12.0} {:8.0} {done:9} {failed:7} {interrupted:12} {:7} {:>6}",
                begun.elapsed().as_secs_f64() / 60.0,
                sample.resident_mib,
                sample.descriptors,
                sample.threads,
                said.matches(PANIC).count(),
                machine_load()
            );
        }
    }

    Ok(samples)
}

/// Builds the rules for the steady and the restarting target, and the rules that will change.
fn rules(steady: SocketAddr, restarting: SocketAddr) -> String {
    let retry = "retry: { attempts: 2, on: [connect_failure, \"502\"] }, targets";
    let changing = (0..load::CHANGING_RULES)
        .map(|which| rule(&format!("changing-{which}"), &format!("c{which}.example"), &[steady]));
    let others = [
        rule("steady", &format!("{}, {NAME}", load::HOST), &[steady]),
        rule("restarting", load::RESTARTING_HOST, &[restarting, steady]).replace("targets", retry),
    ];
    others.into_iter().chain(changing).collect()
}

/// The text that marks a panic in the node's log.
const PANIC: &str = "panicked at";
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
const PROGRESS_INTERVAL: Duration = Duration::from_mins(1);
/// The time in which the node releases the resources of clients that have disconnected.
const SETTLING_TIME: Duration = Duration::from_secs(25);

#[cfg(test)]
mod tests {
    use tradewind_rules::documents::document::rules_from_yaml_or_json;

    use super::*;

    #[test]
    fn soak_test_rules_are_valid() {
        let at = "127.0.0.1:80".parse().unwrap();
        let all = rules_from_yaml_or_json(&rules(at, "127.0.0.1:81".parse().unwrap())).unwrap();
        assert_eq!(all.len(), load::CHANGING_RULES + 2);
    }
}
