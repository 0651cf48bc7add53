//! Reads `pool`, `targets[].pool` and `home`.
//!
//! A pool rule has targets and nothing else. An entry of `targets` that names a pool has only the
//! settings that apply to the pool as a whole.

use tradewind_model::limits::TARGET_WEIGHT;
use tradewind_model::rule::pool::{Home, POOLS_PER_RULE, PoolEntry, PoolName};

use crate::syntax::problems::{Findings, InvalidValue, ProblemCode};
use crate::syntax::section::Section;
use crate::syntax::text;

/// The highest value of `priority`.
const MAX_PRIORITY: u32 = 7;

/// Reads the name in `pool`, and refuses every field beside it except `targets`.
pub(super) fn pool(data: &mut Section<'_>, findings: &mut Findings) -> Option<PoolName> {
    for key in data.other_keys(&["pool", "targets"]) {
        let error = InvalidValue::new("a rule with `pool` can only have targets")
            .code(ProblemCode::Conflict);
        let hint = "move this setting to the rules that reference the pool with targets: [{ pool: \
                    NAME }]";
        findings.add(&data.pointer_to(key), error.hint(hint));
    }

    let mut section = data.section("pool", findings)?;
    section.require("name", findings);
    section.read("name", text::pool_name, findings)
}

/// Refuses `pool` and `group` on a target inside a pool.
pub(super) fn check_member(target: &Section<'_>, findings: &mut Findings) {
    for (key, detail, hint) in [
        (
            "pool",
            "a pool cannot contain another pool",
            "list both pools in the rule that uses them",
        ),
        ("group", "all targets in a pool belong to the same group", "use one pool for each group"),
    ] {
        if target.has(key) {
            let error = InvalidValue::new(detail).code(ProblemCode::Conflict).hint(hint);
            findings.add(&target.pointer_to(key), error);
        }
    }
}

/// Reads an entry of `targets` that names a pool, and appends it to `entries`. `position` is the
/// number of targets before it.
pub(super) fn add_entry(
    target: &mut Section<'_>,
    position: usize,
    entries: &mut Vec<PoolEntry>,
    findings: &mut Findings,
) {
    if target.choice(&["url", "pool"], findings).is_none() {
        return;
    }

    // Refuse the settings that belong to single targets.
    for key in target.other_keys(&["pool", "weight", "priority", "capacity"]) {
        let detail = "an entry with `pool` can only have `weight`, `priority` and `capacity`";
        let error = InvalidValue::new(detail);
        let hint = match key {
            "group" => "remove `group`; targets are already grouped by pool",
            _ => "set this key on the individual targets, in the rules that populate the pool",
        };
        findings.add(&target.pointer_to(key), error.code(ProblemCode::Conflict).hint(hint));
    }

    let weight = target.whole("weight", 0..=TARGET_WEIGHT, findings).unwrap_or(1);
    let priority = target.whole("priority", 0..=MAX_PRIORITY, findings);
    let priority = priority.and_then(|priority| u8::try_from(priority).ok()).unwrap_or(0);
    let capacity = super::balance::capacity(target, findings);
    let Some(name) = target.read("pool", text::pool_name, findings) else { return };

    // Add the entry, unless it is a duplicate or one too many.
    if entries.iter().any(|entry| entry.name == name) {
        let detail = format!("the rule already uses the pool {name}");
        findings.note(&target.pointer_to("pool"), ProblemCode::Duplicate, detail);
    } else if entries.len() >= POOLS_PER_RULE {
        let detail = format!("a rule can use at most {POOLS_PER_RULE} pools");
        findings.note(&target.pointer_to("pool"), ProblemCode::TooLarge, detail);
    } else {
        entries.push(PoolEntry { name, weight, priority, capacity, position });
    }
}

pub(super) fn home(data: &mut Section<'_>, findings: &mut Findings) -> Option<Home> {
    let region = |name: &str| text::label(name).map(|name| name.to_ascii_lowercase());
    let region = data.read("home", region, findings)?;
    Some(Home { region: region.into(), is_here: false })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tradewind_model::rule::Action;

    use crate::documents::document::{decode_rule_data, rules_from_yaml_or_json};

    const URL: &str = "url: 'http://10.0.0.1'";

    /// The problems of a rule; empty if it is valid.
    fn problems(data: &str) -> String {
        let parsed = rules_from_yaml_or_json(&format!("{{ id: a, data: {{ {data} }} }}"));
        parsed.err().map(|problems| problems.to_string()).unwrap_or_default()
    }

    #[test]
    fn pool_allows_only_valid_name_and_targets() {
        let named = |length: usize| format!("pool: {{ name: {} }}", "a".repeat(length));
        assert_eq!(problems(&named(253)), "");
        assert_eq!(problems(&format!("pool: {{ name: a/b }}, targets: [{{ {URL} }}]")), "");
        for (invalid, cause) in [
            (named(254), "1 to 253"),
            ("pool: {}".to_owned(), "is required"),
            ("pool: { name: Prod }".to_owned(), "did you mean \"prod\"?"),
            ("pool: { name: 'prod/*' }".to_owned(), "not a valid pool name"),
            ("pool: { name: a }, match: { hosts: [a] }".to_owned(), "can only have targets"),
            ("pool: { name: a }, respond: {}".to_owned(), "can only have targets"),
            ("pool: { name: a }, home: fra".to_owned(), "can only have targets"),
            ("pool: { name: a }, targets: [{ pool: b }]".to_owned(), "another pool"),
            (format!("pool: {{ name: a }}, targets: [{{ {URL}, group: b }}]"), "same group"),
        ] {
            let found = problems(&invalid);
            assert!(found.contains(cause), "{invalid}: {found}");
        }
    }

    #[test]
    fn empty_pool_round_trips() {
        let text = "{ id: a, data: { pool: { name: a }, targets: [] } }";
        let parsed = rules_from_yaml_or_json(text).unwrap().remove(0);
        assert_matches!(&parsed.rule.action, Action::Pool(pool) if pool.targets.is_empty());
        assert_eq!(decode_rule_data(&parsed.data).unwrap(), parsed.rule);
    }

    #[test]
    fn invalid_pool_references_are_rejected() {
        let pools = |count: usize| {
            let entries: Vec<String> = (0..count).map(|n| format!("{{ pool: p{n} }}")).collect();
            format!("targets: [{}]", entries.join(","))
        };

        assert_eq!(problems(&pools(64)), "");
        let mixed = format!("targets: [{{ pool: a, weight: 0, priority: 7 }}, {{ {URL} }}]");
        assert_eq!(problems(&format!("{mixed}, home: FRA")), "");

        for (invalid, cause) in [
            (pools(65), "at most 64 pools"),
            ("targets: []".to_owned(), "empty target list"),
            (format!("targets: [{{ pool: a, {URL} }}]"), "only one of url, pool"),
            ("targets: [{ pool: a }, { pool: a }]".to_owned(), "already uses the pool a"),
            ("targets: [{ pool: a, region: fra }]".to_owned(), "only have `weight`, `priority`"),
            ("targets: [{ pool: a, priority: 8 }]".to_owned(), "from 0 to 7"),
        ] {
            let found = problems(invalid.as_str());
            assert!(found.contains(cause), "{invalid}: {found}");
        }
    }
}
