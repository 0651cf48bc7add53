//! Compares a path condition with one interpretation of a request's path: one way in which a target
//! may normalise it.

use regex_automata::meta::Regex;
use tradewind_model::rule::PathMatch;

use super::interpretations::{Interpretation, Steps, fold};
use super::lenient_regex;
use crate::{expression, matcher};

/// A path condition that holds if any target might treat an interpretation as a match. Case,
/// encoding and a trailing slash are ignored.
#[derive(Debug)]
pub(super) enum PossiblePath {
    /// An exact path, normalised by `fold` like the texts of the other variants.
    Exact(String),
    Prefix(String),
    Regex(Regex),
    /// The literal start of an expression, which is used if the expression is not compiled.
    Beginning(String),
}

/// A path condition that holds only if an interpretation matches it as written.
#[derive(Debug)]
pub(super) struct CertainPath {
    condition: PathMatch,
    /// The compiled condition, if it is an expression. An expression that is not compiled matches
    /// nothing.
    regex: Option<Regex>,
    spelled: Steps,
}

impl PossiblePath {
    pub(super) fn new(condition: &PathMatch, compiles: bool) -> PossiblePath {
        match condition {
            PathMatch::Exact(path) => PossiblePath::Exact(fold(path).into_owned()),
            PathMatch::Prefix(path) => PossiblePath::Prefix(fold(path).into_owned()),
            PathMatch::Regex(pattern) => {
                let regex = if compiles { lenient_regex::compile(pattern) } else { None };
                match regex {
                    Some(regex) => PossiblePath::Regex(regex),
                    None => PossiblePath::Beginning(
                        fold(&lenient_regex::beginning(pattern)).into_owned(),
                    ),
                }
            }
        }
    }

    pub(super) fn holds(&self, interpretation: &Interpretation<'_>) -> bool {
        match self {
            PossiblePath::Exact(path) => *path == interpretation.folded,
            PossiblePath::Prefix(path) => {
                path.is_empty() || matcher::covers(path, &interpretation.folded)
            }
            PossiblePath::Beginning(text) => interpretation.folded.starts_with(text),
            PossiblePath::Regex(regex) => {
                let bare = interpretation.path.trim_end_matches('/');
                let matches = |bare: &str| regex.is_match(bare) || matches_with_slash(regex, bare);
                regex.is_match(interpretation.path)
                    || matches(bare)
                    || bare != interpretation.folded && matches(&interpretation.folded)
            }
        }
    }
}

/// Whether an expression matches a path once a slash is added: `/admin/.*` protects `/admin`, too.
///
/// The exception is an expression such as `.*/`, which matches directories of any name but nothing
/// inside them. Its purpose is to distinguish directories from files, so no slash is added for it.
fn matches_with_slash(regex: &Regex, path: &str) -> bool {
    if !regex.is_match(&[path, "/"].concat()) {
        return false;
    }

    let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
    let is_for_directories =
        regex.is_match(&[parent, "/~/"].concat()) && !regex.is_match(&[parent, "/~/~"].concat());
    !is_for_directories
}

impl CertainPath {
    pub(super) fn new(condition: &PathMatch, compiles: bool) -> CertainPath {
        let regex = match condition {
            PathMatch::Regex(pattern) if compiles => expression::compile(pattern).ok(),
            _ => None,
        };
        let spelled = Steps::spelled_by(Some(condition));
        CertainPath { condition: condition.clone(), regex, spelled }
    }

    pub(super) fn holds(&self, interpretation: &Interpretation<'_>) -> bool {
        let matches = |path: &str| match &self.condition {
            PathMatch::Exact(exact) => exact == path,
            PathMatch::Prefix(prefix) => matcher::covers(prefix, path),
            PathMatch::Regex(_) => self.regex.as_ref().is_some_and(|regex| regex.is_match(path)),
        };
        matches(interpretation.path) || matches(interpretation.path_without(self.spelled))
    }
}
