//! Hints for mistakes in the structure of a document: a value of the wrong type, or a key that is
//! unknown or at the wrong level.
//!
//! `keys` and `values` guess what was meant, using the descriptors and the tables in `vocabulary`.
//! Each guess is an edit of the document, which is then validated again. Valid documents never
//! reach this module.
//!
//! Invariants:
//! - A guess becomes a hint only if it removes its problem and causes no new one.
//! - Other problems that the guess removes are not reported, because they come from the same
//!   mistake.

mod edit;
mod keys;
mod location;
mod values;
mod vocabulary;

use self::edit::Edit;
use self::location::ProblemLocation;
use crate::syntax::comments;
use crate::syntax::descriptor::MessageType;
use crate::syntax::problems::{Problem, ProblemCode, Problems};
use crate::syntax::tree::Tree;

/// Validates a document and returns its problems, or `None` if the work limit for hints is reached.
pub(crate) type Reader<'r> = &'r mut dyn FnMut(Tree) -> Option<Vec<Problem>>;

/// A document whose problems get hints.
pub(crate) struct InvalidDocument<'d> {
    pub(crate) tree: Tree,
    /// The JSON pointer to the document, which is a prefix of each problem's pointer.
    pub(crate) at: &'d str,
    pub(crate) message: &'static MessageType,
    pub(crate) read: Reader<'d>,
}

impl InvalidDocument<'_> {
    /// Adds hints to the problems, and keeps only one problem for each mistake.
    pub(crate) fn explain(mut self, problems: Problems) -> Problems {
        // Correct the problems one by one. One correction may resolve several of them.
        let mut open = problems.list().to_vec();
        let mut corrected: Vec<(&Problem, Option<String>)> = Vec::new();
        for problem in problems.list() {
            if !open.contains(problem) {
                continue;
            }
            if let Some((hint, remaining)) = self.correct(problem, &open) {
                open.retain(|it| remaining.contains(it));
                corrected.push((problem, hint));
            }
        }

        // Find the mappings whose missing keys are not worth reporting. One kind has an uncorrected
        // unknown key, which was probably meant as the missing one.
        let unknown = open.iter().filter(|it| it.code == ProblemCode::UnknownKey);
        let mut unclear: Vec<&str> = unknown.map(|it| parent(&it.pointer)).collect();
        // The other kind is empty after the corrections, so it should be removed, not completed.
        let is_emptied = |at: &&str| self.part(at) == Some(&Tree::Map(Vec::new()));
        unclear.extend(corrected.iter().map(|(it, _)| parent(&it.pointer)).filter(is_emptied));

        let missing = open.iter().filter(|it| it.code == ProblemCode::Missing);
        let incomplete: Vec<&str> = missing.map(|it| self.incomplete_mapping(it)).collect();

        // Give each problem its hint, and drop those that only follow from another mistake.
        problems.filter_map(|problem| {
            let hint = match corrected.iter().find(|(it, _)| *it == problem) {
                Some((_, hint)) => hint.clone(),
                None if !open.contains(problem) => return None,
                None if problem.code == ProblemCode::Missing
                    && unclear.contains(&self.incomplete_mapping(problem)) =>
                {
                    return None;
                }
                None => self.general_hint(problem, incomplete.contains(&parent(&problem.pointer))),
            };
            Some(Problem { hint: hint.or_else(|| problem.hint.clone()), ..problem.clone() })
        })
    }

    /// Applies the first guess that corrects the problem. Returns the guess's hint (`None` keeps
    /// the problem's own hint) and the remaining problems.
    fn correct(
        &mut self,
        problem: &Problem,
        open: &[Problem],
    ) -> Option<(Option<String>, Vec<Problem>)> {
        let location = self.locate(problem)?;
        let guesses = match problem.code {
            ProblemCode::UnknownKey => keys::guesses(&self.tree, &location),
            ProblemCode::WrongType => values::guesses(&self.tree, &location),
            _ => return None,
        };

        let is_new = |found: &Problem| found == problem || !open.contains(found);
        for mut edit in guesses {
            let Some(mut tree) = edit.applied(&self.tree) else { continue };
            let mut found = (self.read)(tree.clone())?;
            let is_respelt = self.respell(&mut edit, &tree, found.iter().filter(|it| is_new(it)));
            if is_respelt {
                tree = edit.applied(&self.tree)?;
                found = (self.read)(tree.clone())?;
            }

            if !found.iter().any(is_new) {
                self.tree = tree;
                return Some((edit.hint(), found));
            }
        }

        None
    }

    /// Applies the corrections that validation suggests for the values of an edit, such as `10/s`
    /// for `10r/s`. Returns whether there were any.
    fn respell<'p>(
        &self,
        edit: &mut Edit,
        edited: &Tree,
        problems: impl Iterator<Item = &'p Problem>,
    ) -> bool {
        let mut is_changed = false;
        for problem in problems {
            let written = problem.pointer.strip_prefix(self.at).and_then(|at| edited.at(at));
            if let (Some(Tree::Text(written)), Some(meant)) = (written, &problem.meant) {
                edit.respell(written, meant);
                is_changed = true;
            }
        }
        is_changed
    }

    /// The hint for a problem that no guess corrects: advice or an example.
    fn general_hint(&self, problem: &Problem, lacks_keys: bool) -> Option<String> {
        let location = self.locate(problem)?;
        let message = location.mapping().message;
        match problem.code {
            ProblemCode::UnknownKey => match vocabulary::advice(message, &location.key) {
                Some(advice) => Some(advice.to_owned()),
                None if lacks_keys => {
                    let example = comments::message_example(message)?.inline();
                    Some(format!("{}; for example {example}", problem.hint.as_ref()?))
                }
                None => None,
            },
            ProblemCode::WrongType => values::general_hint(&self.tree, &location),
            ProblemCode::Missing if problem.hint.is_none() && !location.is_at_root() => {
                values::example(&self.tree, &location)?.hint()
            }
            _ => None,
        }
    }

    /// The pointer to the incomplete mapping that a `Missing` problem is about.
    fn incomplete_mapping<'p>(&self, missing: &'p Problem) -> &'p str {
        match self.part(&missing.pointer) {
            Some(_) => &missing.pointer,
            None => parent(&missing.pointer),
        }
    }

    /// The value at a problem's pointer.
    fn part(&self, pointer: &str) -> Option<&Tree> {
        self.tree.at(pointer.strip_prefix(self.at)?)
    }

    fn locate(&self, problem: &Problem) -> Option<ProblemLocation> {
        ProblemLocation::of(self.message, problem.pointer.strip_prefix(self.at)?)
    }
}

fn parent(pointer: &str) -> &str {
    pointer.rsplit_once('/').map_or("", |(parent, _)| parent)
}
