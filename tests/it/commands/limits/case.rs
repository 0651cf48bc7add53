//! One way to exceed a limit, and the refusal that must follow.

use super::capped::{Outcome, Sandbox};

/// Gives the binary an input of this size, in the unit of the limit.
type Attempt = dyn Fn(&Sandbox, usize) -> Outcome;

pub(super) struct Case {
    /// The first words of the limit's row in the table.
    pub row: &'static str,
    /// The limit's constant, or its value if the constant is private.
    pub limit: usize,
    /// A part of the refusal, in which `{}` stands for the limit.
    refusal: &'static str,
    attempt: Box<Attempt>,
    tries_limit: bool,
}

impl Case {
    /// An input that is accepted at the limit, and refused one beyond it.
    pub(super) fn new(
        row: &'static str,
        limit: usize,
        refusal: &'static str,
        attempt: impl Fn(&Sandbox, usize) -> Outcome + 'static,
    ) -> Case {
        Case { row, limit, refusal, attempt: Box::new(attempt), tries_limit: true }
    }

    /// Skips the input at the limit, because it is invalid, inexact or slow to process.
    pub(super) fn only_beyond(self) -> Case {
        Case { tries_limit: false, ..self }
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let refusal = self.refusal.replace("{}", &self.limit.to_string());
        let attempt = |size| (self.attempt)(&Sandbox::new(), size);
        let failure = |what: &str| Err(format!("{} ({refusal}): {what:.600}", self.row));

        match attempt(self.limit + 1) {
            Err(message) if message.contains(&refusal) => {}
            Err(message) => return failure(&format!("refused for another reason: {message}")),
            Ok(()) => return failure("accepted beyond the limit"),
        }

        if self.tries_limit
            && let Err(message) = attempt(self.limit)
        {
            return failure(&format!("refused at the limit: {message}"));
        }
        Ok(())
    }
}

/// Joins `count` copies of `item` with commas. In each copy, its index replaces `#`.
pub(super) fn list(count: usize, item: &str) -> String {
    Vec::from_iter(numbered(count, item)).join(",")
}

/// Yields `count` copies of `item`. In each copy, its index replaces `#`.
pub(super) fn numbered(count: usize, item: &str) -> impl Iterator<Item = String> {
    (0..count).map(move |index| item.replace('#', &index.to_string()))
}
