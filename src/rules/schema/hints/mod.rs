//! Hints for mistakes in the structure of a document: a value of the wrong type, and a key that is
//! unknown or stands at the wrong level.
//!
//! `keys` and `values` guess what was meant, from the descriptors and from the tables in
//! `vocabulary`. Each guess is an edit of the document, which is then read again. Invariants: a
//! guess becomes a hint only if it removes its problem and causes no new one, and the other
//! problems that it removes are not reported, because they were consequences of the same mistake.
//! Valid documents never get here.

mod edit;
mod keys;
mod location;
mod values;
mod vocabulary;

use self::edit::Edit;
use self::location::Location;
use crate::schema::comments;
use crate::schema::descriptor::MessageType;
use crate::schema::problems::{Problem, ProblemCode, Problems};
use crate::schema::tree::Tree;

/// Reads a document and returns its problems, or nothing if no more reading can be afforded.
pub(crate) type Reader<'r> = &'r mut dyn FnMut(Tree) -> Option<Vec<Problem>>;

/// A document whose problems get hints.
pub(crate) struct Document<'d> {
    pub(crate) tree: Tree,
    /// The JSON pointer with which those of its problems begin.
    pub(crate) at: &'d str,
    pub(crate) message: &'static MessageType,
    pub(crate) read: Reader<'d>,
}

impl Document<'_> {
    /// The problems of the document, one for each mistake, with hints.
    pub(crate) fn explain(mut self, problems: Problems) -> Problems {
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
        // An unknown key that could not be corrected is probably the one that is missing beside it.
        let unknown = open.iter().filter(|it| it.code == ProblemCode::UnknownKey);
        let mut unclear: Vec<&str> = unknown.map(|it| parent(&it.pointer)).collect();
        // A mapping whose keys all belong elsewhere is to be removed, not completed.
        let is_emptied = |at: &&str| self.part(at) == Some(&Tree::Map(Vec::new()));
        unclear.extend(corrected.iter().map(|(it, _)| parent(&it.pointer)).filter(is_emptied));
        let missing = open.iter().filter(|it| it.code == ProblemCode::Missing);
        let incomplete: Vec<&str> = missing.map(|it| self.incomplete_mapping(it)).collect();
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

    /// Applies the first guess that holds. Returns its hint, unless that of the problem says the
    /// same, and the problems that remain.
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
            if self.respell(&mut edit, &tree, found.iter().filter(|it| is_new(it))) {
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

    /// Takes over the values that the reader proposes for those of an edit, such as `10/s` for
    /// `10r/s`. Returns whether there were any.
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

    /// The pointer to the mapping that lacks what a problem calls missing.
    fn incomplete_mapping<'p>(&self, missing: &'p Problem) -> &'p str {
        match self.part(&missing.pointer) {
            Some(_) => &missing.pointer,
            None => parent(&missing.pointer),
        }
    }

    /// What stands at the pointer of a problem.
    fn part(&self, pointer: &str) -> Option<&Tree> {
        self.tree.at(pointer.strip_prefix(self.at)?)
    }

    fn locate(&self, problem: &Problem) -> Option<Location> {
        Location::of(self.message, problem.pointer.strip_prefix(self.at)?)
    }
}

fn parent(pointer: &str) -> &str {
    pointer.rsplit_once('/').map_or("", |(parent, _)| parent)
}
