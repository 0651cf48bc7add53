//! The validation problems of a rule, each with a message for people and a code for programs.
//!
//! These are findings about a document, not errors of this program. Invariants: a `Problems`
//! holds at least one and at most `PROBLEMS` of them, and nothing quoted in them is longer
//! than a line.

use std::fmt;

use tradewind_model::limits::{PROBLEMS, QUOTED_CHARS};

use super::password_hashes::without_hashes;

/// One mistake in a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The JSON pointer to the mistake. It is empty for the whole document.
    pub pointer: String,
    pub code: ProblemCode,
    /// The description of the mistake: one sentence without a full stop.
    pub detail: String,
    /// Advice on how to correct the mistake, as a self-contained phrase.
    pub hint: Option<String>,
    /// The text that the hint proposes in place of the one that was written.
    pub meant: Option<String>,
}

/// The machine-readable category of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProblemCode {
    /// The input is not valid YAML, JSON or protobuf.
    Syntax,
    /// The key or field does not exist in the schema.
    UnknownKey,
    /// A required key or value is missing.
    Missing,
    WrongType,
    /// The value has the right type, but is not allowed.
    Invalid,
    /// The setting asks for something that this release does not support.
    Unsupported,
    /// The setting cannot be combined with another setting.
    Conflict,
    /// A limit is exceeded.
    TooLarge,
    /// A key or value is given twice.
    Duplicate,
    /// The setting admits more than its author can have meant. Only a stored rule may have it.
    Unsafe,
    /// Warns that a setting changes nothing.
    NoEffect,
    /// Warns that a condition matches fewer requests than it seems to.
    NarrowMatch,
    /// Warns that a rule admits more clients than it seems to.
    Permissive,
}

impl ProblemCode {
    /// The code as it appears in API responses.
    pub fn as_str(self) -> &'static str {
        match self {
            ProblemCode::Syntax => "syntax",
            ProblemCode::UnknownKey => "unknown_key",
            ProblemCode::Missing => "missing",
            ProblemCode::WrongType => "wrong_type",
            ProblemCode::Invalid => "invalid",
            ProblemCode::Unsupported => "unsupported",
            ProblemCode::Conflict => "conflict",
            ProblemCode::TooLarge => "too_large",
            ProblemCode::Duplicate => "duplicate",
            ProblemCode::Unsafe => "unsafe",
            ProblemCode::NoEffect => "no_effect",
            ProblemCode::NarrowMatch => "narrow_match",
            ProblemCode::Permissive => "permissive",
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let position = if self.pointer.is_empty() { "document" } else { &self.pointer };
        write!(f, "{position}: {}: {}", self.code.as_str(), self.detail)?;
        match &self.hint {
            Some(hint) => write!(f, " ({hint})"),
            None => Ok(()),
        }
    }
}

/// All problems of a document, displayed one per line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problems {
    // Invariant: never empty.
    listed: Vec<Problem>,
    more: usize,
}

impl Problems {
    /// A single problem with the whole document.
    pub fn whole(code: ProblemCode, detail: impl Into<String>) -> Problems {
        let detail = detail.into();
        let problem = Problem { pointer: String::new(), code, detail, hint: None, meant: None };
        Problems { listed: vec![problem], more: 0 }
    }

    /// Sets the hint of the first problem.
    pub fn hint(mut self, hint: String) -> Problems {
        if let Some(first) = self.listed.first_mut() {
            first.hint = Some(hint);
        }
        self
    }

    /// The listed problems. There is at least one.
    pub fn list(&self) -> &[Problem] {
        &self.listed
    }

    /// The number of further problems that did not fit into the list.
    pub fn more(&self) -> usize {
        self.more
    }

    /// Maps and filters the listed problems. Returns them unchanged if none would remain.
    pub(crate) fn filter_map(&self, change: impl Fn(&Problem) -> Option<Problem>) -> Problems {
        let listed: Vec<Problem> = self.listed.iter().filter_map(change).collect();
        if listed.is_empty() { self.clone() } else { Problems { listed, more: self.more } }
    }

    /// Prefixes each problem's JSON pointer, for example with `/shop-api` or `/0`.
    pub fn under(mut self, prefix: &str) -> Problems {
        for problem in &mut self.listed {
            problem.pointer.insert_str(0, prefix);
        }
        self
    }
}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.listed.iter().enumerate() {
            let line_end = if index == 0 { "" } else { "\n" };
            write!(f, "{line_end}{problem}")?;
        }
        if self.more > 0 {
            write!(f, "\n… and {} more", self.more)?;
        }
        Ok(())
    }
}

impl std::error::Error for Problems {}

/// Why a single value is invalid. It becomes a `Problem` once its location is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidValue {
    pub(crate) code: ProblemCode,
    pub detail: String,
    pub hint: Option<String>,
    meant: Option<String>,
}

impl InvalidValue {
    /// Creates an error with the code `Invalid`.
    pub fn new(detail: impl Into<String>) -> InvalidValue {
        InvalidValue { code: ProblemCode::Invalid, detail: detail.into(), hint: None, meant: None }
    }

    pub(crate) fn code(self, code: ProblemCode) -> InvalidValue {
        InvalidValue { code, ..self }
    }

    /// Suggests a valid value in place of the written one.
    pub(crate) fn did_you_mean(self, value: &str) -> InvalidValue {
        let hint = format!("did you mean {}?", quoted(value));
        InvalidValue { meant: Some(value.to_owned()), ..self.hint(hint) }
    }

    /// Suggests the valid word that `written` probably means, if any. `other_words` maps known
    /// synonyms to valid words, and is tried first. Otherwise a similar word from `words` is
    /// suggested.
    pub(crate) fn suggest(
        self,
        written: &str,
        words: &[&str],
        other_words: &[(&str, &str)],
    ) -> InvalidValue {
        let other = other_words.iter().find(|(other, _)| plain_key(other) == plain_key(written));
        match other.map(|(_, word)| *word).or_else(|| closest(written, words)) {
            Some(word) => self.did_you_mean(word),
            None => self,
        }
    }

    pub(crate) fn hint(self, hint: impl Into<String>) -> InvalidValue {
        InvalidValue { hint: Some(hint.into()), ..self }
    }
}

/// Collects problems while a document is read.
#[derive(Debug, Default)]
pub struct Findings {
    listed: Vec<Problem>,
    more: usize,
}

impl Findings {
    /// Records an error at the JSON pointer `at`, with password hashes removed.
    pub(crate) fn add(&mut self, at: &str, error: InvalidValue) {
        if self.listed.len() < PROBLEMS {
            let InvalidValue { code, detail, hint, meant } = error;
            let pointer = without_hashes(at.to_owned());
            let detail = without_hashes(detail);
            let hint = hint.map(without_hashes);
            self.listed.push(Problem { pointer, code, detail, hint, meant });
        } else {
            self.more += 1;
        }
    }

    /// How many problems were found, listed or not.
    pub fn count(&self) -> usize {
        self.listed.len() + self.more
    }

    /// Records a problem without a hint.
    pub fn note(&mut self, at: &str, code: ProblemCode, detail: impl Into<String>) {
        self.add(at, InvalidValue::new(detail).code(code));
    }

    /// Returns the value of `read`, or records its error and returns `None`.
    pub fn take<T>(&mut self, at: &str, read: Result<T, InvalidValue>) -> Option<T> {
        read.map_err(|error| self.add(at, error)).ok()
    }

    /// Adds problems that were collected separately.
    pub fn absorb(&mut self, problems: Problems) {
        for problem in problems.listed {
            let Problem { pointer, code, detail, hint, meant } = problem;
            self.add(&pointer, InvalidValue { code, detail, hint, meant });
        }
        self.more += problems.more;
    }

    /// Returns the value if no problem was recorded, and the problems otherwise.
    pub fn finish<T>(self, value: Option<T>) -> Result<T, Problems> {
        match value {
            Some(value) if self.listed.is_empty() => Ok(value),
            _ if self.listed.is_empty() => {
                Err(Problems::whole(ProblemCode::Invalid, "failed to parse the input"))
            }
            _ => Err(Problems { listed: self.listed, more: self.more }),
        }
    }
}

/// Quotes and escapes a text for a message, and truncates it if it is long.
pub fn quoted(text: &str) -> String {
    let shown: String = text.chars().take(QUOTED_CHARS).collect();
    let rest = if shown.len() < text.len() { "…" } else { "" };
    format!("{shown:?}{rest}")
}

/// Returns a "did you mean" hint if one of the candidates is similar to `written`.
pub fn did_you_mean(written: &str, candidates: &[&str]) -> Option<String> {
    closest(written, candidates).map(|best| format!("did you mean \"{best}\"?"))
}

/// Normalises a key for loose comparison: lower case, without `_` and `-`.
pub(crate) fn plain_key(text: &str) -> String {
    text.replace(['_', '-'], "").to_ascii_lowercase()
}

/// Returns the candidate most similar to `written`, if the difference could be a typo.
pub fn closest<'c>(written: &str, candidates: &[&'c str]) -> Option<&'c str> {
    // A long text is not a typo, and its edit distance is expensive to compute.
    if written.len() > 32 {
        return None;
    }

    let (best, distance) = candidates
        .iter()
        .map(|candidate| {
            (candidate, strsim::osa_distance(&plain_key(written), &plain_key(candidate)))
        })
        .min_by_key(|(_, distance)| *distance)?;

    let close = distance <= 2 && distance * 2 < best.len().max(2);
    close.then_some(*best)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn did_you_mean_suggests_only_close_matches() {
        let keys = ["match", "filters", "targets", "perTry", "on", "id"];
        for (written, hint) in [
            ("target", Some("targets")),
            ("tragets", Some("targets")),
            ("per_try", Some("perTry")),
            ("Match", Some("match")),
            ("backends", None),
            ("x", None),
            ("", None),
        ] {
            let expected = hint.map(|hint| format!("did you mean \"{hint}\"?"));
            assert_eq!(did_you_mean(written, &keys), expected, "{written}");
        }
    }

    #[test]
    fn long_error_list_is_truncated_with_count() {
        let mut findings = Findings::default();
        for index in 0..PROBLEMS + 7 {
            findings.note(&format!("/{index}"), ProblemCode::Invalid, "bad");
        }
        let problems = findings.finish(Some(())).unwrap_err();
        assert_eq!(problems.list().len(), PROBLEMS);
        assert_eq!(problems.more(), 7);
        assert!(problems.to_string().ends_with("\n… and 7 more"));
    }

    #[test]
    fn quoted_input_is_truncated_and_escaped() {
        assert_eq!(quoted("a\n\"b"), r#""a\n\"b""#);
        assert!(quoted(&"ü".repeat(5000)).chars().count() < QUOTED_CHARS + 4);
    }
}
