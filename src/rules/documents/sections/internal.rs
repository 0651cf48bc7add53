//! Reads `internal`, and checks the rules that delegate requests to internal rules.
//!
//! An internal rule is stored with a host that no client requests. Without a host, a program that
//! does not know the field, such as an API client, would take it for a rule of every host.

use tradewind_model::limits::NAMED_RULES;
use tradewind_model::rule::{Action, Filter, HostPattern, Internal, Rule};

use crate::filters::delegation::Delegation;
use crate::filters::kinds::replay::DEFAULT_BUFFER_BYTES;
use crate::filters::{self, Mirror};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode};
use crate::syntax::section::Section;
use crate::syntax::text::rule_id;
use crate::syntax::tree::Tree;

const PLACEHOLDER_HOST: &str = "internal.tradewind.invalid";
/// The fields of an internal rule. All other settings come from the rule that uses it.
const FIELDS: [&str; 13] = [
    "internal",
    "targets",
    "filters",
    "balance",
    "timeouts",
    "retry",
    "health",
    "limits",
    "nodes",
    "notify",
    "hostHeader",
    "waitForTarget",
    "connections",
];
/// The filters of an internal rule.
const FILTERS: [&str; 3] = ["targetTls", "requestHeaders", "groupHeaders"];
/// The fields that apply to a rule's own targets, and that its cells do not inherit.
const FOR_OWN_TARGETS: [&str; 5] =
    ["balance", "health", "hostHeader", "waitForTarget", "connections"];

/// Makes `rule` internal if its document says so, and refuses the settings that it cannot have.
pub(super) fn read(data: &mut Section<'_>, rule: &mut Rule, findings: &mut Findings) {
    let Some(mut section) = data.section("internal", findings) else { return };
    if !section.has_content("from") {
        let error = InvalidValue::new("must list at least one rule");
        findings.add(&section.pointer_to("from"), error.hint("list the rules that use this one"));
    }
    let from = section.read_list("from", NAMED_RULES, rule_id, findings).into_iter().collect();
    rule.internal = Some(Box::new(Internal { from }));
    rule.hosts = vec![HostPattern::Exact(PLACEHOLDER_HOST.to_owned())];

    let mut refused = filters::pointers(data, |it| !FILTERS.contains(&it.name));
    refused.extend(data.other_keys(&FIELDS).into_iter().map(|key| data.pointer_to(key)));
    if rule.limits.max_request_body.is_some() {
        refused.push(data.pointer_to("limits") + "/maxRequestBody");
    }
    for (index, filter) in rule.filters.iter().enumerate() {
        if let Filter::Conditional(_) = filter {
            refused.push(format!("{}/{index}/when", data.pointer_to("filters")));
        }
    }

    for at in refused {
        let error =
            InvalidValue::new("cannot be used in an internal rule").code(ProblemCode::Conflict);
        findings.add(
            &at,
            error.hint("remove it; requests get these settings from the rule that matches them"),
        );
    }
}

/// Refuses filters that could take a request to a cell other than its own, and settings for targets
/// that the rule does not have. Raises the default buffer of a rule with `replay`.
pub(super) fn check_delegation(data: &Section<'_>, rule: &mut Rule, findings: &mut Findings) {
    let Some(delegation) = Delegation::of(rule) else { return };
    let mut refuse = |name: &str, detail: &str, hint: &str| {
        for at in filters::pointers(data, |kind| kind.name == name) {
            findings.add(&at, InvalidValue::new(detail).code(ProblemCode::Conflict).hint(hint));
        }
    };

    if rule.filters.iter().filter_map(Filter::settings::<Delegation>).count() > 1 {
        let detail = "cannot be combined with dispatch, because a replay could reach another cell";
        refuse("replay", detail, "remove one of the two filters");
    }
    let mut mirrors = rule.filters.iter().filter_map(|it| it.parts().0.settings::<Mirror>());
    if mirrors.any(|mirror| delegation.has_cell(&mirror.rule)) {
        let detail = "would send the requests of all cells to one of the rules of dispatch";
        refuse("mirror", detail, "mirror to a rule that is not a cell");
    }

    if matches!(rule.action, Action::Forward(_)) && !data.has("targets") {
        let fields = FOR_OWN_TARGETS.into_iter().filter(|key| data.has(key));
        let fields = fields.map(|key| data.pointer_to(key));
        for at in fields.chain(filters::pointers(data, |kind| kind.name == "targetTls")) {
            let error = InvalidValue::new("has no effect in a rule without targets");
            let hint = "move this setting to the internal rules of dispatch";
            findings.add(&at, error.code(ProblemCode::Conflict).hint(hint));
        }
    }

    if delegation.replay_headers().is_some() {
        rule.buffering.request.get_or_insert(DEFAULT_BUFFER_BYTES);
    }
}

/// Returns the document of an internal rule in the form in which it is stored.
pub(in crate::documents) fn with_placeholder(document: &Tree) -> Option<Tree> {
    let Tree::Map(entries) = document else { return None };
    document.get("internal")?;

    let matching = ("match".to_owned(), placeholder());
    Some(Tree::Map([matching].into_iter().chain(entries.iter().cloned()).collect()))
}

/// Undoes `with_placeholder`.
pub(in crate::documents) fn remove_placeholder(stored: &mut Tree) {
    if stored.get("internal").is_some()
        && let Tree::Map(entries) = stored
    {
        entries.retain(|(key, value)| key != "match" || *value != placeholder());
    }
}

fn placeholder() -> Tree {
    Tree::entry("hosts", Tree::List(vec![Tree::text(PLACEHOLDER_HOST)]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::document::{
        ParsedRule, decode_rule_data, rule_from_proto, rule_to_proto, rule_to_yaml,
        rules_from_yaml_or_json,
    };
    use crate::documents::named_hosts::NamedHosts;

    fn read(data: &str) -> Result<ParsedRule, Vec<String>> {
        let text = format!("id: a\ndata: {{ targets: ['http://10.0.0.1'], {data} }}");
        let rules = rules_from_yaml_or_json(&text);
        let rules =
            rules.map_err(|all| Vec::from_iter(all.list().iter().map(|it| it.pointer.clone())));
        rules.map(|mut rules| rules.remove(0))
    }

    #[test]
    fn placeholder_host_is_stored_but_never_shown() {
        let parsed = read("internal: { from: [b] }").unwrap();
        let shown = rule_to_yaml(&parsed.id, &parsed.data).unwrap();

        assert_eq!(
            NamedHosts::of_newest(&parsed.data).patterns,
            [HostPattern::Exact(PLACEHOLDER_HOST.into())]
        );
        assert!(!shown.contains("match"), "{shown}");
        assert_eq!(decode_rule_data(&parsed.data).unwrap(), parsed.rule);
        assert_eq!(rules_from_yaml_or_json(&shown).unwrap()[0], parsed);

        let mut sent = rule_to_proto(&parsed.id, &parsed.data).unwrap();
        assert_eq!(rule_from_proto(sent.clone()).unwrap(), parsed);
        sent.data.as_mut().unwrap().internal = None;
        let hosts = rule_from_proto(sent).unwrap().rule.hosts;
        assert!(
            !hosts.is_empty(),
            "a client that drops the field turns it into a rule for every host"
        );
    }

    #[test]
    fn settings_that_would_be_ignored_or_leak_are_refused() {
        let internal = "internal: { from: [b] }";
        let dispatch = "{ dispatch: { by: { header: a }, rules: { a: b } } }";
        let when = "when: [{ methods: [POST] }]";

        for (data, at) in [
            ("internal: {}".to_owned(), "internal/from"),
            (format!("{internal}, match: {{ hosts: [a.test] }}"), "match"),
            (format!("{internal}, limits: {{ maxRequestBody: 1MiB }}"), "limits/maxRequestBody"),
            (format!("{internal}, filters: [{dispatch}]"), "filters/0/dispatch"),
            (
                format!(
                    "{internal}, filters: [{{ groupHeaders: {{ group: a, remove: [b] }}, {when} }}]"
                ),
                "filters/0/when",
            ),
            (format!("filters: [{dispatch}, {{ replay: {{}} }}]"), "filters/1/replay"),
            (format!("filters: [{dispatch}, {{ mirror: {{ rule: b }} }}]"), "filters/1/mirror"),
            (format!("filters: [{{ replay: {{}}, {when} }}]"), "filters/0"),
            (
                "filters: [{ replay: { header: tradewind-x } }]".to_owned(),
                "filters/0/replay/header",
            ),
            (
                "filters: [{ dispatch: { by: { header: a }, rules: {} } }]".to_owned(),
                "filters/0/dispatch/rules",
            ),
        ] {
            assert_eq!(read(&data).unwrap_err(), [format!("/data/{at}")], "{data}");
        }
    }

    #[test]
    fn rule_with_only_cells_refuses_settings_for_its_own_targets() {
        let read = |more: &str| {
            let dispatch = "{ dispatch: { by: { header: a }, rules: { a: b } } }";
            rules_from_yaml_or_json(&format!("id: a\ndata: {{ filters: [{dispatch}], {more} }}"))
        };

        let parsed = read("timeouts: { request: 5s }").unwrap().remove(0);
        assert_eq!(parsed.rule.action, Action::Forward(Vec::new()));
        assert_eq!(decode_rule_data(&parsed.data).unwrap(), parsed.rule);

        let problems = read("waitForTarget: 5s").unwrap_err();
        assert_eq!(problems.list()[0].pointer, "/data/waitForTarget");
    }

    #[test]
    fn dispatch_takes_up_to_1024_values() {
        let with_values = |count: usize| {
            let rules = String::from_iter((0..count).map(|number| format!("t{number}: b, ")));
            read(&format!(
                "filters: [{{ dispatch: {{ by: {{ header: a }}, rules: {{ {rules} }} }} }}]"
            ))
        };

        assert!(with_values(NAMED_RULES).is_ok());
        assert!(with_values(NAMED_RULES + 1).is_err());
    }
}
