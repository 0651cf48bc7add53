//! Annotations that control how requests are forwarded to targets.

use std::time::Duration;

use serde_json::json;
use tradewind_rules::syntax::quantity::show_duration;

use super::settings::NginxSettings;
use crate::draft::Draft;
use crate::filters::HeaderEdit;
use crate::missing::Note;
use crate::sticky::Cookie;

/// Translates `upstream-vhost` and `x-forwarded-prefix`.
pub(super) fn headers(settings: &mut NginxSettings, draft: &mut Draft) {
    match settings.text("upstream-vhost").as_deref() {
        None | Some("$host" | "$http_host" | "$best_http_host") => {}
        Some(host) if host.contains('$') => settings.reject("upstream-vhost", host),
        Some(host) => draft.filters.add("rewrite", json!({ "host": host })),
    }

    match settings.text("x-forwarded-prefix") {
        Some(prefix) if prefix.contains('$') => {
            let what = "x-forwarded-prefix: nginx variables are not supported";
            draft.note(Note::new(what, "set the header with a template in requestHeaders"));
        }
        Some(prefix) => {
            draft.filters.header("requestHeaders", HeaderEdit::Set, "x-forwarded-prefix", &prefix);
        }
        None => {}
    }
}

pub(super) fn limits_and_timeouts(settings: &mut NginxSettings, draft: &mut Draft) {
    if let Some((number @ 1.., unit)) = settings.parsed("proxy-body-size", size) {
        draft.set_in("limits", "maxRequestBody", json!(format!("{number}{unit}")));
    }

    if let Some(time) = settings.parsed("proxy-connect-timeout", duration) {
        draft.set_in("timeouts", "connect", json!(time));
    }
    let read = settings.parsed("proxy-read-timeout", duration);
    if let Some(time) = read.or(settings.parsed("proxy-send-timeout", duration)) {
        draft.set_in("timeouts", "request", json!(time));
        draft.set_in("timeouts", "idle", json!(time));
    }

    let tries = settings.number("proxy-next-upstream-tries").filter(|tries| *tries > 0);
    let failures = settings.text("proxy-next-upstream").unwrap_or_default();
    let statuses = failures.split_whitespace().filter_map(|word| word.strip_prefix("http_"));
    let statuses: Vec<&str> = statuses.filter(|status| status.parse::<u16>().is_ok()).collect();

    if let Some(tries) = tries {
        draft.set_in("retry", "attempts", json!(tries.min(10)));
    }
    if failures.split_whitespace().any(|word| word == "off") {
        draft.set_in("retry", "attempts", json!(1));
    } else if !statuses.is_empty() {
        let on: Vec<&str> = ["connect_failure"].into_iter().chain(statuses).collect();
        draft.set_in("retry", "on", json!(on));
    }
}

/// Translates `affinity` and `upstream-hash-by`.
pub(super) fn balance(settings: &mut NginxSettings, draft: &mut Draft) {
    let key = settings.text("upstream-hash-by");
    match settings.text("affinity").as_deref() {
        Some("cookie") => return session_cookie(settings).apply("affinity", draft),
        Some(other) => {
            let what = format!("affinity {other} is ignored (ingress-nginx also ignores it)");
            draft.note(Note::advice(what, "use `affinity: cookie`"));
        }
        None => {}
    }

    let hash = match key.as_deref() {
        None => return,
        Some("$remote_addr" | "$binary_remote_addr") => json!({ "clientIp": true }),
        Some(variable) => {
            let name = |prefix| variable.strip_prefix(prefix).filter(|name| !name.contains('$'));
            if let Some(header) = name("$http_") {
                json!({ "header": header.replace('_', "-") })
            } else if let Some(cookie) = name("$cookie_") {
                json!({ "cookie": cookie })
            } else {
                let what = format!(
                    "upstream-hash-by {variable}: only hashing by client address, header or \
                         cookie is supported"
                );
                return draft.note(Note::new(what, "configure balance.hash manually"));
            }
        }
    };

    draft.set("balance", json!({ "policy": "hash", "hash": hash }));
}

/// Reads the annotations `session-cookie-*`. As in ingress-nginx, a lifetime that is not a number
/// is ignored.
fn session_cookie(settings: &mut NginxSettings) -> Cookie {
    let [max_age, expires] = ["session-cookie-max-age", "session-cookie-expires"]
        .map(|name| settings.text(name).and_then(|seconds| seconds.parse().ok()));
    Cookie {
        name: settings.text("session-cookie-name"),
        max_age: max_age.or(expires).map(Duration::from_secs),
        path: settings.text("session-cookie-path"),
        same_site: settings.text("session-cookie-samesite"),
        has_domain: settings.text("session-cookie-domain").is_some(),
    }
}

/// Parses an nginx size such as `8m` into a number and the unit that rules use.
fn size(text: &str) -> Option<(u64, &'static str)> {
    let (number, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let unit = match &*unit.to_ascii_lowercase() {
        "" => "B",
        "k" => "KiB",
        "m" => "MiB",
        "g" => "GiB",
        _ => return None,
    };
    Some((number.parse().ok()?, unit))
}

/// Converts a number of seconds into a duration, capped at the 24 hours that rules allow.
fn duration(text: &str) -> Option<String> {
    let seconds: u64 = text.trim_end_matches('s').parse().ok()?;
    Some(show_duration(Duration::from_secs(seconds.min(86_400))))
}
