//! Refuses conditions that are well-formed but cannot match what their author meant, mostly because
//! they use another proxy's syntax. Each error suggests a correction.
//!
//! These checks apply only to new rules. A rule that was accepted before stays active, because its
//! other conditions may match.

use tradewind_matching::expression;

use crate::syntax::problems::{InvalidValue, quoted};

/// Refuses `_`, which other proxies use for any host.
pub(crate) fn host(text: &str) -> Result<(), InvalidValue> {
    match text {
        "_" => Err(InvalidValue::new("\"_\" is not a valid host name")
            .hint("omit `hosts` to match any host")),
        _ => Ok(()),
    }
}

/// Refuses the words that other proxies use for any method.
pub(crate) fn method(text: &str) -> Result<(), InvalidValue> {
    match text {
        "*" | "ANY" | "ALL" => Err(InvalidValue::new(format!("{text:?} is not an HTTP method"))
            .hint("omit `methods` to match any method")),
        _ => Ok(()),
    }
}

/// Refuses a prefix or an exact path that has a wildcard or a `{parameter}` as a segment.
pub(crate) fn path(text: &str) -> Result<(), InvalidValue> {
    let stands_for_any = |segment: &str| {
        let is_parameter = segment.starts_with('{') && segment.ends_with('}');
        segment.starts_with('*') || segment.ends_with('*') || is_parameter
    };
    let Some(index) = text.split('/').position(stands_for_any) else { return Ok(()) };

    let segments: Vec<&str> = text.split('/').collect();
    let error =
        InvalidValue::new(format!("{} would be matched literally, not as a pattern", quoted(text)));
    if index + 1 == segments.len() && matches!(segments[index], "*" | "**") {
        let prefix = segments[..index].join("/");
        let prefix = if prefix.is_empty() { "/" } else { &prefix };
        return Err(error.hint(format!("use prefix: {prefix}, which matches all paths below it")));
    }
    Err(error.hint("use a regex, with [^/]+ for one segment and .* for the rest of the path"))
}

/// Refuses an expression that matches no path, or that was written to match only the start of a
/// path.
pub(crate) fn regex(text: &str) -> Result<(), InvalidValue> {
    if !expression::can_match_a_path(text) {
        let error = InvalidValue::new(format!("{} cannot match any path", quoted(text)));
        return Err(error.hint("the regex must match the whole path; start it with / or .*"));
    }

    // Refuse an expression such as `^/api`, which was meant as a prefix. One that ends in `$` or in
    // a repetition is assumed to be meant for the whole path.
    let is_open = text.starts_with('^') && !text.ends_with(['$', '*', '+', '?', '}']);
    if is_open {
        let error = InvalidValue::new(format!("{} must match the whole path", quoted(text)));
        let longer = format!("{}.*", &text[1..]);
        return Err(error.hint(format!("use {longer} to match all paths with this prefix")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::documents::document::{
        decode_rule_data, rule_data_from_json, rule_data_to_json, rules_from_yaml_or_json,
    };

    #[test]
    fn unmatchable_condition_is_rejected_with_hint() {
        for (matching, at, correction) in [
            ("any: [{ path: { prefix: '/api/*' } }]", "any/0/path/prefix", "use prefix: /api,"),
            ("any: [{ path: { exact: '/**' } }]", "any/0/path/exact", "use prefix: /,"),
            ("any: [{ path: { prefix: '/a/{id}/b' } }]", "any/0/path/prefix", "[^/]+"),
            ("any: [{ path: { prefix: '/img*' } }]", "any/0/path/prefix", ".* for the rest"),
            ("any: [{ methods: ['*'] }]", "any/0/methods/0", "omit `methods`"),
            ("any: [{ methods: [GET, ANY] }]", "any/0/methods/1", "omit `methods`"),
            ("hosts: ['_']", "hosts/0", "omit `hosts`"),
            ("hosts: ['*']", "hosts/0", "omit `hosts`"),
            ("any: [{ path: { regex: '^/img' } }]", "any/0/path/regex", "use /img.* to match"),
            ("any: [{ path: { regex: '\\.png$' } }]", "any/0/path/regex", "start it with / or .*"),
            ("any: [{ path: { regex: 'img/.*' } }]", "any/0/path/regex", "start it with / or .*"),
        ] {
            let text = format!("{{ id: a, data: {{ match: {{ {matching} }}, respond: {{}} }} }}");
            let problems = rules_from_yaml_or_json(&text).unwrap_err();
            let [problem] = problems.list() else { panic!("{problems}") };
            assert_eq!(problem.pointer, format!("/data/match/{at}"));
            assert!(problem.to_string().contains(correction), "{problem}");
        }
    }

    #[test]
    fn unusual_but_matchable_paths_are_accepted() {
        for good in ["/v1/items:batch", "/a*b", "/~user", "/{id"] {
            assert!(super::path(good).is_ok(), "{good}");
        }
        for good in ["^/v[0-9]+$", "^/a/.*", "/img", ".*\\.png", "(?i)/a|/b", "[/]a", "^/a{2}"] {
            assert!(super::regex(good).is_ok(), "{good}");
        }
    }

    #[test]
    fn previously_accepted_unmatchable_rule_still_loads() {
        let any = json!([{ "methods": ["*"] }, { "path": { "regex": "^/img" } }]);
        let data = json!({ "match": { "hosts": ["_"], "any": any }, "respond": {} });
        let accepted = rule_data_from_json("a", &data).unwrap();
        assert_eq!(decode_rule_data(&accepted.data).unwrap(), accepted.rule);
        assert_eq!(rule_data_to_json(&accepted.data).unwrap(), data);
    }
}
