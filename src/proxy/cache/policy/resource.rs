//! The rule and URL of a stored response, against which purges are matched.

use tradewind_model::ids::RuleId;

/// The URL that a client requested, without scheme and port, and the rule that matched it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// The id of the rule.
    pub rule: RuleId,
    /// The host in lower case, without port and trailing dot.
    pub host: Box<str>,
    /// The normalised path that rules match, before any rewrite.
    pub path: Box<str>,
    /// The query without its `?`, and without the parameters of `ignoreQuery`. Invariant: not
    /// empty.
    pub query: Option<Box<str>>,
    /// The names in `ignoreQuery`, joined with `&`. These parameters are also ignored in the URL of
    /// a purge.
    pub ignored: Box<str>,
}

impl Resource {
    /// Creates a resource. `host` and `path` must be normalised as for matching.
    pub fn new(rule: RuleId, host: &str, path: &str, query: Option<&str>) -> Resource {
        let query = query.filter(|query| !query.is_empty()).map(Box::from);
        Resource { rule, host: host.into(), path: path.into(), query, ignored: Box::default() }
    }

    /// Records the parameter names in the cache filter's `ignoreQuery`.
    #[must_use]
    pub fn ignoring(self, names: &[String]) -> Resource {
        Resource { ignored: names.join("&").into(), ..self }
    }

    /// The total length of the resource's strings, in bytes.
    pub fn size(&self) -> usize {
        let query = self.query.as_deref().map_or(0, str::len);
        self.host.len() + self.path.len() + query + self.ignored.len()
    }
}
