//! Parses the `rule` of a router, such as ``Host(`a`) && !Path(`/b`)``, into a list of
//! conjunctions.
//!
//! This module does not interpret matchers. Invariant: the nesting depth, and the number and size
//! of the conjunctions are bounded.

use std::iter::Peekable;
use std::str::CharIndices;

/// A single condition such as `Path("/b")`, which may be negated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Matcher {
    pub(super) name: String,
    pub(super) arguments: Vec<String>,
    pub(super) is_negated: bool,
}

impl Matcher {
    /// The approximate memory of the matcher, in bytes.
    fn size(&self) -> usize {
        let arguments = self.arguments.iter().map(|text| size_of::<String>() + text.len());
        size_of::<Matcher>() + self.name.len() + arguments.sum::<usize>()
    }
}

/// Parses an expression into disjunctive normal form: an OR of ANDs of matchers.
pub(super) fn conjunctions(text: &str) -> Result<Vec<Vec<Matcher>>, String> {
    let mut reader = RuleParser { text, rest: text.char_indices().peekable(), depth: 0 };
    let expression = reader.any()?;
    match reader.next() {
        None => normal_form(&expression, false),
        Some((at, _)) => Err(format!("unexpected `{}`", &text[at..])),
    }
}

/// Recovers the hosts from an expression that cannot be parsed. Also recovers its first path,
/// unless a `||` or `!` could let requests for other paths match.
pub(super) fn hosts_and_paths(text: &str) -> Vec<Matcher> {
    let named = |start: &'static str| {
        text.match_indices(start).filter_map(|(at, _)| {
            let text = &text[at..];
            RuleParser { text, rest: text.char_indices().peekable(), depth: 0 }.matcher().ok()
        })
    };

    let mut found = Vec::new();
    let arguments: Vec<String> = named("Host(").flat_map(|matcher| matcher.arguments).collect();
    if !arguments.is_empty() && !text.contains("!Host(") {
        found.push(Matcher { name: "Host".to_owned(), arguments, is_negated: false });
    }
    if !text.contains(['|', '!']) {
        found.extend(named("Path").next());
    }

    found
}

enum Expression {
    One(Matcher),
    Not(Box<Expression>),
    All(Vec<Expression>),
    Any(Vec<Expression>),
}

struct RuleParser<'a> {
    text: &'a str,
    rest: Peekable<CharIndices<'a>>,
    depth: usize,
}

impl RuleParser<'_> {
    fn next(&mut self) -> Option<(usize, char)> {
        while self.rest.next_if(|(_, c)| c.is_whitespace()).is_some() {}
        self.rest.peek().copied()
    }

    /// Consumes the token `mark` if it comes next, and returns whether it did.
    fn consume(&mut self, mark: &str) -> bool {
        let is_next = self.next().is_some_and(|(at, _)| self.text[at..].starts_with(mark));
        if is_next {
            self.rest.nth(mark.chars().count() - 1);
        }
        is_next
    }

    fn any(&mut self) -> Result<Expression, String> {
        let mut parts = vec![self.all()?];
        while self.consume("||") {
            parts.push(self.all()?);
        }
        Ok(Expression::Any(parts))
    }

    fn all(&mut self) -> Result<Expression, String> {
        let mut parts = vec![self.one()?];
        while self.consume("&&") {
            parts.push(self.one()?);
        }
        Ok(Expression::All(parts))
    }

    fn one(&mut self) -> Result<Expression, String> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(format!("the expression is nested more than {MAX_DEPTH} levels deep"));
        }

        let read = if self.consume("!") {
            self.one().map(|inner| Expression::Not(Box::new(inner)))
        } else if self.consume("(") {
            let inner = self.any()?;
            if self.consume(")") { Ok(inner) } else { Err("unclosed parenthesis".to_owned()) }
        } else {
            self.matcher().map(Expression::One)
        };

        self.depth -= 1;
        read
    }

    fn matcher(&mut self) -> Result<Matcher, String> {
        self.next();
        let mut name = String::new();
        while let Some((_, c)) = self.rest.next_if(|(_, c)| c.is_ascii_alphanumeric()) {
            name.push(c);
        }
        if name.is_empty() || !self.consume("(") {
            return Err("expected a matcher such as Host(`shop.example`)".to_owned());
        }

        let mut arguments = Vec::new();
        while !self.consume(")") {
            arguments.push(self.quoted()?);
            self.consume(",");
        }

        Ok(Matcher { name, arguments, is_negated: false })
    }

    fn quoted(&mut self) -> Result<String, String> {
        let wrong = || "matcher arguments must be enclosed in backticks or quotes".to_owned();
        let (_, quote) = self.next().filter(|(_, c)| "`\"'".contains(*c)).ok_or_else(wrong)?;
        self.rest.next();

        let mut value = String::new();
        while let Some((_, c)) = self.rest.next() {
            match c {
                c if c == quote => return Ok(value),
                '\\' if quote == '"' => match self.rest.next() {
                    Some((_, c @ ('"' | '\\'))) => value.push(c),
                    Some((_, c)) => value.extend(['\\', c]),
                    None => break,
                },
                c => value.push(c),
            }
        }

        Err("unterminated quoted string".to_owned())
    }
}

/// Converts an expression to disjunctive normal form. `!(a && b)` becomes `!a || !b`.
fn normal_form(expression: &Expression, negated: bool) -> Result<Vec<Vec<Matcher>>, String> {
    let (parts, is_all) = match expression {
        Expression::One(matcher) => {
            let is_negated = matcher.is_negated != negated;
            return Ok(vec![vec![Matcher { is_negated, ..matcher.clone() }]]);
        }
        Expression::Not(inner) => return normal_form(inner, !negated),
        Expression::All(parts) => (parts, !negated),
        Expression::Any(parts) => (parts, negated),
    };

    let mut found: Vec<Vec<Matcher>> = if is_all { vec![Vec::new()] } else { Vec::new() };
    let mut bytes = 0;
    for part in parts {
        let part = normal_form(part, negated)?;

        // Check the size before the parts are multiplied out.
        let part_bytes: usize = part.iter().flatten().map(Matcher::size).sum();
        bytes =
            if is_all { bytes * part.len() + part_bytes * found.len() } else { bytes + part_bytes };
        if bytes > MAX_EXPANDED_BYTES {
            let limit = MAX_EXPANDED_BYTES >> 20;
            return Err(format!("the expression expands to more than {limit} MiB"));
        }

        if !is_all {
            found.extend(part);
        } else if let [only] = &part[..] {
            // Extend in place, because copying would take quadratic time for a long chain of `&&`.
            for one in &mut found {
                one.extend_from_slice(only);
            }
        } else {
            let joined = found
                .iter()
                .flat_map(|one| part.iter().map(|other| [one.as_slice(), other].concat()));
            found = joined.take(MAX_CONJUNCTIONS + 1).collect();
        }

        if found.len() > MAX_CONJUNCTIONS {
            return Err(format!(
                "the expression expands to more than {MAX_CONJUNCTIONS} alternatives"
            ));
        }
    }

    Ok(found)
}

/// The maximum nesting of parentheses and negations.
const MAX_DEPTH: usize = 64;
/// The maximum number of conjunctions of a router, because a rule has at most 1,024 alternatives.
const MAX_CONJUNCTIONS: usize = 1_024;
/// The maximum memory of all conjunctions. A rule holds at most 1 MiB.
const MAX_EXPANDED_BYTES: usize = 16 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str) -> String {
        let conjunctions = match conjunctions(text) {
            Ok(conjunctions) => conjunctions,
            Err(why) => return why,
        };
        let matcher = |one: &Matcher| {
            let not = if one.is_negated { "!" } else { "" };
            format!("{not}{}({})", one.name, one.arguments.join(","))
        };
        let all = |one: &Vec<Matcher>| one.iter().map(matcher).collect::<Vec<_>>().join(" & ");
        conjunctions.iter().map(all).collect::<Vec<_>>().join(" | ")
    }

    #[test]
    fn parses_traefik_rule_into_disjunctive_normal_form() {
        for (text, expected) in [
            ("Host(`a`)", "Host(a)"),
            (" Host( `a` , \"b\" )\n&& Path('/x')", "Host(a,b) & Path(/x)"),
            ("(Host(`a`)||Host(`b`))&&Path(`/x`)", "Host(a) & Path(/x) | Host(b) & Path(/x)"),
            ("!(Path(`/a`) && Method(`GET`))", "!Path(/a) | !Method(GET)"),
            ("!(Path(`/a`) || !Path(`/b`))", "!Path(/a) & Path(/b)"),
            ("PathRegexp(\"^/\\\\d\\.x\")", "PathRegexp(^/\\d\\.x)"),
        ] {
            assert_eq!(shown(text), expected, "{text}");
        }
    }

    #[test]
    fn rejects_malformed_traefik_rule_with_reason() {
        let deep = "(".repeat(100_000);
        let wide = vec!["(Path(`/a`)||Path(`/b`))"; 40].join("&&");
        for (text, why) in [
            ("", "expected a matcher"),
            ("Host(`a`", "in backticks"),
            ("Host(`a", "unterminated"),
            ("(Host(`a`)", "unclosed parenthesis"),
            ("Host(`a`) Path(`/`)", "unexpected"),
            ("Host(a)", "in backticks"),
            (&deep, "nested more than"),
            (&wide, "more than 1024 alternatives"),
        ] {
            assert!(shown(text).contains(why), "{text:.40}: {:.80}", shown(text));
        }
    }
}
