//! The recent tests of one target. All threads share them, so a target gets at most two equal tests a
//! second, however many requests wait for it.

use std::future::{pending, poll_fn};
use std::sync::Mutex;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tradewind_balancer::path_health::ForwardingPath;
use tradewind_model::lock::Locked;

/// The least time between two equal tests.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// No caller wants a test that is older.
const MAX_AGE: Duration = Duration::from_secs(5);
/// Clients choose the hosts. Beyond so many recent tests, those for different hosts are shared too.
const MAX_TESTS: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct SharedTests(Mutex<Vec<(TestKey, Test)>>);

/// What makes tests equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TestKey {
    pub(crate) path: ForwardingPath,
    pub(crate) question: &'static str,
    /// A hash of the host, or the id of the health check.
    pub(crate) detail: u64,
}

/// A test that runs in a task of its own.
#[derive(Clone, Debug)]
pub(crate) struct Test {
    pub(crate) path: ForwardingPath,
    pub(crate) begins: Instant,
    result: watch::Receiver<Option<TestResult>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TestResult {
    Passed,
    Failed,
    /// The relay lacks the rule, is overloaded, or is too old for this test.
    Refused,
}

impl SharedTests {
    /// A test that is no older than this. `run` is called only if there is none.
    pub(crate) fn join<F: Future<Output = TestResult> + 'static>(
        &self,
        mut key: TestKey,
        max_age: Duration,
        run: impl FnOnce() -> F,
    ) -> Test {
        let now = Instant::now();
        let mut tests = self.0.locked();
        tests.retain(|(_, test)| test.begins + MAX_AGE >= now);
        if tests.len() >= MAX_TESTS {
            key.detail = 0;
        }

        let mut begins = now;
        if let Some(at) = tests.iter().position(|(other, _)| *other == key) {
            let (_, last) = &tests[at];
            if last.begins + max_age >= now {
                return last.clone();
            }
            begins = now.max(last.begins + MIN_INTERVAL);
            tests.swap_remove(at);
        }

        let (tx, result) = watch::channel(None);
        let running = run();
        tokio::task::spawn_local(async move {
            sleep_until(begins).await;
            tx.send_replace(Some(running.await));
        });
        let test = Test { path: key.path, begins, result };
        tests.push((key, test.clone()));
        test
    }

    /// Whether the last test with this question has passed on any path.
    pub(crate) fn has_passed(&self, question: &str) -> bool {
        self.0.locked().iter().any(|(key, test)| key.question == question && test.has_answer())
    }
}

impl Test {
    pub(crate) async fn result(&self) -> TestResult {
        let mut result = self.result.clone();
        // The test's thread may have stopped.
        result.wait_for(Option::is_some).await.ok().and_then(|it| *it).unwrap_or(TestResult::Failed)
    }

    /// The result; never returns if the test fails.
    pub(crate) async fn unless_failed(&self) -> TestResult {
        match self.result().await {
            TestResult::Failed => pending().await,
            result => result,
        }
    }

    /// Whether the test has ended, and has not failed.
    pub(crate) fn has_answer(&self) -> bool {
        self.result.borrow().is_some_and(|it| it != TestResult::Failed)
    }

    /// The path of the first test that ends without failing.
    pub(crate) async fn first_answer(tests: &[Test]) -> Option<ForwardingPath> {
        let mut running: Vec<_> = tests.iter().map(|test| Box::pin(test.result())).collect();
        poll_fn(|cx| {
            running.retain_mut(|result| result.as_mut().poll(cx).is_pending());
            match tests.iter().find(|test| test.has_answer()) {
                None if !running.is_empty() => Poll::Pending,
                found => Poll::Ready(found.map(|test| test.path)),
            }
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_requests_share_bounded_number_of_probes() {
        let crowd = async {
            for (hosts, most) in [(1, 5), (1_000, MAX_TESTS + 5)] {
                let shared = SharedTests::default();
                let mut begun = BTreeSet::new();

                for request in 0..2_000 {
                    let key = TestKey {
                        path: ForwardingPath::Direct,
                        question: "",
                        detail: request % hosts,
                    };
                    let test = shared.join(key, Duration::ZERO, || async { TestResult::Passed });
                    assert!(test.begins >= Instant::now());
                    begun.insert(test.begins);
                    tokio::time::advance(Duration::from_millis(1)).await;
                }

                assert!((4..=most).contains(&begun.len()), "{}", begun.len());
            }
        };
        tokio::task::LocalSet::new().run_until(crowd).await;
    }
}
