//! Keeps a client from reaching a protected page through a value that a `pathTemplate` uses, as with
//! `/?page=admin` for `/{query.page}`.
//!
//! The rewritten URL is looked up as if the client had requested it. Protection that already
//! applies because of the template's fixed text is ignored: a rule may rewrite to `/internal/…` on
//! purpose, while `access` denies direct requests for that path.

use http::{Method, Uri};
use tradewind_matching::matcher::MatchInput;
use tradewind_model::rule::{Rewrite, TemplatePart, UrlTemplates};
use tradewind_rules::filters::{ActiveFilters, FilterInput};

use crate::exchange::url;
use crate::exchange::url::RequestUrl;
use crate::phases::route;
use crate::phases::url_template::Filler;
use crate::routes::sites::Routes;

/// The placeholder for values that the client controls in a path template. No condition of a rule
/// is likely to match it.
const NEUTRAL_VALUE: &str = "tw0";

/// A protection that applies to a request. A filter is identified by its memory address, which
/// stays the same when its rule is combined with sites.
#[derive(PartialEq)]
enum AppliedProtection {
    Filter(*const ()),
    RejectedRule,
}

/// Copies a rewrite with a neutral value in place of each header and query parameter. Returns
/// `None` if its path template uses neither.
pub(super) fn with_neutral_values(rewrite: &Rewrite) -> Option<Rewrite> {
    let parts = rewrite.templates.as_ref()?.path.as_ref()?;
    if !parts.iter().any(TemplatePart::is_named_value) {
        return None;
    }

    let neutral = |part: &TemplatePart| {
        if part.is_named_value() {
            TemplatePart::Text(NEUTRAL_VALUE.to_owned())
        } else {
            part.clone()
        }
    };
    let templates = UrlTemplates { host: None, path: Some(parts.iter().map(neutral).collect()) };
    Some(Rewrite { templates: Some(Box::new(templates)), ..rewrite.clone() })
}

/// Whether rewriting the URL to `chosen` would bypass protection.
///
/// Protection is ignored if this request has already passed it, or if it also applies to `neutral`,
/// the URL that results from neutral template values.
pub(super) fn is_bypassed(
    routes: &Routes,
    filters: &ActiveFilters,
    request: &Filler<'_>,
    method: &Method,
    chosen: &Uri,
    neutral: &Uri,
) -> bool {
    let mut met = obstacles(routes, request, method, chosen);
    met.retain(|obstacle| !checks(filters, request.input).any(|passed| passed == *obstacle));
    if met.is_empty() {
        return false;
    }

    let intended = obstacles(routes, request, method, neutral);
    met.iter().any(|obstacle| !intended.contains(obstacle))
}

/// Lists the protection that would refuse, authenticate or rate-limit this request if it had the
/// path and query of `uri`.
fn obstacles(
    routes: &Routes,
    request: &Filler<'_>,
    method: &Method,
    uri: &Uri,
) -> Vec<AppliedProtection> {
    // Normalising cannot fail, because `Filler` makes only valid paths.
    let path = url::normal_path(uri.path()).unwrap_or(uri.path().into());
    let authority = request.url.authority.clone();
    let url = RequestUrl { scheme: request.url.scheme, authority, path, uri };
    let asked = MatchInput { path: &url.path, query: uri.query(), ..*request.asked };

    let matched = route::rule_for(routes, &url, method, &asked);
    let sites = routes.sites_at(asked.port, asked.host);
    let further = routes.further_protection(&asked, matched.as_ref(), &sites);

    let mut found =
        Vec::from_iter(further.rejected.as_ref().map(|_| AppliedProtection::RejectedRule));
    let mut held = None;
    if let Some(matched) = routes.with_sites(&sites, &further, matched, &mut held) {
        let filters = &matched.route.payload.policy.filters;
        let input = filters.input(&asked, None);
        let answering = filters.answer.applying(&input);
        let refusing = answering.filter(|it| it.protects() && it.answer(&asked).is_some());
        found.extend(refusing.map(obstacle).chain(checks(filters, &input)));
    }

    found
}

/// The authentication methods and rate limits that apply to a request.
fn checks<'f>(
    filters: &'f ActiveFilters,
    input: &'f FilterInput,
) -> impl Iterator<Item = AppliedProtection> {
    let limits = filters.limits.applying(input).filter(|limit| !limit.is_dry_run);
    filters.auth.applying(input).map(obstacle).chain(limits.map(obstacle))
}

fn obstacle<T: ?Sized>(filter: &T) -> AppliedProtection {
    AppliedProtection::Filter(std::ptr::from_ref(filter).cast())
}
