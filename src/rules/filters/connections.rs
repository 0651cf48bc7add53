//! Which filters can decide on a connection that is passed through.
//!
//! A node sees only the address of the client and the server name of such a connection.

use tradewind_model::rule::{Alternative, Filter, PathMatch, Rule};

use super::describe;
use super::kinds::{access, rate_limit};

/// The name of the first filter of a site that protects by something that only a request shows. A
/// connection cannot pass it, so it closes the hosts of the site for passthrough.
pub fn closing_filter(site: &Rule) -> Option<&'static str> {
    let mut protecting = site.filters.iter().filter(|filter| filter.parts().0.protects());
    protecting.find(|filter| !decides_on_connections(filter)).map(|filter| describe(filter).0)
}

/// Whether it is `access` or `rateLimit`, and needs only the client's address and the server name.
pub(crate) fn decides_on_connections(filter: &Filter) -> bool {
    let (settings, when) = filter.parts();
    let Filter::Other(other) = settings else { return false };
    (describe(settings).0 == access::KIND.name || rate_limit::is_by_address(settings))
        && when.iter().chain(other.conditions()).all(is_about_connections)
}

fn is_about_connections(condition: &Alternative) -> bool {
    let Alternative { path, methods, headers, query, scheme: _, further } = condition;
    path.as_ref().is_none_or(
        |path| matches!(path, PathMatch::Prefix(it) if it.trim_end_matches('/').is_empty()),
    ) && methods.is_empty()
        && headers.is_empty()
        && query.is_empty()
        && further.as_ref().is_none_or(|it| {
            it.headers.is_empty() && it.query.is_empty() && it.not.iter().all(is_about_connections)
        })
}
