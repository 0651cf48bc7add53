//! Compiles regular expressions for paths and other texts, and estimates their memory use.
//!
//! Most expressions are compiled to match bytes, because correctly encoded paths are ASCII. A
//! Unicode class such as `\w` takes 500 KB when it is repeated nine times. The same class in ASCII
//! takes 10 KB, and compiles forty times as fast.
//!
//! Invariant: every expression passes through `translate`, because the library alone takes seconds
//! for some short expressions.

mod case_folding;
mod unicode_classes;

use std::error::Error;

use regex_automata::hybrid::dfa::DFA;
use regex_automata::meta::{self, Regex};
use regex_automata::nfa::thompson::{self, NFA, WhichCaptures};
use regex_automata::{Anchored, Input};
use regex_syntax::ast::Ast;
use regex_syntax::ast::parse::Parser;
use regex_syntax::hir::Hir;
use regex_syntax::hir::translate::TranslatorBuilder;
use tradewind_model::limits::{REGEX_BYTES, REGEX_NFA_BYTES};

use self::unicode_classes::UnicodeUse;

/// The error for an expression that is invalid or too large.
#[derive(Debug)]
pub struct RegexRefused {
    /// The expression. Empty if several expressions are refused together.
    pub pattern: String,
    /// The reason, as a message for people.
    pub reason: String,
    /// Whether the expression is valid but too large.
    pub too_large: bool,
}

/// The `hostRegex` conditions to which the alternatives of a rule limit its hosts.
#[derive(Debug)]
pub struct HostExpressions(Vec<(String, Regex)>);

impl HostExpressions {
    /// Compiles the expression of each alternative. The hosts are not limited if an alternative has
    /// no expression, or one that does not compile.
    pub fn of<'p>(alternatives: impl Iterator<Item = Option<&'p str>>) -> HostExpressions {
        let patterns: Vec<&str> = alternatives.collect::<Option<_>>().unwrap_or_default();
        let compiled = patterns.into_iter().map(|it| Some((it.to_owned(), compile(it).ok()?)));
        HostExpressions(compiled.collect::<Option<_>>().unwrap_or_default())
    }

    /// Whether a host is within the limits.
    pub fn matches(&self, host: &str) -> bool {
        self.0.is_empty() || self.0.iter().any(|(_, regex)| regex.is_match(host))
    }

    /// Whether one of the two has no limits, or both have an expression in common.
    pub fn may_overlap(&self, other: &HostExpressions) -> bool {
        let is_shared = |pattern| other.patterns().any(|theirs| theirs == pattern);
        self.0.is_empty() || other.0.is_empty() || self.patterns().any(is_shared)
    }

    fn patterns(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(pattern, _)| pattern.as_str())
    }
}

impl PartialEq for HostExpressions {
    fn eq(&self, other: &HostExpressions) -> bool {
        self.patterns().eq(other.patterns())
    }
}

/// Compiles an expression that must match the whole path.
///
/// Every expression that `compiled_bytes` accepts also compiles. The size limit is higher here,
/// because several automata are built from the same text.
///
/// # Errors
/// Fails if the expression is invalid or too large.
pub fn compile(pattern: &str) -> Result<Regex, RegexRefused> {
    compile_text(pattern, &whole(pattern))
}

/// Compiles an expression that may match anywhere in a text.
///
/// # Errors
/// Fails if the expression is invalid or too large.
pub(crate) fn compile_search(pattern: &str, ignore_case: bool) -> Result<Regex, RegexRefused> {
    compile_text(pattern, &search(pattern, ignore_case))
}

/// Compiles an expression that must match a whole text, with support for capture groups.
///
/// # Errors
/// Fails if the expression is invalid or too large.
pub(crate) fn compile_capturing(pattern: &str) -> Result<Regex, RegexRefused> {
    let parsed = parse_text(pattern, &whole(pattern))?;
    let config = meta::Config::new().nfa_size_limit(Some(REGEX_NFA_BYTES * 4));
    let built = Regex::builder().configure(config).build_from_hir(&parsed);
    built.map_err(|error| refused(pattern, &error, error.size_limit().is_some()))
}

/// The syntax tree of a path expression, as `compile` reads it.
pub(super) fn parse(pattern: &str) -> Option<Hir> {
    parse_text(pattern, &whole(pattern)).ok()
}

/// Parses an expression from the configuration of another proxy, with Unicode classes.
///
/// # Errors
/// Fails if the expression is invalid, or longer than a rule allows.
pub fn parse_unicode(pattern: &str) -> Result<Hir, RegexRefused> {
    if pattern.len() > REGEX_BYTES {
        let reason = format!("a regular expression must not exceed {REGEX_BYTES} bytes");
        return Err(RegexRefused { pattern: pattern.to_owned(), reason, too_large: true });
    }
    translate(pattern, pattern, true)
}

/// Compiles an expression as `parse_unicode` reads it. It may match anywhere in a text.
///
/// # Errors
/// Fails if the expression is invalid or too large.
pub fn compile_unicode(pattern: &str) -> Result<Regex, RegexRefused> {
    let built = Regex::builder().build_from_hir(&parse_unicode(pattern)?);
    built.map_err(|error| refused(pattern, &error, error.size_limit().is_some()))
}

/// The automaton of an expression that must match a whole text; `None` if the expression is invalid
/// or too large.
pub(super) fn automaton(pattern: &str) -> Option<NFA> {
    automaton_of(pattern, &whole(pattern)).ok()
}

/// Counts the classes that make an expression slow to compile, without compiling it. Returns 0 for
/// an expression that does not use Unicode, or that has a syntax error.
pub fn count_unicode_classes(pattern: &str) -> usize {
    // Skip parsing if the text has no way to name a character outside ASCII.
    if pattern.is_ascii() && !pattern.contains('\\') && !pattern.contains("(?") {
        return 0;
    }

    let Ok(tree) = syntax_tree(pattern, pattern) else { return 0 };
    UnicodeUse::of(pattern, &tree).count()
}

/// Compiles a syntax tree; `None` if it is too large.
pub(super) fn compile_parsed(expression: &Hir) -> Option<Regex> {
    Regex::builder().configure(without_captures()).build_from_hir(expression).ok()
}

fn compile_text(pattern: &str, text: &str) -> Result<Regex, RegexRefused> {
    let parsed = parse_text(pattern, text)?;
    let built = Regex::builder().configure(without_captures()).build_from_hir(&parsed);
    built.map_err(|error| refused(pattern, &error, error.size_limit().is_some()))
}

/// A configuration that saves memory by disabling captures, and the one-pass engine that only
/// serves them.
fn without_captures() -> meta::Config {
    meta::Config::new()
        .which_captures(WhichCaptures::None)
        .onepass(false)
        .nfa_size_limit(Some(REGEX_NFA_BYTES * 4))
}

/// Estimates the memory of a compiled expression, in bytes. The estimate is the same on every
/// machine, and somewhat above the measured size.
///
/// # Errors
/// Fails if the expression is invalid, or exceeds the size limit for one expression.
pub fn compiled_bytes(pattern: &str) -> Result<usize, RegexRefused> {
    bytes_of(pattern, &whole(pattern))
}

/// Like `compiled_bytes`, for an expression that may match anywhere in a text.
///
/// # Errors
/// Fails if the expression is invalid, or exceeds the size limit for one expression.
pub fn compiled_search_bytes(pattern: &str, ignore_case: bool) -> Result<usize, RegexRefused> {
    bytes_of(pattern, &search(pattern, ignore_case))
}

fn bytes_of(pattern: &str, text: &str) -> Result<usize, RegexRefused> {
    // Parse the bare pattern first. An invalid pattern such as ")(" would become valid inside the
    // group that `text` wraps around it.
    let tree = syntax_tree(pattern, pattern)?;
    if UnicodeUse::of(pattern, &tree).has_flag {
        // Byte syntax would accept an expression that matches invalid UTF-8, such as `(?-u:\xFF)`.
        translate(pattern, pattern, true)?;
    }

    Ok(MATCHER_BYTES + automaton_of(pattern, text)?.memory_usage() * AUTOMATA)
}

fn automaton_of(pattern: &str, text: &str) -> Result<NFA, RegexRefused> {
    let parsed = parse_text(pattern, text)?;
    let config = thompson::Config::new()
        .which_captures(WhichCaptures::None)
        .nfa_size_limit(Some(REGEX_NFA_BYTES));
    let built = thompson::Compiler::new().configure(config).build_from_hir(&parsed);
    built.map_err(|error| refused(pattern, &error, error.size_limit().is_some()))
}

/// Whether a match of the expression can begin like a path: with `/`, or with `*` for OPTIONS. Also
/// returns `true` if this cannot be determined.
pub fn can_match_a_path(pattern: &str) -> bool {
    let Some(nfa) = automaton(pattern) else { return true };
    let config = DFA::config().skip_cache_capacity_check(true).unicode_word_boundary(true);
    let Ok(automaton) = DFA::builder().configure(config).build_from_nfa(nfa) else { return true };

    let mut cache = automaton.create_cache();
    let input = Input::new("/").anchored(Anchored::Yes);
    let Ok(start) = automaton.start_state_forward(&mut cache, &input) else { return true };

    let mut begins_with = |byte: u8| {
        let next = automaton.next_state(&mut cache, start, byte);
        next.is_ok_and(|next| !next.is_dead())
    };
    begins_with(b'/') || begins_with(b'*')
}

fn refused(pattern: &str, error: &dyn Error, too_large: bool) -> RegexRefused {
    // A parser error spans several lines, and the last line has the reason.
    let text = error.to_string();
    let reason = text.lines().last().unwrap_or_default();
    let reason = reason.trim_prefix("error: ").to_string();
    RegexRefused { pattern: pattern.to_string(), reason, too_large }
}

fn whole(pattern: &str) -> String {
    format!("^(?:{pattern})$")
}

fn search(pattern: &str, ignore_case: bool) -> String {
    if ignore_case { format!("(?i:{pattern})") } else { format!("(?:{pattern})") }
}

/// Parses the `text` that wraps `pattern`. Uses byte syntax, unless the expression contains a
/// Unicode character or class.
fn parse_text(pattern: &str, text: &str) -> Result<Hir, RegexRefused> {
    if text.is_ascii()
        && let Ok(parsed) = translate(pattern, text, false)
    {
        return Ok(parsed);
    }
    translate(pattern, text, true)
}

fn translate(pattern: &str, text: &str, is_unicode: bool) -> Result<Hir, RegexRefused> {
    let mut tree = syntax_tree(pattern, text)?;
    let folded = case_folding::fold_classes(text, &mut tree, is_unicode);
    folded.map_err(|error| refused(pattern, &error, false))?;

    let mut translator = TranslatorBuilder::new().unicode(is_unicode).utf8(is_unicode).build();
    translator.translate(text, &tree).map_err(|error| refused(pattern, &error, false))
}

fn syntax_tree(pattern: &str, text: &str) -> Result<Ast, RegexRefused> {
    Parser::new().parse(text).map_err(|error| refused(pattern, &error, false))
}

/// The measured fixed size of a matcher, however short its expression is.
const MATCHER_BYTES: usize = 8 << 10;

/// The size of a matcher as a multiple of one automaton. It holds an automaton for each direction,
/// and a cache of states for each thread.
const AUTOMATA: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regex_at_size_and_depth_limits_compiles() {
        let deep = format!("/{}a{}", "(?:".repeat(200), ")".repeat(200));
        assert!(compile(&deep).is_ok_and(|regex| regex.is_match("/a") && !regex.is_match("/aa")));
        let large = "/[a-z0-9]{1,500}/(?:x|y|z){0,100}";
        assert!(compile(large).is_ok_and(|regex| regex.is_match("/abc/xyz")));
        let most = r"/\p{L}{12}";
        assert!(compiled_bytes(most).is_ok_and(|bytes| bytes > REGEX_NFA_BYTES * 2));
        assert!(compile(most).is_ok());
    }

    #[test]
    fn invalid_regex_is_rejected_without_panic() {
        for bad in ["(", "a{1,99999}{1,99999}", "[", "\\", "(?P<", "*"] {
            assert!(compile(bad).is_err(), "{bad}");
            assert!(compiled_bytes(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn many_huge_classes_compile_without_regard_to_case() {
        let pattern = format!("(?i)/é{}", r"\p{Any}".repeat(100));

        assert!(compiled_bytes(&pattern).is_ok());
        assert!(compile(&pattern).unwrap().is_match(&format!("/É{}", "x".repeat(100))));
    }

    #[test]
    fn deeply_nested_classes_compile() {
        let pattern = format!("(?i){}é{}", "[".repeat(240), "]".repeat(240));

        assert!(compile(&pattern).unwrap().is_match("É"));
    }

    #[test]
    fn unknown_property_and_invalid_utf8_are_rejected() {
        for (pattern, reason) in
            [(r"(?i)[a\p{Nope}]", "property not found"), (r"(?-u:\xFF)", "invalid UTF-8")]
        {
            assert!(compiled_bytes(pattern).unwrap_err().reason.contains(reason), "{pattern}");
        }
    }

    #[test]
    fn every_regex_alternative_is_anchored() {
        assert!(compile("/a|/b").is_ok_and(|regex| {
            regex.is_match("/a")
                && regex.is_match("/b")
                && !regex.is_match("/ax")
                && !regex.is_match("x/b")
                && !regex.is_match("/a\n")
        }));
    }

    #[test]
    fn regex_enables_unicode_only_when_needed() {
        for (pattern, path) in [
            (r"/\w+", "/shop_1"),
            ("/.*", "/café"),
            ("/[^/]+", "/café"),
            ("/café", "/café"),
            ("/caf[éè]", "/café"),
            (r"/\p{L}+", "/café"),
            (r"/(?u:\w)+", "/café"),
            ("(?i)/CAFÉ", "/café"),
        ] {
            assert!(compile(pattern).unwrap().is_match(path), "{pattern}");
        }
        let ascii = compiled_bytes(r"/\w{9}").unwrap();
        assert!(ascii < 16 << 10, "{ascii}");
        assert!(compiled_bytes(r"/\p{L}{9}").unwrap() > 20 * ascii);
    }

    /// What matchers take is what the allocator gives; an estimate below it would let rules in
    /// that need more memory than the limits say.
    #[test]
    fn regex_size_estimate_exceeds_actual_memory_usage() {
        for pattern in ["/", r"/\w{9}", r"/v[0-9]+/items/[^/]+", "/(?:a|bb|c){500}", r"/\p{L}{9}"] {
            let taken = compile(pattern).unwrap().memory_usage();
            assert!(compiled_bytes(pattern).unwrap() > taken, "{pattern}: {taken}");
        }
    }
}
