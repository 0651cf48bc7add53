//! Translates the middleware `redirectRegex`, by splitting its URL expression into conditions on
//! scheme, host and path.

use serde_json::{Value, json};

use super::conditions::{Alternative, RouterConditions, path_start, text_prefix};
use super::paths::without;
use super::settings::TraefikSettings;
use crate::syntax::expression::{literal, literal_start, template, whole, with_named_groups};

/// A redirect, and the conditions on the URL under which it applies.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct UrlRedirect {
    scheme: Option<&'static str>,
    host: HostPart,
    /// The expression for the path, or `None` for any path.
    path: Option<String>,
    settings: Value,
}

#[derive(Clone, Debug, PartialEq)]
enum HostPart {
    Any,
    Name(String),
    Expression(String),
}

/// The recognised beginnings of an expression, each with the scheme that it requires and its number
/// of capture groups.
const SCHEMES: [(&str, Option<&str>, usize); 8] = [
    ("https?://", None, 0),
    ("http://", Some("http"), 0),
    ("https://", Some("https"), 0),
    ("(https?)://", None, 1),
    ("(http|https)://", None, 1),
    ("(https|http)://", None, 1),
    ("http(s)?://", None, 1),
    (".*://", None, 0),
];

impl UrlRedirect {
    pub(super) fn read(settings: &mut TraefikSettings) -> Result<UrlRedirect, String> {
        let regex = settings.text("regex").unwrap_or_default().replace(r"\/", "/");
        let replacement = settings.text("replacement").unwrap_or_default();
        let status = if settings.flag("permanent") { 308 } else { 307 };
        let unclear = || format!("failed to split {regex} into host and path");

        // Split the expression into scheme, host and path.
        let expression = regex.trim_prefix('^');
        let (scheme, groups, rest) = SCHEMES
            .iter()
            .find_map(|(start, scheme, groups)| {
                Some((*scheme, *groups, expression.strip_prefix(start)?))
            })
            .ok_or_else(unclear)?;

        // Empty groups replace those of the scheme, so that the other groups keep their numbers.
        let named = with_named_groups(&format!("{}{rest}", "()".repeat(groups)));
        let named = named.split_at("(?<part1>)".len() * groups).1;
        let is_open = !["$", ".*", ".*)", ".+)"].iter().any(|end| named.ends_with(end));
        let (host, path) = split_host(named.trim_end_matches('$'));

        // Split the replacement in the same way.
        let (new_scheme, new_rest) = replacement.split_once("://").ok_or_else(unclear)?;
        let (new_host, new_path) = match new_rest.find('/') {
            Some(at) => new_rest.split_at(at),
            None => (new_rest, ""),
        };

        let mut redirect = json!({ "status": status });
        if !new_scheme.contains('$') {
            redirect["scheme"] = json!(new_scheme);
        }

        // Unless the path stays as it is, derive a condition and a template for it.
        let kept = keeps_path(host, path, is_open, new_host, new_path);
        let mut condition = (!kept && !path.is_empty()).then(|| path.to_owned());
        if !kept {
            let new_path = if new_path.is_empty() { "/" } else { new_path };
            let mut new_path = template(new_path).ok_or_else(unclear)?;
            match &mut condition {
                Some(condition) if is_open => {
                    condition.push_str("(?<after>.*)");
                    new_path.push_str("{after}");
                }
                None if is_open => new_path = format!("{}{{path}}", new_path.trim_end_matches('/')),
                None => return Err(unclear()),
                Some(_) => {}
            }
            redirect["pathTemplate"] = json!(new_path);
        }

        let new_host = template(new_host).ok_or_else(unclear)?;
        let key = if new_host.contains('{') { "hostTemplate" } else { "host" };
        redirect[key] = json!(new_host);

        let path = condition.map(|path| whole(&format!("^{path}$")));
        Ok(UrlRedirect { scheme, host: HostPart::of(host), path, settings: redirect })
    }

    /// Whether the redirect may lead to the requested URL itself.
    ///
    /// Traefik then serves the request without redirecting it. Only the filter `redirect` does the
    /// same, whereas a redirect rule would pass the request on to another rule.
    pub(super) fn may_keep_url(&self) -> bool {
        let keeps_host = match &self.host {
            HostPart::Any => true,
            HostPart::Name(name) => self.settings["host"] == *name,
            HostPart::Expression(expression) => literal_start(expression).0.is_empty(),
        };
        let keeps_scheme = self.scheme.is_none_or(|scheme| self.settings["scheme"] == scheme);
        keeps_host && keeps_scheme && self.settings.get("pathTemplate").is_none()
    }

    /// Returns the `when` for a `redirect` filter, or `None` if a redirect rule is used instead. A
    /// `hostTemplate` needs a rule, because a filter cannot use the capture groups of its `when`.
    pub(super) fn as_filter(&self) -> Option<Value> {
        if !self.may_keep_url() || self.settings.get("hostTemplate").is_some() {
            return None;
        }

        let mut condition = self.condition();
        if condition.is_empty() {
            condition.insert("path".to_owned(), json!({ "prefix": "/" }));
        }
        Some(json!([condition]))
    }

    fn condition(&self) -> Alternative {
        let host = match &self.host {
            HostPart::Any => None,
            HostPart::Name(name) => Some(("hostRegex", json!(literal(name)))),
            HostPart::Expression(expression) => Some(("hostRegex", json!(expression))),
        };
        let scheme = self.scheme.map(|scheme| ("scheme", json!(scheme)));
        let path = self.path.as_ref().map(|path| ("path", json!({ "regex": path })));
        let conditions = [host, scheme, path].into_iter().flatten();
        conditions.map(|(key, value)| (key.to_owned(), value)).collect()
    }

    /// Returns the match of the redirect rule for a router, and the condition to exclude from the
    /// router's main rule. Returns `None` if the redirect matches no request of the router.
    pub(super) fn rule(
        &self,
        router: &RouterConditions,
    ) -> Result<Option<(RouterConditions, Alternative)>, String> {
        let condition = self.condition();

        // Narrow the router's hosts to the one that the redirect names.
        let mut hosts = router.hosts.clone();
        if let HostPart::Name(name) = &self.host {
            if !hosts.is_empty() && !hosts.iter().any(|pattern| includes(pattern, name)) {
                return Ok(None);
            }
            hosts = vec![name.clone()];
        }

        // Add the redirect's conditions to each alternative whose scheme and path can meet them.
        let mut alternatives = Vec::new();
        for alternative in &router.alternatives {
            if alternative.get("scheme").zip(self.scheme).is_some_and(|(own, asked)| own != asked) {
                continue;
            }

            if let (Some(taken), Some(path)) = (alternative.get("path"), condition.get("path")) {
                let start = path_start(path);
                let own_start = path_start(taken);
                if !start.starts_with(&own_start) && !own_start.starts_with(&start) {
                    continue;
                }
                if !text_prefix(Some(taken)).is_some_and(|prefix| start.starts_with(&prefix)) {
                    return Err(
                        "the path conditions of the router and the redirect cannot be combined"
                            .to_owned(),
                    );
                }
            }

            let mut joined = alternative.clone();
            joined.extend(condition.clone());
            if matches!(self.host, HostPart::Name(_)) {
                joined.remove("hostRegex");
            }
            alternatives.push(joined);
        }

        Ok((!alternatives.is_empty())
            .then_some((RouterConditions { hosts, alternatives }, condition)))
    }

    pub(super) fn settings(&self) -> &Value {
        &self.settings
    }
}

fn includes(pattern: &str, host: &str) -> bool {
    pattern == host || pattern.strip_prefix('*').is_some_and(|suffix| host.ends_with(suffix))
}

/// Excludes the requests of a redirect from a rule.
pub(super) fn exclude(
    rule: &mut RouterConditions,
    redirect: &RouterConditions,
    condition: &Alternative,
) {
    // If all requests for a host are redirected, removing that host is enough.
    if let ([host], 1) = (&redirect.hosts[..], condition.len())
        && condition.contains_key("hostRegex")
        && rule.hosts.len() > 1
        && rule.hosts.contains(host)
    {
        return rule.hosts.retain(|one| one != host);
    }

    for alternative in &mut rule.alternatives {
        *alternative = without(std::mem::take(alternative), Value::Object(condition.clone()));
    }
}

impl HostPart {
    fn of(expression: &str) -> HostPart {
        let (name, rest) = literal_start(expression);
        match rest {
            "" => HostPart::Name(name),
            ".*" | ".+" | "[^/]+" | "[^/]*" if name.is_empty() => HostPart::Any,
            // Read `shop.example` as a plain name, because people rarely escape the dots.
            _ if expression.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c)) => {
                HostPart::Name(expression.to_owned())
            }
            _ => HostPart::Expression(expression.to_owned()),
        }
    }
}

/// Splits an expression at the first slash outside of groups and classes.
fn split_host(expression: &str) -> (&str, &str) {
    let mut depth = 0usize;
    let mut in_class = false;
    for (at, c) in expression.char_indices() {
        match c {
            '[' => in_class = true,
            ']' => in_class = false,
            '(' if !in_class => depth += 1,
            ')' if !in_class => depth = depth.saturating_sub(1),
            '/' if depth == 0 && !in_class => return expression.split_at(at),
            _ => {}
        }
    }

    (expression, "")
}

/// Whether a redirect leaves the path of the request as it is.
///
/// `host` and `path` are the parts of its expression, and `new_host` and `new_path` those of its
/// replacement. `is_open` means that the match can end before the URL does.
fn keeps_path(host: &str, path: &str, is_open: bool, new_host: &str, new_path: &str) -> bool {
    // The last group of the host may also capture the path, as in `^https?://www[.](.+)`.
    let last = host
        .rsplit_once("(?<part")
        .and_then(|(_, group)| group.strip_suffix(">.*)").or(group.strip_suffix(">.+)")));
    let is_placeholder = |text: &str, group: &str| {
        text.ends_with(&format!("${group}")) || text.ends_with(&format!("${{{group}}}"))
    };

    match (path, last) {
        ("", Some(group)) => new_path.is_empty() && is_placeholder(new_host, group),
        ("", None) => is_open && new_path.is_empty(),
        (path, _) => rest_group(path).is_some_and(|group| {
            new_path.len() <= "/${9}".len() && is_placeholder(new_path, group)
        }),
    }
}

/// Returns the group number if the whole path expression is `/(.*)` or `/(.+)`, with its group
/// named `partN`.
fn rest_group(path: &str) -> Option<&str> {
    let inner = path.strip_prefix("/(?<part")?;
    let (number, end) = inner.split_once('>')?;
    matches!(end, ".*)" | ".+)").then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(regex: &str, replacement: &str) -> Value {
        let settings = json!({ "regex": regex, "replacement": replacement, "permanent": true });
        let router = RouterConditions { hosts: Vec::new(), alternatives: vec![Alternative::new()] };
        let read = UrlRedirect::read(&mut TraefikSettings::of(settings));
        match read.and_then(|one| Ok((one.rule(&router)?.unwrap().0, one.settings))) {
            Ok((rule, redirect)) => json!([rule.hosts, rule.alternatives, redirect]),
            Err(why) => json!(why),
        }
    }

    #[test]
    fn converts_redirect_regex_to_match_and_redirect() {
        for (regex, replacement, expected) in [
            (
                r"^https?://www\.(.+)",
                "https://${1}",
                json!([[], [{ "hostRegex": r"www\.(?<part1>.+)" }],
                    { "scheme": "https", "hostTemplate": "{part1}", "status": 308 }]),
            ),
            (
                r"^https?://old\.example/(.*)",
                "https://new.example/$1",
                json!([["old.example"], [{}], { "scheme": "https", "host": "new.example", "status": 308 }]),
            ),
            (
                r"^(https?)://a\.example/blog/([0-9]+)$",
                "${1}://b.example/posts/${2}",
                json!([["a.example"], [{ "path": { "regex": "/blog/(?<part2>[0-9]+)" } }],
                    { "host": "b.example", "pathTemplate": "/posts/{part2}", "status": 308 }]),
            ),
        ] {
            assert_eq!(shown(regex, replacement), expected, "{regex}");
        }
    }

    #[test]
    fn redirect_regex_without_host_is_rejected() {
        assert!(shown("/a", "/b").as_str().is_some_and(|why| why.contains("host and path")));
    }
}
