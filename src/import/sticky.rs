//! Translates the sticky cookies of other proxies into `balance.sticky`.
//!
//! Invariant: no cookie setting closes a route. An unsupported setting is left out with a note.

use std::time::Duration;

use serde_json::json;
use tradewind_rules::syntax::quantity::show_duration;
use tradewind_rules::syntax::text;

use super::draft::Draft;
use super::missing::Note;

/// The longest `maxAge` that rules allow.
const MAX_AGE: Duration = Duration::from_hours(24);
/// The longest cookie path that browsers accept.
const MAX_PATH_BYTES: usize = 1_024;

/// Another proxy's settings for a sticky cookie.
#[derive(Debug, Default)]
pub(super) struct Cookie {
    /// The cookie's name. The default is derived from the route's service.
    pub(super) name: Option<String>,
    /// The cookie's lifetime. `None` or zero means a session cookie.
    pub(super) max_age: Option<Duration>,
    pub(super) path: Option<String>,
    pub(super) same_site: Option<String>,
    pub(super) has_domain: bool,
}

impl Cookie {
    /// Adds the cookie to a draft, replacing any hash policy. `setting` names the source in notes.
    pub(super) fn apply(self, setting: &str, draft: &mut Draft) {
        let mut sticky = json!({});
        let mut ignore = |what: &str, instead: &str| {
            draft.note(Note::new(format!("{setting}: {what}"), instead));
        };

        // Copy each attribute of the cookie, or note why it differs.
        match &self.name {
            Some(name) if text::cookie_name(name).is_ok() => sticky["cookie"] = json!(name),
            Some(_) => ignore(
                "invalid cookie name, using a generated name instead",
                "correct the cookie name",
            ),
            None => {}
        }

        if let Some(age) = self.max_age.filter(|age| age.as_secs() > 0) {
            if age > MAX_AGE {
                let what = "the cookie lifetime is capped at 24 hours of inactivity";
                ignore(what, "for longer sessions, use a session store that all targets share");
            }
            let seconds = Duration::from_secs(age.min(MAX_AGE).as_secs());
            sticky["maxAge"] = json!(show_duration(seconds));
        }

        match self.path.as_deref() {
            None | Some("/") => {}
            Some(path) if allows_path(self.name.as_deref(), path) => sticky["path"] = json!(path),
            Some(_) => ignore("invalid cookie path, defaulting to /", "correct the cookie path"),
        }

        match self.same_site.map(|word| word.to_ascii_lowercase()).as_deref() {
            None | Some("lax") => {}
            Some(word @ ("strict" | "none")) => sticky["sameSite"] = json!(word),
            Some(_) => {
                ignore("unknown SameSite value, defaulting to lax", "use lax, strict or none")
            }
        }

        if self.has_domain {
            let what = "the cookie domain is ignored, so each host gets its own cookie";
            ignore(what, "use balance.hash with an application cookie");
        }

        // Replace a hash policy by the cookie.
        if draft.data.get("balance").is_some_and(|balance| balance["policy"] == "hash") {
            draft.data.remove("balance");
        }
        draft.set_in("balance", "sticky", sticky);
    }
}

/// The default cookie name for a service. The name is the same in every cluster, and differs
/// between services so that their cookies do not overwrite each other. It is a hash, which hides
/// the service from clients.
pub(super) fn cookie_name(service: &str) -> String {
    format!("tw-{}", &blake3::hash(service.as_bytes()).to_hex()[..8])
}

/// Whether a cookie with this name can have a path other than `/`.
pub(super) fn allows_path(name: Option<&str>, path: &str) -> bool {
    text::target_path(path).is_ok()
        && path.len() <= MAX_PATH_BYTES
        && !path.contains([';', '?'])
        && !name.is_some_and(|name| name.to_ascii_lowercase().starts_with("__host-"))
}
