//! The headers that ingress-nginx adds by default.
//!
//! Invariant: while the ConfigMap is not known, no published host begins to send HSTS, because
//! browsers keep that header for up to a year.

use serde_json::{Value, json};

use super::settings::NginxSettings;
use crate::draft::Draft;
use crate::kubernetes::api::object::Ingress;
use crate::kubernetes::published::PublishedRules;

/// The default of `hsts-max-age`: one year.
const HSTS_SECONDS: u64 = 31_536_000;
const HSTS_HEADER: &str = "strict-transport-security";

pub(super) struct DefaultHeaders {
    /// The value of `Strict-Transport-Security`.
    hsts: Option<String>,
    /// Whether the ConfigMap is missing. `hsts` then applies only to hosts that are not published
    /// yet.
    is_assumed: bool,
}

impl DefaultHeaders {
    /// Consumes the `hsts` keys of the ConfigMap.
    pub(super) fn read(settings: &mut NginxSettings) -> DefaultHeaders {
        let mut hsts =
            format!("max-age={}", settings.number("hsts-max-age").unwrap_or(HSTS_SECONDS));
        if settings.flag("hsts-include-subdomains") != Some(false) {
            hsts.push_str("; includeSubDomains");
        }
        if settings.flag("hsts-preload") == Some(true) {
            hsts.push_str("; preload");
        }

        let hsts = (settings.flag("hsts") != Some(false)).then_some(hsts);
        DefaultHeaders { hsts, is_assumed: false }
    }

    /// The headers for a class that seems to have no ConfigMap. New hosts get the defaults of
    /// ingress-nginx.
    pub(super) fn assumed() -> DefaultHeaders {
        DefaultHeaders { is_assumed: true, ..DefaultHeaders::read(&mut NginxSettings::default()) }
    }

    /// The headers for a class whose ConfigMap has unknown contents. New hosts get no HSTS.
    pub(super) fn unknown() -> DefaultHeaders {
        DefaultHeaders { hsts: None, is_assumed: true }
    }

    pub(super) fn apply(&self, ingress: &Ingress, published: &PublishedRules, draft: &mut Draft) {
        draft.filters.add("clientHeaders", json!({}));
        let kept = if self.is_assumed { published_hsts(ingress, published) } else { None };
        if let Some(hsts) = kept.unwrap_or(&self.hsts) {
            let set = json!({ "set": [{ "name": HSTS_HEADER, "value": hsts }] });
            draft.filters.add_when("responseHeaders", set, json!([{ "scheme": "https" }]));
        }
    }
}

/// Returns the HSTS value that a ConfigMap has added to a rule or site. `data` is the rule as JSON.
pub fn hsts_of_rule(data: &Value) -> Option<&str> {
    data["filters"].as_array()?.iter().find_map(|filter| {
        let [header] = &filter["responseHeaders"]["set"].as_array()?[..] else { return None };
        let is_hsts =
            header["name"] == HSTS_HEADER && filter["when"] == json!([{ "scheme": "https" }]);
        if is_hsts { header["value"].as_str() } else { None }
    })
}

/// Returns the HSTS value that the published hosts of an Ingress send, or `None` if none of its
/// hosts is published. One value applies to all its hosts, because different filters would split
/// its rules and change their ids.
fn published_hsts<'a>(
    ingress: &Ingress,
    published: &'a PublishedRules,
) -> Option<&'a Option<String>> {
    let rules = &ingress.spec.rules;
    let hosts = rules.iter().map(|rule| rule.host()).chain(rules.is_empty().then(String::new));
    // If any published host lacks HSTS, all get none, because `None` is the minimum.
    hosts.filter_map(|host| published.hsts.get(&host)).min()
}
