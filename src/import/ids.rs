//! The ids of translated rules.

use std::collections::BTreeSet;

const MAX_ID_BYTES: usize = 128;

/// Appends a named port to the name of a rule, as in `shop.at-internal`. A route that moves to
/// another port therefore gets a new rule, and no rule changes its port between versions.
pub(super) fn at_port(name: &str, port: Option<&str>) -> String {
    port.map_or_else(|| name.to_owned(), |port| format!("{name}.at-{port}"))
}

/// Strips the port suffix from an id. The result is the same for all ports of a route.
pub fn without_port<'a>(id: &'a str, port: Option<&str>) -> &'a str {
    id.trim_suffix(&at_port("", port))
}

/// Derives a unique rule id from `name`, and adds it to `taken`. The result is deterministic. If
/// two names map to the same id, the later one gets a hash as a suffix.
pub(super) fn id(prefix: &str, name: &str, taken: &mut BTreeSet<String>) -> String {
    let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-._".contains(c);
    let lower = format!("{prefix}{name}").to_ascii_lowercase();
    let text: String = lower.chars().map(|c| if fits(c) { c } else { '-' }).collect();
    let text = text.trim_matches(['-', '.', '_']);

    let hash = || blake3::hash(name.as_bytes()).to_hex()[..8].to_owned();
    let mut id = match text.len() {
        0 => format!("rule-{}", hash()),
        1..=MAX_ID_BYTES => text.to_owned(),
        _ => format!("{}-{}", &text[..MAX_ID_BYTES - 9], hash()),
    };

    if taken.contains(&id) {
        id = format!("{}-{}", &id[..id.len().min(MAX_ID_BYTES - 9)], hash());
    }
    let mut number = 2;
    while !taken.insert(id.clone()) {
        id = format!("{}.{number}", &id[..id.len().min(MAX_ID_BYTES - 6)]);
        number += 1;
    }

    id
}

/// Returns the common start of the ids of all names that begin with `name` and a dot.
pub(super) fn start_of_ids(prefix: &str, name: &str) -> String {
    let mut start = id(prefix, name, &mut BTreeSet::new()) + ".";
    // A hash may replace the rest of a long id.
    start.truncate(MAX_ID_BYTES - 9);
    start
}

#[cfg(test)]
mod tests {
    use tradewind_model::ids::RuleId;

    use super::*;

    #[test]
    fn generated_rule_ids_are_valid_unique_and_stable() {
        let mut taken = BTreeSet::new();
        let long = "x".repeat(300);
        let names =
            ["Shop@docker", "shop-docker", "shop docker", "shop docker", "--", &long, "_a_"];

        let ids: Vec<String> = names.iter().map(|name| id("", name, &mut taken)).collect();

        assert_eq!(ids[0], "shop-docker");
        assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), names.len(), "{ids:?}");
        assert!(ids.iter().all(|id| RuleId::parse(id).is_some()), "{ids:?}");
        assert_eq!(id("", "Shop@docker", &mut BTreeSet::new()), ids[0]);
    }
}
