//! Reads `balance`, and the fields `priority` and `leaving` of targets.
//!
//! Invariant: every entry of `balance.regions` applies to some node. Unless the rule has pools, the
//! entry also allows that node at least one target.

use std::borrow::Cow;
use std::num::NonZeroU32;
use std::time::Duration;

use tradewind_model::limits::{MAX_PRIORITY, REGION_STEPS, SELECTORS, TARGET_CAPACITY};
use tradewind_model::rule::balance::{
    Balance, BalanceOptions, HashKey, RegionName, RegionPreference, SameSite, Sticky,
};
use tradewind_model::rule::target::Target;
use tradewind_model::words;

use crate::documents::sections::policies::deadline;
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::quantity::Percent;
use crate::syntax::section::{Normal, Section};
use crate::syntax::text;
use crate::syntax::tree::Tree;

/// The longest path of a sticky cookie. Browsers ignore longer cookie attributes (RFC 6265bis,
/// section 5.6).
const COOKIE_PATH_BYTES: usize = 1024;

/// Reads `balance`. Returns the policy, the options and `boundedLoad`.
pub(super) fn read(
    data: &mut Section<'_>,
    findings: &mut Findings,
) -> (Balance, Option<Box<BalanceOptions>>, bool) {
    let Some(mut section) = data.section("balance", findings) else {
        return (Balance::default(), None, false);
    };

    let balance = policy(&mut section, findings);
    let options = BalanceOptions {
        regions: regions(&mut section, findings),
        spill_below: section.read("spillBelow", Percent::parse, findings).map(Percent::ratio),
        sticky: sticky(&mut section, findings),
    };
    if options.sticky.is_some() && matches!(balance, Balance::Hash(_)) {
        let error =
            InvalidValue::new("cannot be combined with policy: hash").code(ProblemCode::Conflict);
        let hint = "the sticky cookie already keeps clients on their targets; remove \
                    `policy` and `hash`";
        findings.add(&section.pointer_to("sticky"), error.hint(hint));
    }

    let has_bounded_load = section.flag("boundedLoad", findings).unwrap_or(false);
    if has_bounded_load && !section.has("hash") {
        let error = InvalidValue::new("requires policy: hash").code(ProblemCode::Conflict);
        let hint = "remove `boundedLoad`, or balance by load with policy: least_requests";
        findings.add(&section.pointer_to("boundedLoad"), error.hint(hint));
    }

    (balance, (options != BalanceOptions::default()).then(|| Box::new(options)), has_bounded_load)
}

/// Reads `priority` and `leaving` of a target.
pub(super) fn rank(target: &Section<'_>, findings: &mut Findings) -> (u8, bool) {
    let priority = target.whole("priority", 0..=u32::from(MAX_PRIORITY), findings);
    let priority = priority.and_then(|priority| u8::try_from(priority).ok());
    (priority.unwrap_or(0), target.flag("leaving", findings).unwrap_or(false))
}

/// Reads the `capacity` of a target or of a pool's members.
pub(super) fn capacity(target: &mut Section<'_>, findings: &mut Findings) -> Option<NonZeroU32> {
    target.whole("capacity", 1..=TARGET_CAPACITY, findings).and_then(NonZeroU32::new)
}

/// Refuses entries of `balance.regions` that apply to no node, or leave their nodes without a target.
pub(super) fn check_regions(
    data: &Section<'_>,
    entries: &[RegionPreference],
    targets: &[Target],
    findings: &mut Findings,
) {
    let has_pools = matches!(
        data.tree("targets"),
        Some(Tree::List(items)) if items.iter().any(|item| item.get("pool").is_some())
    );

    for (index, entry) in entries.iter().enumerate() {
        // Find the regions whose nodes no earlier entry has taken.
        let earlier = &entries[..index];
        let is_new = |region: &&String| RegionPreference::of_node(earlier, region).is_none();
        let from: Vec<&String> = entry.from.iter().filter(is_new).collect();

        let allows = |node: &str, target: &Target| entry.step(node, &target.region).is_some();
        let lacks_target = |node: &&&String| !targets.iter().any(|target| allows(node, target));
        let is_shadowed = earlier.iter().any(|earlier| earlier.from.is_empty())
            || from.is_empty() && !entry.from.is_empty();

        // Report the entry if it applies to no node, or allows no target. The targets of pools are
        // not known here.
        let error = if is_shadowed {
            InvalidValue::new("is shadowed by earlier entries that match the same nodes")
                .hint("the first matching entry wins; move this entry up")
        } else if has_pools {
            continue;
        } else if let Some(node) = from.iter().find(lacks_target) {
            InvalidValue::new(format!("excludes all targets for nodes in {node}"))
                .hint(NO_TARGET_HINT)
        } else if from.is_empty() && !targets.iter().any(|target| allows(&target.region, target)) {
            InvalidValue::new("excludes all targets for all nodes").hint(NO_TARGET_HINT)
        } else {
            continue;
        };

        let at = format!("{}/regions/{index}", data.pointer_to("balance"));
        findings.add(&at, error.code(ProblemCode::Conflict));
    }
}

const NO_TARGET_HINT: &str =
    "add a target's region to `use`; a target without `region` only matches `any`";

fn policy(section: &mut Section<'_>, findings: &mut Findings) -> Balance {
    let policy = section.read("policy", Policy::read, findings);
    let hash = hash_key(section, findings);
    if policy == Some(Policy::Hash) {
        section.require("hash", findings);
    } else if section.has("hash") && (policy.is_some() || !section.has("policy")) {
        let error = InvalidValue::new("requires policy: hash").code(ProblemCode::Conflict);
        findings.add(&section.pointer_to("hash"), error);
    }

    match policy {
        None => Balance::default(),
        Some(Policy::Latency) => Balance::Latency,
        Some(Policy::LeastRequests) => Balance::LeastRequests,
        Some(Policy::RoundRobin) => Balance::RoundRobin,
        Some(Policy::First) => Balance::First,
        // The default never takes effect, because a missing `hash` has already been reported as a
        // problem.
        Some(Policy::Hash) => hash.map_or_else(Balance::default, Balance::Hash),
    }
}

words! {
    /// A value of `balance.policy`.
    pub(crate) enum Policy {
        Latency = "latency",
        LeastRequests = "least_requests",
        RoundRobin = "round_robin",
        First = "first",
        Hash = "hash",
    }
}

impl Policy {
    fn read(text: &str) -> Result<Policy, InvalidValue> {
        Policy::parse(text).ok_or_else(|| {
            let names = Policy::ALL.map(Policy::as_str);
            let detail = format!("{} is not one of {}", quoted(text), names.join(", "));
            let error = InvalidValue::new(detail);
            if ["ip_hash", "source"].contains(&text) {
                return error.hint("use policy: hash, hash: { clientIp: true }");
            }

            let others = [
                ("least_conn", "least_requests"),
                ("p2c", "least_requests"),
                ("least_time", "latency"),
                ("wrr", "round_robin"),
                ("failover", "first"),
            ];
            error.suggest(text, &names, &others)
        })
    }
}

impl Normal for Policy {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.as_str())
    }
}

fn hash_key(balance: &mut Section<'_>, findings: &mut Findings) -> Option<HashKey> {
    let mut section = balance.section("hash", findings)?;
    match section.only_field(findings)? {
        "header" => section.read("header", text::header_name, findings).map(HashKey::Header),
        "cookie" => section.read("cookie", text::cookie_name, findings).map(HashKey::Cookie),
        key => section.only_true(key, findings).map(|()| HashKey::ClientIp),
    }
}

fn regions(balance: &mut Section<'_>, findings: &mut Findings) -> Vec<RegionPreference> {
    let mut entries = Vec::new();
    for element in balance.elements("regions", SELECTORS, findings) {
        let Some(mut entry) = element.open(findings) else { continue };
        let from = entry.read_list("from", SELECTORS, node_region, findings);

        entry.require("use", findings);
        let steps = entry.read_lists("use", REGION_STEPS, SELECTORS, region_name, findings);
        entries.push(RegionPreference { from, steps });
    }

    entries
}

fn node_region(text: &str) -> Result<String, InvalidValue> {
    match region_name(text)? {
        RegionName::Named(region) => Ok(region),
        RegionName::Own | RegionName::Any => {
            let error = InvalidValue::new(format!("{} is not a region name", quoted(text)));
            Err(error.hint("omit `from` to match all nodes"))
        }
    }
}

fn region_name(text: &str) -> Result<RegionName, InvalidValue> {
    text::label(text).map(|label| RegionName::of(&label))
}

impl Normal for RegionName {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.as_str())
    }
}

fn sticky(balance: &mut Section<'_>, findings: &mut Findings) -> Option<Sticky> {
    let mut section = balance.section("sticky", findings)?;
    section.require("cookie", findings);
    let cookie = section.read("cookie", text::cookie_name, findings);
    let max_age = section.read("maxAge", max_age, findings);
    let path = section.read("path", cookie_path, findings).unwrap_or_else(|| String::from("/"));
    let same_site = section.read("sameSite", same_site, findings).unwrap_or(SameSite::Lax);

    let cookie = cookie?;
    if cookie.to_ascii_lowercase().starts_with("__host-") && path != "/" {
        let error = InvalidValue::new("browsers only accept a __Host- cookie if its path is /");
        let error = error.code(ProblemCode::Conflict).hint("omit `path`");
        findings.add(&section.pointer_to("path"), error);
    }

    Some(Sticky { cookie, max_age, path, same_site })
}

fn max_age(text: &str) -> Result<Duration, InvalidValue> {
    let age = deadline(text)?;
    if age.subsec_nanos() == 0 {
        return Ok(age);
    }
    Err(InvalidValue::new(format!("{} is not a whole number of seconds", quoted(text))))
}

fn cookie_path(text: &str) -> Result<String, InvalidValue> {
    let path = text::target_path(text)?;
    if path.contains([';', '?']) {
        let detail = "contains a \";\" or a \"?\", which is not allowed in a cookie path";
        return Err(InvalidValue::new(format!("{} {detail}", quoted(text))));
    }
    if path.len() > COOKIE_PATH_BYTES {
        let error =
            InvalidValue::new(format!("a cookie path must not exceed {COOKIE_PATH_BYTES} bytes"));
        return Err(error.code(ProblemCode::TooLarge));
    }
    Ok(path)
}

fn same_site(text: &str) -> Result<SameSite, InvalidValue> {
    SameSite::parse(&text.to_ascii_lowercase()).ok_or_else(|| {
        let names = SameSite::ALL.map(SameSite::as_str);
        let error =
            InvalidValue::new(format!("{} is not one of {}", quoted(text), names.join(", ")));
        error.suggest(text, &names, &[])
    })
}

impl Normal for SameSite {
    fn normal(&self) -> Cow<'_, str> {
        Cow::Borrowed(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::documents::document::{ParsedRule, rule_data_to_json, rules_from_yaml_or_json};
    use crate::documents::warnings::warnings;

    fn read(url: &str, balance: &str) -> Result<ParsedRule, String> {
        let targets = format!("[{{ url: '{url}', region: fra }}]");
        let text = format!("{{ id: a, data: {{ targets: {targets}, balance: {{ {balance} }} }} }}");
        rules_from_yaml_or_json(&text).map(|mut rules| rules.remove(0)).map_err(|it| it.to_string())
    }

    #[test]
    fn region_preference_accepts_list_or_mapping() {
        let plain = read("http://a", "regions: [{ use: [[OWN], [fra, ams]] }]").unwrap();
        let mapped = read("http://a", "regions: [{ use: [{ regions: [own] }, [fra, ams]] }]");
        assert_eq!(plain.data, mapped.unwrap().data);
        let shown: Value = rule_data_to_json(&plain.data).unwrap();
        assert_eq!(shown["balance"]["regions"], json!([{ "use": [["own"], ["fra", "ams"]] }]));
    }

    #[test]
    fn invalid_balance_settings_are_rejected() {
        for (balance, cause) in [
            ("regions: [{ use: [own, any] }]", "expected a list of lists"),
            ("regions: [{ use: [] }]", "at least one group of regions"),
            ("regions: [{ use: [[]] }]", "list must not be empty"),
            ("regions: [{ use: [[a], [b], [c], [d], [any]] }]", "at most 4"),
            ("regions: [{ from: [any], use: [[any]] }]", "not a region name"),
            ("regions: [{ from: [fra, iad], use: [[own]] }]", "targets for nodes in iad"),
            ("regions: [{ use: [[iad]] }]", "all targets for all nodes"),
            ("regions: [{ use: [[any]] }, { from: [fra], use: [[own]] }]", "is shadowed"),
            ("sticky: { cookie: a }, policy: hash, hash: { clientIp: true }", "policy: hash"),
            ("boundedLoad: true", "requires policy: hash"),
            ("sticky: { cookie: 'a b' }", "not a valid cookie name"),
            ("sticky: { cookie: a, maxAge: 1500ms }", "whole number of seconds"),
            ("sticky: { cookie: a, maxAge: 25h }", "maximum of one day"),
            ("sticky: { cookie: a, path: '/a;Domain=b' }", "not allowed in a cookie path"),
            ("sticky: { cookie: __Host-a, path: /a }", "if its path is /"),
        ] {
            let problems = read("http://a", balance).err().unwrap_or_default();
            assert!(problems.contains(cause), "{balance}: {problems}");
        }
    }

    #[test]
    fn warns_about_spill_threshold_without_priorities() {
        for (url, balance, count) in [
            ("http://shop.internal", "sticky: { cookie: a }", 0),
            ("http://a", "spillBelow: 50%", 1),
            ("http://a", "spillBelow: 50%, regions: [{ use: [[own], [any]] }]", 0),
        ] {
            assert_eq!(warnings(&read(url, balance).unwrap().data).len(), count, "{balance}");
        }
    }
}
