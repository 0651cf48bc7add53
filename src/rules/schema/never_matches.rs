//! Refuses conditions that are well-formed but cannot match what their author meant, mostly because
//! they use another proxy's syntax. Each error suggests a correction.
//!
//! These checks apply only to new rules. A rule that was accepted before stays in force, because
//! its other conditions may match.

use tradewind_routing::matching::expression;

use crate::schema::problems::{InvalidValue, quoted};

/// Refuses `_`, which other proxies use for any host.
pub(crate) fn host(text: &str) -> Result<(), InvalidValue> {
    match text {
        "_" => {
            Err(InvalidValue::new("\"_\" is the name of no host")
                .hint("leave hosts out for any host"))
        }
        _ => Ok(()),
    }
}

/// Refuses the words that other proxies use for any method.
pub(crate) fn method(text: &str) -> Result<(), InvalidValue> {
    match text {
        "*" | "ANY" | "ALL" => Err(InvalidValue::new(format!("{text:?} is the name of no method"))
            .hint("leave methods out for any method")),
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
    let flaw = InvalidValue::new(format!("{} would match only these characters", quoted(text)));
    if index + 1 == segments.len() && matches!(segments[index], "*" | "**") {
        let prefix = segments[..index].join("/");
        let prefix = if prefix.is_empty() { "/" } else { &prefix };
        return Err(flaw.hint(format!("write prefix: {prefix}, which covers all paths below it")));
    }
    Err(flaw.hint("write a regex with [^/]+ for a segment and .* for any rest"))
}

/// Refuses an expression that matches no path, or that was written to match only the start of a
/// path.
pub(crate) fn regex(text: &str) -> Result<(), InvalidValue> {
    if !expression::can_match_a_path(text) {
        let flaw = InvalidValue::new(format!("{} matches no path", quoted(text)));
        return Err(flaw.hint("it has to match the whole path: begin it with / or .*"));
    }

    // Refuse an expression such as `^/api`, which was meant as a prefix. One that ends in `$` or in
    // a repetition is assumed to be meant for the whole path.
    let is_open = text.starts_with('^') && !text.ends_with(['$', '*', '+', '?', '}']);
    if is_open {
        let flaw = InvalidValue::new(format!("{} has to match the whole path", quoted(text)));
        let longer = format!("{}.*", &text[1..]);
        return Err(flaw.hint(format!("write {longer} for all paths that begin so")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::wire::document::{
        decode_rule_data, rule_data_from_json, rule_data_to_json, rules_from_yaml_or_json,
    };

    #[test]
    fn unmatchable_condition_is_rejected_with_hint() {
        for (matching, at, correction) in [
            ("any: [{ path: { prefix: '/api/*' } }]", "any/0/path/prefix", "write prefix: /api,"),
            ("any: [{ path: { exact: '/**' } }]", "any/0/path/exact", "write prefix: /,"),
            ("any: [{ path: { prefix: '/a/{id}/b' } }]", "any/0/path/prefix", "[^/]+"),
            ("any: [{ path: { prefix: '/img*' } }]", "any/0/path/prefix", ".* for any rest"),
            ("any: [{ methods: ['*'] }]", "any/0/methods/0", "leave methods out"),
            ("any: [{ methods: [GET, ANY] }]", "any/0/methods/1", "leave methods out"),
            ("hosts: ['_']", "hosts/0", "leave hosts out"),
            ("hosts: ['*']", "hosts/0", "leave hosts out"),
            ("any: [{ path: { regex: '^/img' } }]", "any/0/path/regex", "write /img.* for all"),
            ("any: [{ path: { regex: '\\.png$' } }]", "any/0/path/regex", "begin it with / or .*"),
            ("any: [{ path: { regex: 'img/.*' } }]", "any/0/path/regex", "begin it with / or .*"),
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
