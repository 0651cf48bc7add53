//! Translates the matchers of a router into the hosts and alternatives of rules.

use serde_json::{Map, Value, json};

use super::rule_syntax::{Matcher, conjunctions, hosts_and_paths};
use crate::syntax::expression::{branches, literal, literal_start, whole};

/// One alternative of `match.any`, as a JSON object.
pub(super) type Alternative = Map<String, Value>;

/// The `match` of one rule: alternatives that apply to the same hosts.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct RouterConditions {
    pub(super) hosts: Vec<String>,
    pub(super) alternatives: Vec<Alternative>,
}

impl RouterConditions {
    pub(super) fn is_unconditional(&self) -> bool {
        self.hosts.is_empty() && self.alternatives.iter().any(Map::is_empty)
    }
}

/// Translates the `rule` of a router. The result has several entries if a path applies to only some
/// of the hosts, and none if no request can match.
///
/// Conditions that cannot be translated are left out, and the second list gives the reasons. The
/// result then matches more requests than the router, and never fewer.
pub(super) fn conditions(rule: &str) -> (Vec<RouterConditions>, Vec<String>) {
    let mut problems = Vec::new();
    if rule.trim().is_empty() {
        return (Vec::new(), problems);
    }

    let conjunctions = conjunctions(rule).unwrap_or_else(|why| {
        problems.push(why);
        vec![hosts_and_paths(rule)]
    });

    // Hosts are first collected for each distinct alternative.
    let mut by_alternative: Vec<(Alternative, Vec<String>)> = Vec::new();
    for conjunction in conjunctions {
        for AlternativeBuilder { host, alternative } in combinations(&conjunction, &mut problems) {
            let known = by_alternative
                .iter_mut()
                .find(|(known, hosts)| *known == alternative && hosts.is_empty() == host.is_none());
            match known {
                Some((_, hosts)) => hosts.extend(host),
                None => by_alternative.push((alternative, host.into_iter().collect())),
            }
        }
    }

    // Alternatives with the same hosts then form one rule.
    let mut rules: Vec<RouterConditions> = Vec::new();
    for (alternative, mut hosts) in by_alternative {
        hosts.sort();
        hosts.dedup();
        match rules.iter_mut().find(|rule| rule.hosts == hosts) {
            Some(rule) => rule.alternatives.push(alternative),
            None => rules.push(RouterConditions { hosts, alternatives: vec![alternative] }),
        }
    }

    (rules, problems)
}

/// Expands matchers that are joined by `&&` into alternatives. There can be several, because a
/// matcher such as `Host("a", "b")` matches any of its values.
fn combinations(conjunction: &[Matcher], problems: &mut Vec<String>) -> Vec<AlternativeBuilder> {
    let mut found = vec![AlternativeBuilder::default()];
    for matcher in conjunction {
        let mut next = Vec::new();
        for before in found {
            for values in values(matcher) {
                let mut building = before.clone();
                let holds = if matcher.is_negated {
                    building.exclude(&matcher.name, &values).map(|()| true)
                } else {
                    building.require(&matcher.name, &values)
                };

                match holds {
                    Ok(true) => next.push(building),
                    Ok(false) => {}
                    Err(why) => {
                        problems.push(why);
                        next.push(before.clone());
                    }
                }
            }
        }
        found = next;
    }

    found
}

/// Splits a matcher's arguments into one list per alternative. `Host("a", "b")` yields two lists.
fn values(matcher: &Matcher) -> Vec<Vec<String>> {
    let is_pair = matches!(
        &*matcher.name.to_ascii_lowercase(),
        "header" | "headers" | "headerregexp" | "headersregexp" | "query" | "queryregexp"
    );
    // A single condition can list several methods or addresses.
    let is_list = matches!(&*matcher.name.to_ascii_lowercase(), "method" | "clientip");

    if is_pair || is_list || matcher.is_negated || matcher.arguments.is_empty() {
        return vec![matcher.arguments.clone()];
    }
    matcher.arguments.iter().map(|argument| vec![argument.clone()]).collect()
}

#[derive(Clone, Default)]
struct AlternativeBuilder {
    host: Option<String>,
    alternative: Alternative,
}

impl AlternativeBuilder {
    /// Adds a condition. Returns `Ok(false)` if it contradicts an earlier condition.
    fn require(&mut self, name: &str, arguments: &[String]) -> Result<bool, String> {
        let first = arguments.first().map(String::as_str).unwrap_or_default();

        match &*name.to_ascii_lowercase() {
            _ if arguments.is_empty() => return Err(format!("{name} requires an argument")),
            "host" | "hostheader" => return self.host(first.to_ascii_lowercase()),
            "hostregexp" => {
                let expression = whole(&braces_to_expression(first, "[^.]+"));
                self.host = self.host.take().or_else(|| wildcard(&expression));
                // An expression that matches every host needs no condition.
                if !matches!(&*expression, ".*" | ".+" | ".*.+.*") {
                    self.set_once("hostRegex", json!(expression))?;
                }
            }
            "path" | "pathprefix" | "pathregexp" => return self.path(name, first),
            "method" => {
                let mut methods: Vec<Value> =
                    arguments.iter().map(|method| json!(method.to_ascii_uppercase())).collect();
                if let Some(Value::Array(known)) = self.alternative.get("methods") {
                    methods.retain(|method| known.contains(method));
                }

                let holds = !methods.is_empty();
                self.alternative.insert("methods".to_owned(), Value::Array(methods));
                return Ok(holds);
            }
            "clientip" => self.set_once("clientAddress", json!(arguments))?,
            _ => {
                for (key, entry) in text_conditions(name, arguments)? {
                    let list = self.alternative.entry(key).or_insert_with(|| json!([]));
                    if let Some(list) = list.as_array_mut() {
                        list.push(entry);
                    }
                }
            }
        }

        Ok(true)
    }

    /// Adds a `Host` matcher. A leading `*` matches one DNS label, and `*` alone matches every
    /// host.
    fn host(&mut self, host: String) -> Result<bool, String> {
        if host == "*" {
            return Ok(true);
        }

        if let Some(suffix) = host.strip_prefix('*') {
            self.set_once("hostRegex", json!(format!("[^.]+{}", literal(suffix))))?;
            self.host.get_or_insert(host);
            return Ok(true);
        }

        // An earlier wildcard can be replaced, because its `hostRegex` remains as a condition.
        let known = self.host.as_ref().filter(|known| !known.starts_with('*'));
        let is_other = known.is_some_and(|known| *known != host);
        self.host = Some(host);
        Ok(!is_other)
    }

    /// Adds a negated matcher, with one entry in `not` for each of its alternatives.
    fn exclude(&mut self, name: &str, arguments: &[String]) -> Result<(), String> {
        let positive =
            Matcher { name: name.to_owned(), arguments: arguments.to_vec(), is_negated: false };
        for values in values(&positive) {
            let mut excluded = AlternativeBuilder::default();
            excluded.require(name, &values)?;
            if let Some(host) = excluded.host
                && !excluded.alternative.contains_key("hostRegex")
            {
                excluded.alternative.insert("hostRegex".to_owned(), json!(literal(&host)));
            }

            let list = self.alternative.entry("not").or_insert_with(|| json!([]));
            if let Some(list) = list.as_array_mut() {
                list.push(Value::Object(excluded.alternative));
            }
        }
        Ok(())
    }

    /// Sets a condition that an alternative can have only once. Fails if it already has a different
    /// value.
    fn set_once(&mut self, key: &str, value: Value) -> Result<(), String> {
        match self.alternative.insert(key.to_owned(), value.clone()) {
            Some(other) if other != value => {
                Err(format!("combining two {key} conditions is not supported"))
            }
            _ => Ok(()),
        }
    }

    /// Adds a path matcher. If one condition is a prefix of the other, only the more specific one
    /// is kept.
    fn path(&mut self, name: &str, path: &str) -> Result<bool, String> {
        let path = path_condition(name, path)?;
        let Some(known) = self.alternative.get("path").cloned() else {
            self.alternative.insert("path".to_owned(), path);
            return Ok(true);
        };
        if known == path {
            return Ok(true);
        }

        for (prefix, other) in [(&known, &path), (&path, &known)] {
            if text_prefix(Some(prefix))
                .is_some_and(|prefix| path_start(other).starts_with(&prefix))
            {
                self.alternative.insert("path".to_owned(), other.clone());
                return Ok(true);
            }
        }

        let is_literal =
            |path: &Value| path["exact"].is_string() || text_prefix(Some(path)).is_some();
        if is_literal(&known) && is_literal(&path) {
            return Ok(false);
        }
        Err("combining these two path conditions is not supported".to_owned())
    }
}

/// Builds the path condition for Traefik's `PathPrefix`.
///
/// Traefik compares text, not segments: `/api` matches `/api-docs`, and `/api/` does not match
/// `/api`. `path.prefix` is therefore equivalent only for the root.
pub(super) fn starts_with(text: &str) -> Value {
    match text {
        "/" => json!({ "prefix": "/" }),
        _ => json!({ "regex": format!("{}.*", literal(text)) }),
    }
}

/// The inverse of [`starts_with`]. Returns `None` unless the condition is a plain text prefix.
pub(super) fn text_prefix(path: Option<&Value>) -> Option<String> {
    let Some(path) = path.filter(|path| path["prefix"] != "/") else { return Some("/".to_owned()) };
    let (start, rest) = literal_start(path["regex"].as_str()?);
    (rest == ".*" && start.starts_with('/')).then_some(start)
}

/// The text with which all paths of a condition begin.
pub(super) fn path_start(path: &Value) -> String {
    match path["regex"].as_str() {
        Some(regex) => literal_start(regex).0,
        None => path["prefix"].as_str().or(path["exact"].as_str()).unwrap_or_default().to_owned(),
    }
}

/// Percent-encodes a path, because Traefik compares decoded paths while rules compare encoded ones.
pub(super) fn encoded(path: &str) -> String {
    let encode = |byte: u8| {
        if byte.is_ascii_graphic() { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    path.bytes().map(encode).collect()
}

/// Translates `Path`, `PathPrefix` or `PathRegexp` into the `path` of an alternative.
fn path_condition(matcher: &str, path: &str) -> Result<Value, String> {
    let kind = matcher.to_ascii_lowercase();
    let is_expression = kind == "pathregexp" || (path.contains('{') && path.contains('}'));
    if kind != "pathregexp" && !path.starts_with('/') {
        return Err(format!("path {path} must start with a slash"));
    }
    if is_expression && encoded(path) != path {
        return Err(format!("path expression {path} must be written in percent-encoded form"));
    }

    Ok(match &*kind {
        "pathregexp" => json!({ "regex": whole(path) }),
        "path" if is_expression => json!({ "regex": whole(&braces_to_expression(path, "[^/]+")) }),
        "path" => json!({ "exact": encoded(path) }),
        _ if is_expression => {
            let expression = braces_to_expression(path, "[^/]+");
            json!({ "regex": whole(expression.trim_end_matches('$')) })
        }
        _ => starts_with(&encoded(path)),
    })
}

/// Whether a text has `{name}` or `{name:[a-z]+}`, as rules of Traefik 2 do.
pub(super) fn has_placeholders(text: &str) -> bool {
    text.split('{').skip(1).any(|part| part.starts_with(|c: char| c.is_ascii_alphabetic()))
}

/// Converts Traefik 2 placeholders into groups of a regular expression. `any` is the pattern for a
/// bare `{name}`.
fn braces_to_expression(text: &str, any: &str) -> String {
    if !has_placeholders(text) {
        return text.to_owned();
    }

    let mut expression = "^".to_owned();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('{') {
        expression.push_str(&literal(before));
        let mut depth = 1;
        let end = after.find(|c: char| {
            depth += i32::from(c == '{') - i32::from(c == '}');
            depth == 0
        });

        let (inner, next) = after.split_at(end.unwrap_or(after.len()));
        let (name, pattern) = inner.split_once(':').unwrap_or((inner, any));
        let is_name = !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric());
        let group =
            if is_name { format!("(?<{name}>{pattern})") } else { format!("(?:{pattern})") };
        expression.push_str(&group);
        rest = next.trim_prefix('}');
    }

    expression.push_str(&literal(rest));
    format!("{expression}$")
}

/// Derives a wildcard such as `*.example.com` that covers a host expression. Without it, the rule
/// would have no hosts, and so would rank lower than its author intended.
fn wildcard(expression: &str) -> Option<String> {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.';
    let unescaped = expression.replace("[.]", ".").replace(r"\.", ".");
    let start = unescaped.len() - unescaped.chars().rev().take_while(|c| plain(*c)).count();
    let end = &unescaped[start..];
    let suffix = &end[end.find('.')?..];

    let is_one = branches(expression).len() == 1;
    (suffix.matches('.').count() > 1 && is_one).then(|| format!("*{suffix}"))
}

/// Translates a header or query matcher into entries of `headerText` or `queryText`, each paired
/// with that key.
fn text_conditions(name: &str, arguments: &[String]) -> Result<Vec<(String, Value)>, String> {
    let (key, is_expression) = match &*name.to_ascii_lowercase() {
        "header" | "headers" => ("headerText", false),
        "headerregexp" | "headersregexp" => ("headerText", true),
        "query" => ("queryText", false),
        "queryregexp" => ("queryText", true),
        _ => return Err(format!("unsupported matcher {name}")),
    };

    // Read the arguments as names and values. The older syntax is `Query("a=1", "b=2")`.
    let is_older = name.eq_ignore_ascii_case("query")
        && arguments.first().is_some_and(|one| one.contains('='));
    let pairs: Vec<(&str, Option<&str>)> = match arguments {
        all if is_older => all
            .iter()
            .map(|one| one.split_once('=').map_or((&**one, None), |(a, b)| (a, Some(b))))
            .collect(),
        [name] => vec![(name, None)],
        [name, value] => vec![(name, Some(value))],
        _ => return Err(format!("{name} expects a name and a value")),
    };

    // Turn each pair into a condition.
    let entry = |(name, value): (&str, Option<&str>)| {
        let entry = match value {
            None | Some("") if is_older => json!({ "name": name, "present": true }),
            Some("") if is_expression => json!({ "name": name, "present": true }),
            // If the matcher has no value, Traefik matches only an empty value.
            None | Some("") => json!({ "name": name, "regex": "^$" }),
            Some(value) if is_expression => json!({ "name": name, "regex": value }),
            Some(value) => json!({ "name": name, "exact": value }),
        };
        (key.to_owned(), entry)
    };
    Ok(pairs.into_iter().map(entry).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(rule: &str) -> Value {
        let (rules, problems) = conditions(rule);
        let rules = rules.iter().map(|one| json!([one.hosts, one.alternatives]));
        rules.chain(problems.iter().map(|why| json!(why))).collect()
    }

    #[test]
    fn converts_traefik_matchers_to_match_conditions() {
        let any = json!([{}]);

        for (rule, expected) in [
            ("Host(`A.example`) || Host(`b.example`)", json!([[["a.example", "b.example"], any]])),
            ("Host(`a.example`, `b.example`)", json!([[["a.example", "b.example"], any]])),
            (
                "(Host(`a.b`) && PathPrefix(`/api`)) || (Host(`a.b`) && Path(`/x`) && Method(`get`))",
                json!([[["a.b"], [
                    { "path": { "regex": "/api.*" } },
                    { "path": { "exact": "/x" }, "methods": ["GET"] },
                ]]]),
            ),
            (
                "Host(`a.b`) || (Host(`c.d`) && Path(`/x`))",
                json!([[["a.b"], any], [["c.d"], [{ "path": { "exact": "/x" } }]]]),
            ),
            (
                r"HostRegexp(`^[a-z]+\.shop\.example$`)",
                json!([[["*.shop.example"], [{ "hostRegex": r"[a-z]+\.shop\.example" }]]]),
            ),
            (
                "HostRegexp(`.+`) && !Path(`/x`)",
                json!([[[], [{ "not": [{ "path": { "exact": "/x" } }] }]]]),
            ),
            (
                "HostRegexp(`{sub:[a-z]+}.shop.example`)",
                json!([[["*.shop.example"], [{ "hostRegex": r"(?<sub>[a-z]+)\.shop\.example" }]]]),
            ),
            (
                "PathPrefix(`/a`) && PathPrefix(`/a/b`)",
                json!([[[], [{ "path": { "regex": "/a/b.*" } }]]]),
            ),
            ("PathPrefix(`/static-`)", json!([[[], [{ "path": { "regex": "/static-.*" } }]]])),
            (
                "PathRegexp(`\\.(png|jpg)$`)",
                json!([[[], [{ "path": { "regex": r".*\.(png|jpg)" } }]]]),
            ),
            (
                "Header(`X-A`, `1`) && Query(`b`, `2`) && ClientIP(`10.0.0.0/8`)",
                json!([[[], [{
                    "headerText": [{ "name": "X-A", "exact": "1" }],
                    "queryText": [{ "name": "b", "exact": "2" }],
                    "clientAddress": ["10.0.0.0/8"],
                }]]]),
            ),
            ("Host(`a.b`) && Host(`c.d`)", json!([])),
            ("PathPrefix(`/café`)", json!([[[], [{ "path": { "regex": "/caf%C3%A9.*" } }]]])),
            ("Host(`*.a.b`)", json!([[["*.a.b"], [{ "hostRegex": r"[^.]+\.a\.b" }]]])),
            ("Host(`a.b`) && HostSNI(`*`)", json!([[["a.b"], any], "unsupported matcher HostSNI"])),
            (
                "(Host(`a.b`) && Path(`/x`)",
                json!([[["a.b"], [{ "path": { "exact": "/x" } }]], "unclosed parenthesis"]),
            ),
        ] {
            assert_eq!(shown(rule), expected, "{rule}");
        }
    }
}
