//! Compares a silent target, the suspect, with its alternatives. The suspect loses if it fails a
//! test, an alternative passes, and the suspect fails again.
//!
//! Alternatives are tested only after the suspect has failed, so that a standby is not woken
//! needlessly. The second test rules out a fault that affected both targets, such as a network
//! outage or a lock, and that ended just before the alternative's test.

use std::future::Ready;
use std::pin::Pin;
use std::time::Duration;

use tokio::time::{sleep_until, timeout};
use tradewind_balancer::evidence::ComparisonResult;
use tradewind_balancer::{FailoverCost, SECOND_CHANCE};
use tradewind_platform::net::happy_eyeballs;

use super::tester::{Tester, Via};
use crate::upstream::relays::Relay;
use crate::upstream::shared_tests::{Test, TestResult};

/// The age up to which the result of a test is reused.
const MAX_TEST_AGE: Duration = Duration::from_secs(1);
/// How often an ejected target is tested for the clients that wait for it.
const RETEST_INTERVAL: Duration = Duration::from_secs(2);
/// The round trips of a test: one each for TCP, TLS and the request.
const ROUND_TRIPS: f64 = 3.0;

impl Tester {
    /// Compares the path `via` with the target's other paths, and with the targets in
    /// `alternatives`.
    ///
    /// `of_path` says how costly it is to change the path. For an unsent request it is cheap, so
    /// the comparison probe ends as soon as another path works, without waiting for the second test
    /// of `via`.
    pub(crate) async fn compare(
        &self,
        target: usize,
        via: &Via,
        alternatives: &[usize],
        of_path: FailoverCost,
    ) -> ComparisonResult {
        let first = self.start(target, via, MAX_TEST_AGE);
        let finding = tokio::select! {
            biased;
            result = first.unless_failed() => of_suspect(result),
            finding = self.after_first_test(&first, target, via, alternatives, of_path) => finding,
        };

        let url = &*self.upstream(target).known.text;
        tracing::debug!(rule = self.route.id.as_str(), url, ?finding, "comparison probe finished");
        finding
    }

    /// Compares a target with the rule's other targets. If the target loses, its next unanswered
    /// requests are treated as failures.
    pub(crate) fn compare_in_background(self, target: usize) {
        tokio::task::spawn_local(async move {
            let alternatives = self.alternatives(target, |_| true);
            let Some(via) = self.paths_to(target).into_iter().next() else { return };
            if alternatives.is_empty() {
                return;
            }

            let clock = self.worker.clock;
            let begun = clock.now();
            let finding = self.compare(target, &via, &alternatives, FailoverCost::Steering).await;
            if matches!(finding, ComparisonResult::OtherTarget(_) | ComparisonResult::Untestable) {
                let cells = self.route.payload.cells();
                cells.of(&self.upstream(target).known.cell).lose_comparison(begun, clock.now());
            }
        });
    }

    /// Whether the target has passed a recent test. If there is no recent test, starts one for
    /// later callers.
    pub(crate) fn has_passed_lately(&self, target: usize) -> bool {
        let has_passed = self.endpoint(target).learned.tests.has_passed(self.question.as_str());
        self.start_all(target, &self.paths_to(target), RETEST_INTERVAL);
        has_passed
    }

    /// Returns the first of `targets` that passes on any path. A target is tested only if the
    /// earlier ones have not passed in time.
    pub(crate) async fn first_passing(&self, targets: &[usize]) -> Option<usize> {
        let test = async |target: usize| {
            let tests = self.start_all(target, &self.paths_to(target), MAX_TEST_AGE);
            Test::first_answer(&tests).await.map(|_| target).ok_or(())
        };
        let mut no_more = None::<Pin<Box<Ready<_>>>>;
        happy_eyeballs::first(&mut targets.to_vec(), &mut no_more, test).await.ok()
    }

    async fn after_first_test(
        &self,
        first: &Test,
        target: usize,
        via: &Via,
        alternatives: &[usize],
        of_path: FailoverCost,
    ) -> ComparisonResult {
        let net_ms = self.upstream(target).known.cell.net_ms();
        let round_trips = Duration::from_secs_f64(ROUND_TRIPS * net_ms / 1e3).min(SECOND_CHANCE);

        // Give the suspect's first test a head start.
        let _ = timeout(self.head_start(target), first.result()).await;

        // Look for another path or another target that works.
        let mut other_paths = self.paths_to(target);
        other_paths
            .retain(|other| Relay::path_of(other.as_deref()) != Relay::path_of(via.as_deref()));
        let mut of_paths = self.start_all(target, &other_paths, MAX_TEST_AGE);
        let working = tokio::select! {
            biased;
            Some(path) = Test::first_answer(&of_paths) => ComparisonResult::OtherPath(path),
            Some(other) = self.first_passing(alternatives) => ComparisonResult::OtherTarget(other),
            else => return of_suspect(first.result().await),
        };

        // Test the suspect again, in case the fault has ended meanwhile.
        let second = self.start(target, via, Duration::ZERO);
        if matches!(working, ComparisonResult::OtherTarget(_)) {
            of_paths.extend(self.start_all(target, &other_paths, Duration::ZERO));
        }
        tokio::select! {
            biased;
            result = second.unless_failed() => return of_suspect(result),
            Some(_) = Test::first_answer(&of_paths), if of_path == FailoverCost::Steering => {}
            () = sleep_until(second.begins + SECOND_CHANCE + round_trips) => {}
        }

        // Prefer another path to the same target over another target.
        let best_path = of_paths.iter().find(|test| test.has_answer());
        best_path.map_or(working, |test| ComparisonResult::OtherPath(test.path))
    }

    pub(super) fn start_all(&self, target: usize, paths: &[Via], max_age: Duration) -> Vec<Test> {
        paths.iter().map(|via| self.start(target, via, max_age)).collect()
    }
}

/// Derives the result of a comparison probe from the suspect target's own test alone.
fn of_suspect(result: TestResult) -> ComparisonResult {
    match result {
        TestResult::Passed => ComparisonResult::SuspectPasses,
        TestResult::Refused => ComparisonResult::Untestable,
        TestResult::Failed => ComparisonResult::NothingPasses,
    }
}
