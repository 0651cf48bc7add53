//! One rule of a table, with its compiled expressions.

use std::sync::Arc;

use regex_automata::meta::Regex;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::{Action, PathMatch, Rule};

use crate::captures::{Captured, Capturing};
use crate::condition::{FurtherMatcher, Unmet};
use crate::expression::RegexRefused;
use crate::matcher::MatchInput;
use crate::required_text::RequiredText;
use crate::{expression, regex_sizes, required_text};

/// A compiled rule.
///
/// The fields are ordered so that the payload begins in the cache line that is read first.
#[derive(Debug)]
#[repr(C)]
pub struct Route<T> {
    /// The caller's run-time state for the rule.
    pub payload: T,
    /// The id of the rule.
    pub id: RuleId,
    /// The definition of the rule.
    pub rule: Arc<Rule>,
    /// When the rule was created. Older rules win ties.
    pub created: WallTime,
    regexes: Option<Arc<Regexes>>,
}

/// The compiled expressions and further conditions of a rule, sorted by the index of their
/// alternative.
#[derive(Debug)]
struct Regexes {
    /// The path expressions, each with the index of its alternative and its required texts.
    all: Vec<(usize, Regex, Vec<RequiredText>)>,
    further: Vec<(usize, FurtherMatcher)>,
    /// The capturing expressions, if the rule uses captures.
    capturing: Option<Capturing>,
    /// The memory of the expressions, as estimated by `expression::compiled_bytes`.
    bytes: usize,
}

/// A rule that matches a request.
#[derive(Debug)]
pub struct Matched<'t, T> {
    /// The rule.
    pub route: &'t Arc<Route<T>>,
    /// The index of the alternative that matched.
    pub alternative: usize,
    /// The length in bytes of the matched prefix, if the path condition is a prefix.
    pub prefix: Option<usize>,
}

impl<T> Route<T> {
    /// Compiles a rule's expressions. `payload` is called only if they compile.
    pub fn compile(
        id: RuleId,
        rule: Arc<Rule>,
        created: WallTime,
        payload: impl FnOnce(&Rule) -> T,
    ) -> Result<Route<T>, RegexRefused> {
        let regexes = Regexes::compile(&rule)?.map(Arc::new);
        let payload = payload(&rule);
        Ok(Route { id, rule, created, payload, regexes })
    }

    /// Whether this is a maintenance rule, which takes precedence over the ordinary rules of its
    /// hosts.
    pub fn is_maintenance(&self) -> bool {
        matches!(self.rule.action, Action::Maintenance(_))
    }

    /// Whether this rule answers readiness checks, which takes precedence over all other rules.
    pub fn is_ready_rule(&self) -> bool {
        matches!(self.rule.action, Action::Ready(_))
    }

    /// Whether this is a site, which holds settings that the rules of its hosts share.
    pub fn is_site(&self) -> bool {
        matches!(self.rule.action, Action::Site)
    }

    /// Copies the route with another payload.
    pub fn with_payload(&self, payload: T) -> Route<T> {
        let Route { id, rule, created, regexes, .. } = self;
        Route {
            id: id.clone(),
            rule: rule.clone(),
            created: *created,
            regexes: regexes.clone(),
            payload,
        }
    }

    /// Copies the route for a rule that differs only in its targets. Nothing is compiled again.
    pub fn with_targets_of(&self, rule: Arc<Rule>, payload: T) -> Route<T> {
        Route { rule, ..self.with_payload(payload) }
    }

    /// The memory of the rule's expressions, as estimated by `expression::compiled_bytes`.
    pub(super) fn regex_bytes(&self) -> usize {
        self.regexes.as_ref().map_or(0, |regexes| regexes.bytes)
    }

    /// Whether the path expression of this alternative matches `path`.
    pub(crate) fn matches(&self, alternative: usize, path: &str) -> bool {
        self.expression(alternative).is_some_and(|(regex, _)| regex.is_match(path))
    }

    /// The path expression of this alternative, and the texts that it requires.
    pub(super) fn expression(&self, alternative: usize) -> Option<(&Regex, &[RequiredText])> {
        let all = &self.regexes.as_ref()?.all;
        let (_, regex, required) = &all[all.binary_search_by_key(&alternative, |it| it.0).ok()?];
        Some((regex, required))
    }

    /// The parts of a request that this alternative has captured, if the rule uses them.
    pub fn capture(&self, alternative: usize, request: &MatchInput<'_>) -> Option<Captured> {
        let capturing = self.regexes.as_ref()?.capturing.as_ref()?;
        Some(capturing.capture(&self.rule.hosts, alternative, request))
    }

    /// The first further condition of this alternative that a request does not meet.
    pub(crate) fn unmet(&self, alternative: usize, request: &MatchInput<'_>) -> Option<Unmet<'_>> {
        self.further(alternative)?.first_unmet(request)
    }

    /// The alternative's compiled conditions on addresses, the host expression, texts and `not`, if
    /// it has any.
    pub(crate) fn further(&self, alternative: usize) -> Option<&FurtherMatcher> {
        let further = &self.regexes.as_ref()?.further;
        let at = further.binary_search_by_key(&alternative, |it| it.0).ok()?;
        Some(&further[at].1)
    }
}

impl Regexes {
    /// Compiles the expressions and further conditions of a rule. Returns `None` if it has none.
    fn compile(rule: &Rule) -> Result<Option<Regexes>, RegexRefused> {
        let bytes = regex_sizes::of_rule(rule)?;

        let mut all = Vec::new();
        let mut further = Vec::new();
        for (index, alternative) in rule.alternatives.iter().enumerate() {
            if let Some(PathMatch::Regex(pattern)) = &alternative.path {
                let regex = expression::compile(pattern)?;
                all.push((index, regex, required_text::requirements(pattern)));
            }
            if let Some(conditions) = &alternative.further {
                further.push((index, FurtherMatcher::compile(conditions)?));
            }
        }

        let capturing =
            rule.uses_captures().then(|| Capturing::new(&rule.alternatives)).transpose()?;
        let is_needed = bytes > 0 || !all.is_empty() || !further.is_empty() || capturing.is_some();
        Ok(is_needed.then_some(Regexes { all, further, capturing, bytes }))
    }
}
