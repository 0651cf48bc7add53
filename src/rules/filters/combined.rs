//! Combines the filters of a rule with the filters of its sites. The rule and each of the sites is
//! called a level, and the rule is the most specific one.
//!
//! - Every `access`, `rateLimit` and authentication filter applies.
//! - Header edits are merged by header name, and the more specific level takes precedence.
//! - For other filters, the most specific level that applies takes precedence.
//!
//! The header edits of a site, unlike those of a rule, also apply to the proxy's own errors.

use http::HeaderName;

use super::active::{ActiveFilters, EditHead, FilterStage, FilterStep};
use super::auth::AuthMethod;
use super::request_key::HeaderKey;
use super::source::FilterSource;

/// The filters of one rule or site.
struct FilterLevel<'l> {
    filters: &'l ActiveFilters,
    /// The offset of this level's conditions in the combined list of conditions.
    moved: usize,
    /// The index of this level, where 0 is the most specific.
    number: usize,
}

impl ActiveFilters {
    /// Combines the filters of an optional rule with those of its host's `sites`, which are ordered
    /// most specific first.
    ///
    /// `protecting` lists further sites, of which only the protecting filters are added. With
    /// `is_maintenance`, no filter of a site can respond to, limit or authenticate the request.
    pub fn combined(
        rule: Option<&ActiveFilters>,
        sites: &[&ActiveFilters],
        protecting: &[&ActiveFilters],
        is_maintenance: bool,
    ) -> ActiveFilters {
        let protecting: Vec<ActiveFilters> = protecting.iter().map(|it| it.protection()).collect();

        // Number the levels, and join their conditions into one list.
        let mut conditions = Vec::new();
        let mut levels: Vec<FilterLevel<'_>> = Vec::new();
        for filters in rule.into_iter().chain(sites.iter().copied()).chain(&protecting) {
            levels.push(FilterLevel { filters, moved: conditions.len(), number: levels.len() });
            conditions.extend(filters.conditions.iter().cloned());
        }

        // Order the responding filters by kind. During maintenance, only the rule's own apply.
        let (of_rule, of_sites) = levels.split_at(usize::from(rule.is_some()));
        let answering = if is_maintenance { of_rule } else { &levels };
        let mut answer = most_specific_first(answering, |filters| &filters.answer);
        answer.0.sort_by_key(|step| step.order);

        let mut auth = most_specific_first(answering, |filters| &filters.auth);
        // Certificates are checked first, so that an auth service receives their fields and is not
        // called for an invalid certificate.
        auth.0.sort_by_key(|step| !matches!(*step.does, AuthMethod::Certificate(_)));

        ActiveFilters {
            answer,
            auth,
            headers_of_host: Vec::new(),
            delegation: rule.and_then(|rule| rule.delegation.clone()),
            limits: most_specific_first(answering, |filters| &filters.limits),
            tenant: most_specific_first(&levels, |filters| &filters.tenant),
            rewrite: most_specific_first(&levels, |filters| &filters.rewrite),
            abort: most_specific_first(&levels, |filters| &filters.abort),
            mirrors: most_specific_first(&levels, |filters| &filters.mirrors),
            request: merge_edits(&levels, |filters| &filters.request),
            cache: most_specific_first(&levels, |filters| &filters.cache),
            response: merge_edits(&levels, |filters| &filters.response),
            cors: most_specific_first(&levels, |filters| &filters.cors),
            cors_depends_on_origin: levels.iter().any(|it| it.filters.cors_depends_on_origin),
            own_errors: merge_edits(of_sites, |filters| &filters.response),
            errors: most_specific_first(&levels, |filters| &filters.errors),
            compression: most_specific_first(&levels, |filters| &filters.compression),
            access_log: most_specific_first(&levels, |filters| &filters.access_log),
            conditions,
        }
    }

    /// Returns the filters of a request that is delegated to an internal rule: these, followed by
    /// that rule's header edits, whose source gets this `level`.
    pub fn with_internal(&self, internal: &ActiveFilters, level: usize) -> ActiveFilters {
        // An internal rule has no conditional filters, so no conditions need to move.
        let added = [FilterLevel { filters: internal, moved: 0, number: level }];
        let mut filters = self.clone();
        filters.request.0.extend(most_specific_first(&added, |it| &it.request).0);
        filters
    }

    /// The key that `dispatch` or `tenant` reads. A header that authentication sets on the host is
    /// read as an identity, because the client's value has been removed.
    pub fn effective_key(&self, key: &HeaderKey) -> HeaderKey {
        match key {
            HeaderKey::Header(name) if self.reserves(name) => HeaderKey::Identity(name.clone()),
            _ => key.clone(),
        }
    }

    /// Keeps only the `access` and `accessLog` filters.
    pub fn only_access(self) -> ActiveFilters {
        let ActiveFilters { conditions, mut answer, access_log, .. } = self;
        answer.0.retain(|step| step.does.protects());
        ActiveFilters { conditions, answer, access_log, ..ActiveFilters::default() }
    }

    /// Keeps only the filters that apply to a passthrough connection.
    pub fn for_connections(mut self) -> ActiveFilters {
        let limits = std::mem::take(&mut self.limits);
        let auth = std::mem::take(&mut self.auth);
        let abort = std::mem::take(&mut self.abort);
        ActiveFilters { limits, auth, abort, ..self.only_access() }
    }

    /// Returns a copy with only the protecting filters.
    fn protection(&self) -> ActiveFilters {
        let own = [FilterLevel { filters: self, moved: 0, number: 0 }];
        let mut answer = most_specific_first(&own, |filters| &filters.answer);
        answer.0.retain(|step| step.does.protects());

        ActiveFilters {
            conditions: self.conditions.clone(),
            answer,
            limits: most_specific_first(&own, |filters| &filters.limits),
            auth: most_specific_first(&own, |filters| &filters.auth),
            ..ActiveFilters::default()
        }
    }
}

fn most_specific_first<T: ?Sized>(
    levels: &[FilterLevel<'_>],
    stage: fn(&ActiveFilters) -> &FilterStage<T>,
) -> FilterStage<T> {
    let steps = |level: &FilterLevel<'_>| -> Vec<FilterStep<T>> {
        stage(level.filters).0.iter().map(|step| step.moved(level)).collect()
    };
    FilterStage(levels.iter().flat_map(steps).collect())
}

/// Merges the header edits of all levels, with the most specific level last. An edit is dropped if
/// a more specific level edits the same header unconditionally.
fn merge_edits(
    levels: &[FilterLevel<'_>],
    stage: fn(&ActiveFilters) -> &FilterStage<dyn EditHead>,
) -> FilterStage<dyn EditHead> {
    let mut named: Vec<HeaderName> = Vec::new();
    let mut kept: Vec<Vec<FilterStep<dyn EditHead>>> = Vec::new();
    for level in levels {
        let steps = &stage(level.filters).0;
        kept.push(steps.iter().map(|step| step.moved(level).without(&named)).collect());

        let unconditional = steps.iter().filter(|step| step.when.is_none());
        named.extend(unconditional.flat_map(|step| step.does.names()));
    }

    FilterStage(kept.into_iter().rev().flatten().collect())
}

impl<T: ?Sized> FilterStep<T> {
    fn moved(&self, to: &FilterLevel<'_>) -> FilterStep<T> {
        let when = self.when.map(|number| number + to.moved);
        let source = FilterSource { level: to.number, ..self.source };
        FilterStep { when, order: self.order, source, does: self.does.clone() }
    }
}

impl FilterStep<dyn EditHead> {
    fn without(self, names: &[HeaderName]) -> FilterStep<dyn EditHead> {
        let other = if names.is_empty() { None } else { self.does.without(names) };
        FilterStep { does: other.unwrap_or(self.does), ..self }
    }
}
