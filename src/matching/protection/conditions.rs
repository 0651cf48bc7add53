//! The conditions of protecting filters and rules. They are evaluated for every way in which a
//! target may interpret a request.
//!
//! Invariant: ambiguity is resolved against the request. A restricting condition (`deny`, `when`,
//! the match of a protected rule) applies if it possibly holds. A permitting condition (`allow`)
//! applies only if it certainly holds. `not` swaps the two.

use tradewind_model::rule::condition::{FurtherConditions, TextCondition, TextMatch};
use tradewind_model::rule::{Alternative, ClientScheme};

use super::interpretations::{Interpretation, PathInterpretations};
use super::path_condition::{CertainPath, PossiblePath};
use crate::condition::{FurtherMatcher, decoded, parameters};
use crate::matcher;
use crate::matcher::MatchInput;

/// The compiled alternatives of a protecting condition. A request has to match one of them.
#[derive(Debug)]
pub struct ProtectingConditions {
    alternatives: Vec<ProtectingCondition>,
    sense: Sense,
    has_paths: bool,
}

/// Whether a condition has to hold for any or for all interpretations of a request, which are the
/// ways in which a target may parse it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sense {
    /// The condition holds for at least one interpretation.
    Possibly,
    /// The condition holds for every interpretation.
    Certainly,
}

/// Whether the expressions of conditions are compiled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegexMode {
    /// Expressions are compiled and evaluated.
    Compiled,
    /// There is no memory for expressions. Each is treated as matching possibly, but not certainly.
    Omitted,
}

/// One compiled alternative. A request has to meet all of its conditions.
#[derive(Debug)]
pub(crate) struct ProtectingCondition {
    sense: Sense,
    path: ProtectedPath,
    methods: Vec<String>,
    headers: Vec<(String, String)>,
    query: Vec<(String, String)>,
    scheme: Option<ClientScheme>,
    further: Further,
    not: Vec<ProtectingCondition>,
}

#[derive(Debug)]
enum ProtectedPath {
    Any,
    Possible(PossiblePath),
    Certain(CertainPath),
}

/// The compiled conditions on addresses, the host expression, and header and query texts. `not` is
/// kept separately.
#[derive(Debug)]
enum Further {
    /// The conditions have this result for every request.
    Fixed(bool),
    Matcher(Box<FurtherMatcher>),
}

impl ProtectingConditions {
    /// Compiles the alternatives, of which any one is enough.
    pub fn new(alternatives: &[Alternative], sense: Sense, expressions: RegexMode) -> Self {
        let compile = |alternative| ProtectingCondition::new(alternative, sense, expressions);
        let alternatives: Vec<ProtectingCondition> = alternatives.iter().map(compile).collect();
        let has_paths = alternatives.iter().any(ProtectingCondition::has_path);
        ProtectingConditions { alternatives, sense, has_paths }
    }

    /// Whether the request meets one of the alternatives: in any interpretation for
    /// `Sense::Possibly`, and in every interpretation for `Sense::Certainly`.
    pub fn hold(&self, request: &MatchInput<'_>) -> bool {
        let holds = |interpretation: Interpretation<'_>| {
            self.alternatives.iter().any(|it| it.holds(request, &interpretation))
        };
        if !self.has_paths {
            return holds(Interpretation::UNUSED);
        }

        let Some(interpretations) = PathInterpretations::of(request.path) else {
            return self.sense == Sense::Possibly;
        };
        match self.sense {
            Sense::Possibly => interpretations.iter().any(holds),
            Sense::Certainly => interpretations.iter().all(holds),
        }
    }

    /// Whether there is no alternative.
    pub fn is_empty(&self) -> bool {
        self.alternatives.is_empty()
    }
}

impl ProtectingCondition {
    pub(crate) fn new(alternative: &Alternative, sense: Sense, expressions: RegexMode) -> Self {
        let Alternative { path, methods, headers, query, scheme, further } = alternative.clone();
        let compiles = expressions == RegexMode::Compiled;
        let path = path.map(|path| match sense {
            Sense::Possibly => ProtectedPath::Possible(PossiblePath::new(&path, compiles)),
            Sense::Certainly => ProtectedPath::Certain(CertainPath::new(&path, compiles)),
        });

        let mut further = further.map(|further| *further).unwrap_or_default();
        let not = std::mem::take(&mut further.not);
        let opposite = match sense {
            Sense::Possibly => Sense::Certainly,
            Sense::Certainly => Sense::Possibly,
        };

        ProtectingCondition {
            sense,
            path: path.unwrap_or(ProtectedPath::Any),
            methods,
            headers,
            query,
            scheme,
            further: Further::new(further, sense, expressions),
            not: not.iter().map(|it| ProtectingCondition::new(it, opposite, expressions)).collect(),
        }
    }

    /// Whether the alternative matches a request under one interpretation of its path.
    pub(crate) fn holds(
        &self,
        request: &MatchInput<'_>,
        interpretation: &Interpretation<'_>,
    ) -> bool {
        let path = match &self.path {
            ProtectedPath::Any => true,
            ProtectedPath::Possible(path) => path.holds(interpretation),
            ProtectedPath::Certain(path) => path.holds(interpretation),
        };

        path && self.has_method(request.method)
            && self.scheme.is_none_or(|scheme| scheme.as_str() == request.scheme)
            && self.headers.iter().all(|(name, value)| has_header(request, name, value, self.sense))
            && self
                .query
                .iter()
                .all(|(name, value)| has_parameter(request, name, value, self.sense))
            && self.meets_further(request)
            && !self.not.iter().any(|condition| condition.holds(request, interpretation))
    }

    fn meets_further(&self, request: &MatchInput<'_>) -> bool {
        match &self.further {
            Further::Fixed(holds) => *holds,
            Further::Matcher(matcher) => {
                matcher.first_unmet(request).is_none()
                    && (self.sense == Sense::Possibly
                        || matcher.holds_for_all_parameters(request.query))
            }
        }
    }

    pub(super) fn has_path(&self) -> bool {
        !matches!(self.path, ProtectedPath::Any)
            || self.not.iter().any(ProtectingCondition::has_path)
    }

    /// Whether the method matches. A possible match is lenient, because Flask ignores the case of a
    /// method, and nearly all frameworks run the GET handler for HEAD.
    fn has_method(&self, sent: &str) -> bool {
        let is_sent = |method: &String| match self.sense {
            Sense::Certainly => method == sent,
            Sense::Possibly => {
                method.eq_ignore_ascii_case(sent)
                    || method == "GET" && sent.eq_ignore_ascii_case("HEAD")
            }
        };
        self.methods.is_empty() || self.methods.iter().any(is_sent)
    }
}

impl Further {
    fn new(mut conditions: FurtherConditions, sense: Sense, expressions: RegexMode) -> Further {
        if expressions == RegexMode::Omitted {
            let count = conditions.count();
            let is_plain = |text: &TextMatch| !matches!(text.text, TextCondition::Regex(_));
            conditions.host = None;
            conditions.headers.retain(is_plain);
            conditions.query.retain(is_plain);

            if sense == Sense::Certainly && conditions.count() < count {
                return Further::Fixed(false);
            }
        }

        if conditions.is_empty() {
            return Further::Fixed(true);
        }
        match FurtherMatcher::compile(&conditions) {
            Ok(matcher) => Further::Matcher(Box::new(matcher)),
            Err(_) => Further::Fixed(sense == Sense::Possibly),
        }
    }
}

/// Whether a request matches the `headers` and the `query` of an alternative, whichever value a
/// target uses when a name is repeated.
pub(crate) fn has_values_certainly(alternative: &Alternative, request: &MatchInput<'_>) -> bool {
    let Alternative { headers, query, .. } = alternative;
    headers.iter().all(|(name, value)| has_header(request, name, value, Sense::Certainly))
        && query.iter().all(|(name, value)| has_parameter(request, name, value, Sense::Certainly))
}

/// Whether a header has this value. All values of a repeated header are checked, because some
/// targets use the first and some the last.
fn has_header(request: &MatchInput<'_>, name: &str, value: &str, sense: Sense) -> bool {
    let mut values = request.headers.into_iter().flat_map(|headers| headers.get_all(name));
    match sense {
        Sense::Possibly => values.any(|sent| sent == value),
        Sense::Certainly => {
            values.next().is_some_and(|sent| sent == value) && values.all(|sent| sent == value)
        }
    }
}

/// Whether a query parameter has this value. All values of a repeated parameter are checked, and
/// they are decoded as a target would decode them.
fn has_parameter(request: &MatchInput<'_>, name: &str, value: &str, sense: Sense) -> bool {
    let decoded_name = decoded(name);
    let decoded_value = decoded(value);
    let mut values = parameters(request.query, &decoded_name);

    match sense {
        Sense::Possibly => values.any(|sent| sent == decoded_value),
        Sense::Certainly => {
            request.query.and_then(|query| matcher::parameter(query, name)) == Some(value)
                && values.all(|sent| sent == decoded_value)
        }
    }
}
