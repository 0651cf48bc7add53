//! The timers that evaluate problems, save their journal and send notifications.
//!
//! They do not wait for each other, so a disk or a receiver that hangs delays nothing else.

use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until};
use tradewind_control::messages::fleet::document::problems::ProblemEntry;
use tradewind_control::port::erased_arc::ErasedArc;
use tradewind_model::lock::Locked;

use super::fleet::others::OtherOrchestrators;
use super::problems::{describe, problems_in};
use super::shared::OrchestratorContext;

/// The interval between evaluations is this multiple of the last evaluation's duration, clamped to
/// `MIN_INTERVAL` and `MAX_INTERVAL`.
const INTERVAL_FACTOR: u32 = 100;
const MIN_INTERVAL: Duration = Duration::from_secs(2);
const MAX_INTERVAL: Duration = Duration::from_secs(5);
/// The length of the wall-clock slots in which orchestrators take turns to send notifications. The
/// slots also merge bursts and space out retries.
const TURN_MS: u64 = 10_000;
/// The delay of the first notification after a start, in which other orchestrators report what they
/// have already sent.
const FIRST_TURN_DELAY: Duration = Duration::from_secs(15);
/// How often the times of open problems are saved.
const SAVE_INTERVAL: Duration = Duration::from_mins(1);

/// Runs the timers for evaluating, saving and notifying, until the orchestrator stops.
pub(crate) async fn run(shared: ErasedArc<OrchestratorContext>) {
    let timers = async { tokio::join!(evaluate(&shared), notify(&shared)) };
    tokio::join!(shared.stopping.run_until_cancelled(timers), save(&shared));
}

async fn evaluate(shared: &ErasedArc<OrchestratorContext>) {
    let baselines = shared.on_call.baselines.locked().clone();
    let started = shared.clock.now();
    shared.fleet.intake.change(move |traffic| traffic.resume(&baselines, started));

    // Give the nodes time to reconnect. Until then, all of them would be reported as gone.
    sleep(MAX_INTERVAL).await;
    loop {
        // Divide the budget for traffic summaries again, because nodes may have left or connected
        // to other orchestrators.
        shared.fleet.update_summary_budget();

        let begun = Instant::now();
        let shared = shared.clone();
        let evaluation = move || evaluate_once(&shared);
        // Ignore a panic. The panic hook has already printed it, and the next evaluation may
        // succeed.
        drop(spawn_blocking(evaluation).await);

        let took = begun.elapsed();
        tracing::debug!(?took, "evaluated the problems");
        sleep_until(begun + (took * INTERVAL_FACTOR).clamp(MIN_INTERVAL, MAX_INTERVAL)).await;
    }
}

/// Finds the current problems, records them, and logs the changes. This blocks.
fn evaluate_once(shared: &OrchestratorContext) {
    let traffic = shared.fleet.traffic();
    *shared.on_call.baselines.locked() = traffic.baselines(shared.clock.now());
    let found = problems_in(shared, &traffic);

    let now = shared.clock.wall().0;
    let changed =
        shared.on_call.record(&found, &traffic, |finding| describe(finding, shared.clock), now);
    for problem in &changed {
        log(problem);
    }
}

fn log(problem: &ProblemEntry) {
    let ProblemEntry { id, severity, text, next, recurrences, .. } = problem;
    let severity = severity.as_str();
    if problem.ended.is_some() {
        tracing::info!(problem = id, severity, recurrences, text, "a problem has ended");
    } else if problem.notice().is_some() {
        tracing::info!(problem = id, severity, recurrences, text, next, "a problem has begun");
    } else {
        tracing::warn!(problem = id, severity, recurrences, text, next, "a problem has begun");
    }
}

async fn notify(shared: &OrchestratorContext) {
    sleep(FIRST_TURN_DELAY).await;
    loop {
        let now = shared.clock.wall().0;
        let turn = now / TURN_MS + 1;
        sleep(Duration::from_millis(turn * TURN_MS - now)).await;

        let now = shared.clock.wall().0;
        if now.abs_diff(turn * TURN_MS) > TURN_MS / 2 {
            // The sleep ended far from the planned time, so the process was frozen or the clock was
            // set. Wait as after a start, because the known problems may be out of date.
            sleep(FIRST_TURN_DELAY).await;
        } else if is_own_turn(&shared.others, turn) {
            shared.on_call.notify(&shared.cluster.name, now).await;
        }
    }
}

fn is_own_turn(others: &OtherOrchestrators, turn: u64) -> bool {
    let Some(own) = others.own_url.get() else { return true };
    let members = others.members.borrow();
    let before = members.iter().filter(|url| *url < own).count();
    let count = members.iter().filter(|url| *url != own).count() + 1;
    turn % count as u64 == before as u64
}

async fn save(shared: &ErasedArc<OrchestratorContext>) {
    let mut has_failed = false;
    loop {
        let has_changed = tokio::select! {
            biased;
            () = shared.on_call.unsaved.notified() => true,
            () = shared.stopping.cancelled() => false,
            () = sleep(SAVE_INTERVAL) => false,
        };
        let is_last = shared.stopping.is_cancelled();

        if has_changed || has_failed || shared.on_call.has_open_problems() {
            let shared = shared.clone();
            let saved = spawn_blocking(move || shared.on_call.save()).await;
            has_failed = matches!(saved, Ok(Err(_)));
        }

        if is_last {
            return;
        }
    }
}
