//! What a person on call sees: the problems of `tradewind check`, each with its next step.

use std::process::Output;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

use crate::harness::eventually;

/// Failed requests stay in the stats for ten seconds after their cause has ended.
const TIMEOUT: Duration = Duration::from_mins(1);

/// One entry of `check -o json`.
#[derive(Clone, Debug, Deserialize)]
pub struct Problem {
    pub severity: String,
    pub kind: String,
    pub rules: Option<Vec<String>>,
    pub text: String,
    pub next: Option<String>,
}

/// Runs `check` with a function that runs commands against one fleet.
pub struct OnCall<F: Fn(&[&str]) -> Output>(pub F);

impl<F: Fn(&[&str]) -> Output> OnCall<F> {
    /// The errors and warnings now.
    pub fn problems(&self) -> Vec<Problem> {
        let output = self.0(&["check", "-o", "json"]);
        let mut checked: Value = serde_json::from_slice(&output.stdout).unwrap();
        let mut problems: Vec<Problem> = serde_json::from_value(checked["details"].take()).unwrap();
        problems.retain(|problem| problem.severity != "notice");
        let has_error = problems.iter().any(|problem| problem.severity == "error");
        assert_eq!(output.status.code(), Some(if has_error { 3 } else { 0 }), "{problems:#?}");
        problems
    }

    /// Waits for a problem of this kind whose text contains all of these parts.
    pub fn wait_for_problem(&self, kind: &str, parts: &[&str]) -> Problem {
        let is_wanted = |problem: &Problem| {
            problem.kind == kind && parts.iter().all(|part| problem.text.contains(part))
        };
        self.until(&format!("{kind} with {parts:?}"), |all| all.into_iter().find(is_wanted))
    }

    /// Waits until there is no error and no warning.
    pub fn wait_until_healthy(&self) {
        self.until("no problem", |problems| problems.is_empty().then_some(()));
    }

    /// Runs the command at the end of the problem's next step.
    pub fn run_next_step(&self, problem: &Problem) {
        let (_, command) = problem.next().rsplit_once("tradewind ").expect("a command");
        let command = command.split(" (").next().unwrap();
        let output = self.0(&command.split(' ').collect::<Vec<_>>());
        assert!(output.status.success(), "{command}: {output:?}");
    }

    fn until<T>(&self, what: &str, find: impl Fn(Vec<Problem>) -> Option<T>) -> T {
        let mut printed = String::new();
        eventually(TIMEOUT, what, || {
            let problems = self.problems();
            let lines: Vec<_> = problems.iter().map(|it| (&it.text, it.next())).collect();
            // The output of a test that fails shows what `check` said instead.
            if printed != format!("{lines:#?}") {
                printed = format!("{lines:#?}");
                println!("check: {printed}");
            }
            std::thread::sleep(Duration::from_millis(50));
            find(problems)
        })
    }
}

impl Problem {
    pub fn next(&self) -> &str {
        self.next.as_deref().unwrap_or_default()
    }
}
