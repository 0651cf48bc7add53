//! One rule of a table, with its compiled expressions.

use std::sync::Arc;

use regex_automata::meta::Regex;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::{Action, PathMatch, Rule};

use crate::matching::captures::{Captured, Capturing};
use crate::matching::condition::{FurtherMatcher, Unmet};
use crate::matching::expression::{self, RegexRefused};
use crate::matching::matcher::MatchInput;
use crate::matching::regex_sizes;
use crate::matching::required_text::{self, Requirement};

/// A rule, compiled. In this order, so that the payload begins in the cache line that is read first.
#[derive(Debug)]
#[repr(C)]
pub struct Route<T> {
    /// What it needs at run time.
    pub payload: T,
    /// Which rule.
    pub id: RuleId,
    /// What it says.
    pub rule: Arc<Rule>,
    /// When it began to live; older rules win ties.
    pub created: WallTime,
    regexes: Option<Arc<Regexes>>,
}

/// Of the alternatives that have expressions or further conditions, in their order.
#[derive(Debug)]
struct Regexes {
    /// For the path.
    all: Vec<(usize, Regex, Vec<Requirement>)>,
    further: Vec<(usize, FurtherMatcher)>,
    /// Where the rule uses captured parts.
    capturing: Option<Capturing>,
    /// What they take, as `expression::compiled_bytes` estimates it.
    bytes: usize,
}

/// A rule that takes a request.
#[derive(Debug)]
pub struct Matched<'t, T> {
    /// The rule.
    pub route: &'t Arc<Route<T>>,
    /// Which of its alternatives.
    pub alternative: usize,
    /// Bytes of the path that a prefix took.
    pub prefix: Option<usize>,
}

impl<T> Route<T> {
    /// Compiles a rule's expressions; the payload is made once that has come off.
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

    /// Whether it takes precedence over all rules of its hosts that are not for maintenance.
    pub fn is_maintenance(&self) -> bool {
        matches!(self.rule.action, Action::Maintenance(_))
    }

    /// Whether it answers readiness checks, before all other rules.
    pub fn is_ready_rule(&self) -> bool {
        matches!(self.rule.action, Action::Ready(_))
    }

    /// Whether it settles what other rules have in common.
    pub fn is_site(&self) -> bool {
        matches!(self.rule.action, Action::Site)
    }

    /// The same rule with something else that it needs at run time.
    pub fn with_payload(&self, payload: T) -> Route<T> {
        let Route { id, rule, created, regexes, .. } = self;
        let (id, rule, regexes) = (id.clone(), rule.clone(), regexes.clone());
        Route { id, rule, created: *created, regexes, payload }
    }

    /// The same route for a rule that differs only in its targets. Nothing is compiled again.
    pub fn with_targets_of(&self, rule: Arc<Rule>, payload: T) -> Route<T> {
        Route { rule, ..self.with_payload(payload) }
    }

    /// What its expressions take, as `expression::compiled_bytes` estimates it.
    pub(super) fn regex_bytes(&self) -> usize {
        self.regexes.as_ref().map_or(0, |regexes| regexes.bytes)
    }

    /// Whether the expression of this alternative takes a path.
    pub(in crate::matching) fn matches(&self, alternative: usize, path: &str) -> bool {
        self.expression(alternative).is_some_and(|(regex, _)| regex.is_match(path))
    }

    /// The path expression of this alternative, and the texts that it requires.
    pub(super) fn expression(&self, alternative: usize) -> Option<(&Regex, &[Requirement])> {
        let all = &self.regexes.as_ref()?.all;
        let (_, regex, required) = &all[all.binary_search_by_key(&alternative, |it| it.0).ok()?];
        Some((regex, required))
    }

    /// The parts of a request that this alternative has captured, if the rule uses them.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn capture(&self, alternative: usize, request: &MatchInput<'_>) -> Option<Captured> {
        let capturing = self.regexes.as_ref()?.capturing.as_ref()?;
        Some(capturing.capture(&self.rule, alternative, request))
    }

    /// The first further condition of this alternative that a request does not meet.
    pub(crate) fn unmet(&self, alternative: usize, request: &MatchInput<'_>) -> Option<Unmet<'_>> {
        self.further(alternative)?.first_unmet(request)
    }

    /// The further conditions of this alternative, if it has any.
    pub(in crate::matching) fn further(&self, alternative: usize) -> Option<&FurtherMatcher> {
        let further = &self.regexes.as_ref()?.further;
        let at = further.binary_search_by_key(&alternative, |it| it.0).ok()?;
        Some(&further[at].1)
    }
}

impl Regexes {
    /// Those of a rule, if it has any.
    fn compile(rule: &Rule) -> Result<Option<Regexes>, RegexRefused> {
        let bytes = regex_sizes::of_rule(rule)?;
        let (mut all, mut further) = (Vec::new(), Vec::new());
        for (index, alternative) in rule.alternatives.iter().enumerate() {
            if let Some(PathMatch::Regex(pattern)) = &alternative.path {
                let regex = expression::compile(pattern)?;
                all.push((index, regex, required_text::requirements(pattern)));
            }
            if let Some(conditions) = &alternative.further {
                further.push((index, FurtherMatcher::compile(conditions)?));
            }
        }
        let capturing = rule.uses_captures().then(|| Capturing::compile(rule)).transpose()?;
        let is_needed = bytes > 0 || !all.is_empty() || !further.is_empty() || capturing.is_some();
        Ok(is_needed.then_some(Regexes { all, further, capturing, bytes }))
    }
}
