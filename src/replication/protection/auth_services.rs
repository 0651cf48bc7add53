//! Finds sites whose `forwardAuth` also protects the sign-in page of its own auth service.
//!
//! A client of such a site is redirected to that page, which redirects to itself, so sign-in is
//! impossible. This happens easily with a wildcard such as `*.example.com` and `auth.example.com`.

use tradewind_model::ids::RuleId;
use tradewind_model::rule::HostPattern;
use tradewind_model::rule::outline::{Outline, host_text};

use super::host_index::HostIndex;

/// What to do about a site that `protected_auth_service` reports.
pub const REMEDY: &str = "exempt the auth service with `when` and `not`, or list the other hosts \
                          in the site";

/// Returns a description of the problem if `site` protects the host of its own auth service.
/// `outline_of` looks up other rules.
pub fn protected_auth_service(
    site: &Outline,
    outline_of: impl Fn(&RuleId) -> Option<Outline>,
) -> Option<String> {
    if !site.is_site || site.auth_rules_of_all_urls.is_empty() {
        return None;
    }

    let mut protected = HostIndex::default();
    protected.insert_rule(site, ());

    site.auth_rules_of_all_urls.iter().find_map(|id| {
        let service = outline_of(id)?;
        let mut hosts = service.patterns().filter(|host| !is_never_requested(*host));
        let host = hosts.find(|host| !protected.overlapping(*host).is_empty())?;

        Some(format!(
            "its forwardAuth filter also applies to the auth service's own rule {id} (for {}), so \
             clients cannot reach the sign-in page",
            host_text(host)
        ))
    })
}

/// Returns a warning with the remedy if `site` protects the host of its own auth service.
pub fn auth_service_warning(
    site: &Outline,
    outline_of: impl Fn(&RuleId) -> Option<Outline>,
) -> Option<String> {
    protected_auth_service(site, outline_of).map(|cause| format!("{cause}; {REMEDY}"))
}

/// Whether the host is under `.invalid` (RFC 6761). `import`, for example, gives such a host to an
/// auth service that has no pages for clients.
fn is_never_requested(host: Option<&HostPattern>) -> bool {
    matches!(host, Some(HostPattern::Exact(name)) if name.ends_with(".invalid"))
}
