//! The captured parts of a request: the named groups of matching expressions, and the part of the
//! host that `*.` matches.
//!
//! Finding groups needs a second compiled form of each expression. Only rules that use captures
//! have it.

use std::slice;

use regex_automata::meta::Regex;
use regex_automata::util::primitives::PatternID;
use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{Ast, GroupKind};
use tradewind_model::rule::{Alternative, HostPattern, PathMatch};

use super::condition::Conditions;
use super::expression::{self, RegexRefused};
use super::matcher::MatchInput;

/// The name of the capture that holds the part of the host that `*.` matches.
pub const SUBDOMAIN: &str = "subdomain";

/// The compiled capturing expressions of a rule, with one entry for each of its alternatives.
#[derive(Debug)]
pub struct Capturing(Vec<CaptureGroups>);

/// The compiled capturing expressions in the `when` of one filter.
#[derive(Debug)]
pub struct FilterGroups {
    /// The suffix for each capture name: a space and the filter's scope.
    suffix: String,
    alternatives: Vec<(Conditions, CaptureGroups)>,
}

/// The capturing expressions of one alternative.
#[derive(Debug, Default)]
struct CaptureGroups {
    path: Option<Regex>,
    host: Option<Regex>,
}

/// The captured parts of one request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Captured(Vec<(String, String)>);

/// The names of the groups of an expression.
pub fn names(pattern: &str) -> Vec<String> {
    // Skip the slow compilation if the expression has no named groups, as most do not.
    if !pattern.contains("(?<") && !pattern.contains("(?P<") {
        return Vec::new();
    }

    let Ok(regex) = expression::compile_capturing(pattern) else { return Vec::new() };
    groups_of(&regex).map(str::to_owned).collect()
}

/// Like `names`, but without compiling the expression, so the groups may be unusable.
pub fn written_names(pattern: &str) -> Vec<String> {
    fn add(tree: &Ast, names: &mut Vec<String>) {
        let parts = match tree {
            Ast::Group(group) => {
                if let GroupKind::CaptureName { name, .. } = &group.kind {
                    names.push(name.name.clone());
                }
                slice::from_ref(&*group.ast)
            }
            Ast::Repetition(repetition) => slice::from_ref(&*repetition.ast),
            Ast::Concat(concat) => &concat.asts,
            Ast::Alternation(alternation) => &alternation.asts,
            _ => &[],
        };
        for part in parts {
            add(part, names);
        }
    }

    let mut names = Vec::new();
    if let Ok(tree) = Parser::new().parse(pattern) {
        add(&tree, &mut names);
    }
    names
}

/// The capture names that all of these alternatives have in common. `names` is [`names`] or
/// [`written_names`].
pub fn common_names(alternatives: &[Alternative], names: fn(&str) -> Vec<String>) -> Vec<String> {
    let of = |alternative: &Alternative| -> Vec<String> {
        expressions(alternative).into_iter().flatten().flat_map(names).collect()
    };
    let keep_shared = |mut names: Vec<String>, other: Vec<String>| {
        names.retain(|name| other.contains(name));
        names
    };

    alternatives.iter().map(of).reduce(keep_shared).unwrap_or_default()
}

/// The expressions for the path and for the host.
fn expressions(alternative: &Alternative) -> [Option<&str>; 2] {
    let path = match &alternative.path {
        Some(PathMatch::Regex(pattern)) => Some(&**pattern),
        _ => None,
    };
    [path, alternative.further.as_ref().and_then(|further| further.host.as_deref())]
}

impl FilterGroups {
    /// Compiles the expressions in the `when` of a filter.
    ///
    /// # Errors
    /// Fails if an expression cannot be compiled.
    pub fn compile(when: &[Alternative], scope: &str) -> Result<FilterGroups, RegexRefused> {
        let compile = |one| {
            Ok((Conditions::compile(std::slice::from_ref(one))?, CaptureGroups::compile(one)?))
        };
        let alternatives = when.iter().map(compile).collect::<Result<_, _>>()?;
        Ok(FilterGroups { suffix: format!(" {scope}"), alternatives })
    }

    /// Adds the groups of the first alternative that a request matches.
    pub fn capture(&self, request: &MatchInput<'_>, captured: &mut Captured) {
        if let Some((_, groups)) = self.alternatives.iter().find(|(it, _)| it.are_met_by(request)) {
            groups.capture(request, &self.suffix, captured);
        }
    }
}

impl Capturing {
    /// Compiles the capturing expressions of a rule's alternatives.
    ///
    /// # Errors
    /// Fails if an expression cannot be compiled.
    pub fn new(alternatives: &[Alternative]) -> Result<Capturing, RegexRefused> {
        alternatives.iter().map(CaptureGroups::compile).collect::<Result<_, _>>().map(Capturing)
    }

    /// Extracts the captures from a request that matched this alternative of a rule for `hosts`.
    pub(crate) fn capture(
        &self,
        hosts: &[HostPattern],
        alternative: usize,
        request: &MatchInput<'_>,
    ) -> Captured {
        let mut found = Captured::default();
        if let Some(subdomain) = subdomain(hosts, request.host) {
            found.0.push((SUBDOMAIN.to_owned(), subdomain.to_owned()));
        }
        if let Some(groups) = self.0.get(alternative) {
            groups.capture(request, "", &mut found);
        }
        found
    }
}

fn groups_of(regex: &Regex) -> impl Iterator<Item = &str> {
    regex.group_info().pattern_names(PatternID::ZERO).flatten()
}

impl CaptureGroups {
    fn compile(alternative: &Alternative) -> Result<CaptureGroups, RegexRefused> {
        let [path, host] = expressions(alternative).map(|it| it.map(expression::compile_capturing));
        Ok(CaptureGroups { path: path.transpose()?, host: host.transpose()? })
    }

    /// Adds the value of each group under its name and `suffix`.
    fn capture(&self, request: &MatchInput<'_>, suffix: &str, captured: &mut Captured) {
        for (regex, text) in [(&self.path, request.path), (&self.host, request.host)] {
            let Some(regex) = regex else { continue };
            let mut captures = regex.create_captures();
            regex.captures(text, &mut captures);

            for name in groups_of(regex) {
                let span = captures.get_group_by_name(name);
                let value = span.and_then(|span| text.get(span.range())).unwrap_or_default();
                captured.0.push(([name, suffix].concat(), value.to_owned()));
            }
        }
    }
}

impl Captured {
    /// Returns the capture with this name, or an empty string if there is none.
    pub fn get(&self, name: &str) -> &str {
        let found = self.0.iter().find(|(known, _)| known == name);
        found.map_or("", |(_, value)| value)
    }
}

/// Returns the labels of `host` that the rule's most specific wildcard matches. The result is empty
/// if the rule names the host exactly.
fn subdomain<'h>(hosts: &[HostPattern], host: &'h str) -> Option<&'h str> {
    let labels = hosts.iter().map(|pattern| match pattern {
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
    fn extracts_names_of_capture_groups() {
        assert_eq!(names("/(?<shop>[a-z]+)/(?P<id>[0-9]+)/([a-z])"), ["shop", "id"]);
        assert_eq!(names(r"/a\(?<b>"), [""; 0], "an escaped bracket is no group");
    }
}
