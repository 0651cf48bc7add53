//! What a purge compares of a stored response, besides its tags: its rule and its URL.

use tradewind_model::ids::RuleId;

/// The URL that a client has requested, without scheme and port, and the rule that has taken it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resource {
    /// The id of the rule.
    pub rule: RuleId,
    /// In lower case, without port and trailing dot.
    pub host: Box<str>,
    /// In the form in which rules match it, before any rewrite.
    pub path: Box<str>,
    /// Without its `?`, and without the parameters of `ignoreQuery`. Invariant: not empty.
    pub query: Option<Box<str>>,
    /// The names in `ignoreQuery`, joined with `&`. The URL of a purge may have these parameters.
    pub ignored: Box<str>,
}

impl Resource {
    /// The resource with a host and a path as routing compares them.
    pub fn new(rule: RuleId, host: &str, path: &str, query: Option<&str>) -> Resource {
        let query = query.filter(|query| !query.is_empty()).map(Box::from);
        Resource { rule, host: host.into(), path: path.into(), query, ignored: Box::default() }
    }

    /// The same for a filter with these names in `ignoreQuery`.
    #[must_use]
    pub fn ignoring(self, names: &[String]) -> Resource {
        Resource { ignored: names.join("&").into(), ..self }
    }

    /// The memory that its texts take, in bytes.
    pub fn size(&self) -> usize {
        let query = self.query.as_deref().map_or(0, str::len);
        self.host.len() + self.path.len() + query + self.ignored.len()
    }
}
