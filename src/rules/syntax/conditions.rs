//! Reads conditions on requests: the entries of `match.any`, of `when`, and of lists such as
//! `access.allow`.
//!
//! The route table decides their precedence. Invariant: an alternative's `methods`, `headers` and
//! `query` are sorted by name.

use std::borrow::Cow;
use std::collections::BTreeSet;

use tradewind_matching::expression;
use tradewind_matching::expression::RegexRefused;
use tradewind_model::limits::{CLIENT_ADDRESSES, CONDITIONS, REGEX_BYTES, REGEX_NFA_BYTES};
use tradewind_model::network::Network;
use tradewind_model::rule::condition::{FurtherConditions, TextCondition, TextMatch};
use tradewind_model::rule::{Alternative, PathMatch};

use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::read_state::ReadState;
use crate::syntax::section::{Normal, Section};
use crate::syntax::{hidden, never_matches, text};

/// The least memory that each byte of a new expression counts as. Literal text takes more, but an
/// expression such as `(?:…){0}` takes time to parse and compiles to nothing.
const BYTES_PER_SOURCE_BYTE: usize = 64;

/// Reads the list of conditions under `key`, which may have at most `most` entries. Each entry is
/// one alternative.
pub(crate) fn list(
    section: &mut Section<'_>,
    (key, most): (&str, usize),
    state: &mut ReadState,
    findings: &mut Findings,
) -> Vec<Alternative> {
    let mut alternatives = Vec::new();
    for element in section.elements(key, most, findings) {
        let Some(mut section) = element.open(findings) else { continue };
        alternatives.push(alternative(&mut section, state, findings));
    }
    alternatives
}

pub(crate) fn alternative(
    section: &mut Section<'_>,
    state: &mut ReadState,
    findings: &mut Findings,
) -> Alternative {
    let path = path(section, state, findings);
    let is_new = state.is_new();
    let methods = section.read_list("methods", CONDITIONS, |text| method(text, is_new), findings);

    let header_value = |text: &str| hidden::read(text, state, text::header_value);
    let header_parsers = (header_name as fn(&str) -> _, header_value);
    let headers = section.read_pairs("headers", CONDITIONS, "header", header_parsers, findings);
    let query_value = |text: &str| hidden::read(text, state, text::query_part);
    let query_parsers = (parameter_name as fn(&str) -> _, query_value);
    let query = section.read_pairs("query", CONDITIONS, "parameter", query_parsers, findings);

    let scheme = section.read("scheme", text::client_scheme, findings);
    let further = further(section, state, findings);

    Alternative {
        path,
        // The methods are sorted, so that equivalent conditions compare equal.
        methods: methods.into_iter().collect::<BTreeSet<_>>().into_iter().collect(),
        headers: headers.into_iter().collect(),
        query: query.into_iter().collect(),
        scheme,
        further: (!further.is_empty()).then(|| Box::new(further)),
    }
}

fn method(text: &str, is_new_rule: bool) -> Result<String, InvalidValue> {
    if is_new_rule {
        never_matches::method(text)?;
    }
    if text == "CONNECT" || text == "TRACE" {
        let error = InvalidValue::new(
            "CONNECT and TRACE cannot be matched, because the proxy handles them itself",
        );
        return Err(error.code(ProblemCode::Unsupported));
    }
    text::method(text)
}

fn path(
    section: &mut Section<'_>,
    state: &mut ReadState,
    findings: &mut Findings,
) -> Option<PathMatch> {
    let mut path = section.section("path", findings)?;

    let is_new = state.is_new();
    let plain = |text: &str| {
        let path = text::path(text)?;
        if is_new {
            never_matches::path(&path)?;
        }
        Ok(path)
    };
    let prefix = |text: &str| text::prefix(&plain(text)?);

    match path.only_field(findings)? {
        "prefix" => path.read("prefix", prefix, findings).map(PathMatch::Prefix),
        "exact" => path.read("exact", plain, findings).map(PathMatch::Exact),
        _ => path.read("regex", |text| path_regex(text, state), findings).map(PathMatch::Regex),
    }
}

fn further(
    section: &mut Section<'_>,
    state: &mut ReadState,
    findings: &mut Findings,
) -> FurtherConditions {
    let client_addresses = section.read_list("clientAddress", CLIENT_ADDRESSES, network, findings);
    let peer_addresses = section.read_list("peerAddress", CLIENT_ADDRESSES, network, findings);
    let host = |text: &str| regex(text, state, expression::compiled_bytes);
    let host = section.read("hostRegex", host, findings);
    let headers = texts(section, ("headerText", header_name), state, findings);
    let query = texts(section, ("queryText", decoded_name), state, findings);
    // The recursion ends, because a condition inside `not` has no `not` field.
    let not = list(section, ("not", CONDITIONS), state, findings);
    FurtherConditions { client_addresses, peer_addresses, host, headers, query, not }
}

/// Reads the name of a header or of a parameter.
type ReadName = fn(&str) -> Result<String, InvalidValue>;

/// Reads the conditions in `headerText` or `queryText`.
fn texts(
    section: &mut Section<'_>,
    (key, name): (&str, ReadName),
    state: &mut ReadState,
    findings: &mut Findings,
) -> Vec<TextMatch> {
    let mut texts = Vec::new();
    for element in section.elements(key, CONDITIONS, findings) {
        let Some(mut section) = element.open(findings) else { continue };
        section.require("name", findings);
        let name = section.read("name", name, findings);
        let ignore_case = section.flag("ignoreCase", findings).unwrap_or_default();

        let text = text_condition(&mut section, ignore_case, state, findings);
        if ignore_case && matches!(text, Some(TextCondition::Present | TextCondition::Absent)) {
            let detail = "has no effect with `present`, which does not compare values";
            findings.note(&section.pointer_to("ignoreCase"), ProblemCode::Conflict, detail);
        }

        let one = name.zip(text).map(|(name, text)| TextMatch { name, text, ignore_case });
        texts.extend(one);
    }
    texts
}

fn text_condition(
    section: &mut Section<'_>,
    ignore_case: bool,
    state: &mut ReadState,
    findings: &mut Findings,
) -> Option<TextCondition> {
    match section.choice(&["exact", "contains", "regex", "present"], findings)? {
        "exact" => {
            let read = |text: &str| hidden::read(text, state, compared_text);
            section.read("exact", read, findings).map(TextCondition::Exact)
        }
        "contains" => {
            let read = |text: &str| hidden::read(text, state, part_of_text);
            section.read("contains", read, findings).map(TextCondition::Contains)
        }
        "regex" => {
            let size = |text: &str| expression::compiled_search_bytes(text, ignore_case);
            let read = |text: &str| {
                hidden::check(text, state)?;
                regex(text, state, size)
            };
            section.read("regex", read, findings).map(TextCondition::Regex)
        }
        _ => {
            let is_present = section.flag("present", findings)?;
            Some(if is_present { TextCondition::Present } else { TextCondition::Absent })
        }
    }
}

/// Reads a regular expression for paths. In a new rule, an expression that can never match is
/// refused.
fn path_regex(text: &str, state: &mut ReadState) -> Result<String, InvalidValue> {
    let is_new = state.is_new();
    let never = |text: &str| if is_new { never_matches::regex(text) } else { Ok(()) };
    checked_regex(text, state, expression::compiled_bytes, never)
}

/// Reads a regular expression for a host, a header or a query parameter.
fn regex(
    text: &str,
    state: &mut ReadState,
    size: impl Fn(&str) -> Result<usize, RegexRefused>,
) -> Result<String, InvalidValue> {
    checked_regex(text, state, size, |_| Ok(()))
}

/// Checks that a regular expression compiles, and counts its compiled size against the memory
/// limits. Only its text is kept, so it is compiled again for use.
fn checked_regex(
    text: &str,
    state: &mut ReadState,
    size: impl Fn(&str) -> Result<usize, RegexRefused>,
    never_matches: impl Fn(&str) -> Result<(), InvalidValue>,
) -> Result<String, InvalidValue> {
    if text.len() > REGEX_BYTES {
        let error =
            InvalidValue::new(format!("a regular expression must not exceed {REGEX_BYTES} bytes"));
        return Err(error.code(ProblemCode::TooLarge));
    }
    if text.is_empty() {
        return Err(InvalidValue::new("the regular expression must not be empty"));
    }

    if state.skips_compiling() {
        return Ok(text.to_owned());
    }
    if state.is_new() {
        state.take_classes(expression::count_unicode_classes(text))?;
    }

    // Count an expression that is refused too, because the work of compiling it has been done.
    let bytes = match size(text) {
        Ok(bytes) => bytes,
        Err(refused) => {
            if refused.too_large {
                state.take_regex(REGEX_NFA_BYTES)?;
            }
            return Err(regex_error(text, &refused));
        }
    };
    let least = if state.is_new() { text.len() * BYTES_PER_SOURCE_BYTE } else { 0 };
    state.take_regex(bytes.max(least))?;

    never_matches(text)?;
    Ok(text.to_owned())
}

fn regex_error(text: &str, refused: &RegexRefused) -> InvalidValue {
    if refused.too_large {
        let most = REGEX_NFA_BYTES >> 10;
        let error = InvalidValue::new(format!("{} exceeds {most} KiB once compiled", quoted(text)));
        return error.code(ProblemCode::TooLarge);
    }
    InvalidValue::new(format!(
        "{} is not a valid regular expression: {}",
        quoted(text),
        refused.reason
    ))
}

impl Normal for Network {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Owned(self.to_string())
    }
}

/// Reads a network or a single address.
pub(crate) fn network(text: &str) -> Result<Network, InvalidValue> {
    let wrong = || {
        let error =
            InvalidValue::new(format!("{} is not a valid IP address or network", quoted(text)));
        error.hint("use a value such as 10.0.0.0/8, 192.0.2.7 or 2001:db8::/32")
    };

    if text.to_ascii_lowercase().starts_with("::ffff:") {
        let error = InvalidValue::new(format!("{} is an IPv4-mapped IPv6 address", quoted(text)));
        return Err(
            error.hint("use plain IPv4 notation; client addresses are compared in that form")
        );
    }
    Network::parse(text).ok_or_else(wrong)
}

fn header_name(text: &str) -> Result<String, InvalidValue> {
    let name = text::header_name(text)?;
    if name == "host" {
        let error = InvalidValue::new("the Host header cannot be used in a header condition");
        return Err(error.hint("use match.hosts or hostRegex instead"));
    }
    Ok(name)
}

fn parameter_name(text: &str) -> Result<String, InvalidValue> {
    if text.is_empty() || text.contains('=') {
        return Err(InvalidValue::new("a query parameter name must not be empty or contain \"=\""));
    }
    text::query_part(text)
}

/// Reads the name of a query parameter that is written without percent-encoding.
fn decoded_name(text: &str) -> Result<String, InvalidValue> {
    if text.is_empty() { Err(InvalidValue::new("must not be empty")) } else { compared_text(text) }
}

/// Reads the text with which a condition compares a header or a query parameter.
fn compared_text(text: &str) -> Result<String, InvalidValue> {
    let text = text::bounded_value(text)?;
    if text.chars().any(char::is_control) {
        return Err(InvalidValue::new(format!("{} contains a control character", quoted(&text))));
    }
    Ok(text)
}

fn part_of_text(text: &str) -> Result<String, InvalidValue> {
    if text.is_empty() {
        return Err(
            InvalidValue::new("must not be empty").hint("to match any value, use `present: true`")
        );
    }
    compared_text(text)
}

#[cfg(test)]
mod tests {
    use tradewind_model::limits::{REGEX_LEDGER_BYTES, REGEX_RULE_BYTES};

    use super::*;
    use crate::documents::document::rules_from_yaml_or_json;

    #[test]
    fn path_regex_rejects_invalid_or_oversized_patterns() {
        let regex = |text: &str| path_regex(text, &mut ReadState::of_new_rules());
        assert!(regex("^/v[0-9]+/items$").is_ok());
        assert!(regex(r"/\w{8}/.*").is_ok());
        for bad in ["", "(", ")(", "[", r"(a)\1", "(?=a)", "(?x)a #", &"a".repeat(5000)] {
            assert!(regex(bad).is_err(), "{bad}");
        }
        let bomb = regex("((((a{50}){50}){50}){50})").unwrap_err();
        assert_eq!(bomb.code, ProblemCode::TooLarge);
        let error = regex("a(b").unwrap_err();
        assert_eq!(error.detail, "\"a(b\" is not a valid regular expression: unclosed group");
    }

    /// Rules of 1,024 paths and less than 50 KB.
    fn rule_of(expression: &str) -> String {
        let path = format!("{{ path: {{ regex: '{expression}' }} }},");
        format!("{{ id: a, data: {{ match: {{ any: [{}] }}, respond: {{}} }} }}", path.repeat(1024))
    }

    #[test]
    #[ignore = "slow"]
    fn regex_memory_is_limited_per_rule() {
        for usual in [r"/\w{9}", "/v[0-9]+/items/[^/]+", r"/img/.*\.(?:png|jpe?g|gif|webp)"] {
            assert!(rules_from_yaml_or_json(&rule_of(usual)).is_ok(), "{usual}");
        }
        let problems = rules_from_yaml_or_json(&rule_of(r"/\p{L}{9}")).unwrap_err();
        let [problem] = problems.list() else { panic!("told more than once: {problems}") };
        assert_eq!(problem.code, ProblemCode::TooLarge);
        assert!(problem.detail.ends_with("exceed 32 MiB once compiled"), "{problem}");
    }

    #[test]
    fn regex_memory_is_limited_per_document() {
        let mut state = ReadState::of_new_rules();
        let mut taken = 0;
        while !state.is_exceeded() && taken < 100 {
            state.begin_rule();
            // What a rule may take, and no more.
            let error = state.take_regex(REGEX_RULE_BYTES).err();
            taken += 1;
            assert_eq!(error.is_some(), state.is_exceeded());
        }
        assert_eq!(taken, REGEX_LEDGER_BYTES / REGEX_RULE_BYTES + 1);
        assert!(path_regex("(", &mut state).is_ok(), "nothing more is compiled");
    }

    #[test]
    fn invalid_match_condition_is_rejected_with_hint() {
        for (condition, at, says) in [
            ("clientAddress: [10.0.0.0/33]", "clientAddress/0", "10.0.0.0/8"),
            ("clientAddress: []", "clientAddress", "would match every client"),
            ("peerAddress: []", "peerAddress", "would match every client"),
            ("peerAddress: [10.0.0.0/33]", "peerAddress/0", "10.0.0.0/8"),
            ("clientAddress: ['::ffff:10.0.0.1']", "clientAddress/0", "plain IPv4 notation;"),
            ("headerText: [{ name: a }]", "headerText/0", "requires one of exact, contains, regex"),
            ("headerText: [{ contains: a }]", "headerText/0/name", "is required"),
            ("headerText: [{ name: a, contains: '' }]", "headerText/0/contains", "present: true"),
            ("headerText: [{ name: host, contains: a }]", "headerText/0/name", "hostRegex"),
            ("queryText: [{ name: a, regex: '(' }]", "queryText/0/regex", "unclosed group"),
            ("not: [{ not: [] }]", "not/0/not", "unknown key"),
            ("hostRegex: '('", "hostRegex", "unclosed group"),
        ] {
            let text = format!(
                "{{ id: a, data: {{ match: {{ any: [{{ {condition} }}] }}, respond: {{}} }} }}"
            );
            let problems = rules_from_yaml_or_json(&text).unwrap_err();
            let [problem] = problems.list() else { panic!("{problems}") };
            assert_eq!(problem.pointer, format!("/data/match/any/0/{at}"));
            assert!(problem.to_string().contains(says), "{problem}");
        }
    }
}
