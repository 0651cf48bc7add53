//! Captured parts of a request: named groups of the expressions that have matched, and the part of the
//! host that `*.` stands for.
//!
//! Only rules that use them pay for them: with a second form of their expressions, which finds groups.

use regex_automata::meta::Regex;
use regex_automata::util::primitives::PatternID;
use tradewind_model::rule::{Alternative, HostPattern, PathMatch, Rule};

use super::expression::{self, RegexRefused};
use super::matcher::MatchInput;

/// The name of what `*.` stands for.
pub const SUBDOMAIN: &str = "subdomain";

/// Finds the parts that the alternatives of a rule capture.
#[derive(Debug)]
pub struct Capturing(Vec<Groups>);

/// Of one alternative.
#[derive(Debug, Default)]
struct Groups {
    path: Option<Regex>,
    host: Option<Regex>,
}

/// The captured parts of one request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Captured(Vec<(String, String)>);

/// The names of the groups of an expression.
pub fn names(pattern: &str) -> Vec<String> {
    // Compiling takes long, and few expressions have any.
    if !pattern.contains("(?<") && !pattern.contains("(?P<") {
        return Vec::new();
    }
    let Ok(regex) = expression::compile_capturing(pattern) else { return Vec::new() };
    groups_of(&regex).map(str::to_owned).collect()
}

impl Capturing {
    /// For the alternatives of a rule.
    ///
    /// # Errors
    /// Says which expression can't be compiled.
    pub fn compile(rule: &Rule) -> Result<Capturing, RegexRefused> {
        rule.alternatives.iter().map(Groups::compile).collect::<Result<_, _>>().map(Capturing)
    }

    /// What a request has that matched this alternative of the rule.
    pub fn captured(&self, rule: &Rule, alternative: usize, request: &MatchInput<'_>) -> Captured {
        let mut found = Vec::new();
        if let Some(subdomain) = subdomain(rule, request.host) {
            found.push((SUBDOMAIN.to_owned(), subdomain.to_owned()));
        }
        if let Some(groups) = self.0.get(alternative) {
            for (regex, text) in [(&groups.path, request.path), (&groups.host, request.host)] {
                let Some(regex) = regex else { continue };
                let mut captures = regex.create_captures();
                regex.captures(text, &mut captures);
                for name in groups_of(regex) {
                    let span = captures.get_group_by_name(name);
                    let value = span.and_then(|span| text.get(span.range())).unwrap_or_default();
                    found.push((name.to_owned(), value.to_owned()));
                }
            }
        }
        Captured(found)
    }
}

fn groups_of(regex: &Regex) -> impl Iterator<Item = &str> {
    regex.group_info().pattern_names(PatternID::ZERO).flatten()
}

impl Groups {
    fn compile(alternative: &Alternative) -> Result<Groups, RegexRefused> {
        let path = match &alternative.path {
            Some(PathMatch::Regex(pattern)) => Some(expression::compile_capturing(pattern)?),
            _ => None,
        };
        let host = alternative.further.as_ref().and_then(|further| further.host.as_deref());
        let host = host.map(expression::compile_capturing).transpose()?;
        Ok(Groups { path, host })
    }
}

impl Captured {
    /// The part with this name; empty where there is none.
    pub fn get(&self, name: &str) -> &str {
        let found = self.0.iter().find(|(known, _)| known == name);
        found.map_or("", |(_, value)| value)
    }
}

/// The labels that the longest wildcard of a rule stands for, unless it names this very host.
fn subdomain<'h>(rule: &Rule, host: &'h str) -> Option<&'h str> {
    let labels = rule.hosts.iter().map(|pattern| match pattern {
        HostPattern::Exact(name) if name == host => Some(""),
        HostPattern::Exact(_) => None,
        HostPattern::Suffix(suffix) => host.strip_suffix(suffix.as_str())?.strip_suffix('.'),
    });
    labels.flatten().min_by_key(|labels| labels.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_have_their_names() {
        assert_eq!(names("/(?<shop>[a-z]+)/(?P<id>[0-9]+)/([a-z])"), ["shop", "id"]);
        assert_eq!(names(r"/a\(?<b>"), [""; 0], "an escaped bracket is no group");
    }
}
