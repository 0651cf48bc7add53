//! The headers that ingress-nginx adds without being asked.

use serde_json::json;

use super::settings::Settings;
use crate::draft::Draft;

/// The default of `hsts-max-age`: one year.
const HSTS_SECONDS: u64 = 31_536_000;

pub(super) struct DefaultHeaders {
    /// The value of `Strict-Transport-Security`.
    hsts: Option<String>,
}

impl DefaultHeaders {
    /// Takes the `hsts` keys of the ConfigMap.
    pub(super) fn read(settings: &mut Settings) -> DefaultHeaders {
        let mut hsts =
            format!("max-age={}", settings.number("hsts-max-age").unwrap_or(HSTS_SECONDS));
        if settings.flag("hsts-include-subdomains") != Some(false) {
            hsts.push_str("; includeSubDomains");
        }
        if settings.flag("hsts-preload") == Some(true) {
            hsts.push_str("; preload");
        }
        DefaultHeaders { hsts: (settings.flag("hsts") != Some(false)).then_some(hsts) }
    }

    pub(super) fn apply(&self, draft: &mut Draft) {
        for (scheme, port) in [("http", "80"), ("https", "443")] {
            let set = json!({ "set": [
                { "name": "x-real-ip", "template": "{clientAddress}" },
                { "name": "x-forwarded-port", "value": port },
            ] });
            draft.filters.add_when("requestHeaders", set, json!([{ "scheme": scheme }]));
        }
        if let Some(hsts) = &self.hsts {
            let set = json!({ "set": [{ "name": "strict-transport-security", "value": hsts }] });
            draft.filters.add_when("responseHeaders", set, json!([{ "scheme": "https" }]));
        }
    }
}
