//! The annotations that select the requests for a canary.

use serde_json::{Value, json};

use super::settings::NginxSettings;
use crate::syntax::expression::literal;

/// The settings that select the requests for a canary. The first matching condition decides, and
/// the remaining requests are split by weight.
pub(crate) struct Canary {
    pub(crate) conditions: Vec<CanaryCondition>,
    pub(crate) weight: u64,
    pub(crate) total: u64,
}

/// A header that sends a request to the canary or to the main Ingress.
pub(crate) struct CanaryCondition {
    /// An entry of `headerText`.
    pub(crate) header: Value,
    pub(crate) selects_canary: bool,
}

impl Canary {
    /// Reads the canary annotations. Returns `None` if the Ingress is not a canary.
    pub(super) fn read(settings: &mut NginxSettings) -> Option<Canary> {
        let is_on = settings.flag("canary") == Some(true);
        let weight = settings.number("canary-weight").unwrap_or(0);
        let total = settings.number("canary-weight-total").unwrap_or(100).max(100);
        let value = settings.text("canary-by-header-value");
        let pattern = settings.text("canary-by-header-pattern");

        // List the conditions by precedence: first the header, then the cookie.
        let mut conditions = Vec::new();
        let mut add =
            |header, selects_canary| conditions.push(CanaryCondition { header, selects_canary });
        if let Some(name) = settings.text("canary-by-header") {
            match (value, pattern) {
                (Some(value), _) => add(json!({ "name": name, "exact": value }), true),
                (None, Some(pattern)) => add(json!({ "name": name, "regex": pattern }), true),
                (None, None) => {
                    add(json!({ "name": name, "exact": "always" }), true);
                    add(json!({ "name": name, "exact": "never" }), false);
                }
            }
        }

        if let Some(name) = settings.text("canary-by-cookie") {
            for (value, selects_canary) in [("always", true), ("never", false)] {
                let regex = format!("(^|; *){}={value}(;|$)", literal(&name));
                add(json!({ "name": "cookie", "regex": regex }), selects_canary);
            }
        }

        // Without a weight, drop a final `never` condition. Its requests go to the main Ingress
        // anyway.
        if weight == 0 {
            conditions.pop_if(|last| !last.selects_canary);
        }
        is_on.then_some(Canary { conditions, weight, total })
    }
}
