//! Reads a rule's action: `targets`, `redirect`, `respond`, `maintenance` or `site`. The module
//! `readiness` reads the actions `ready` and `drain`.
//!
//! Invariants: a rule has exactly one action, and no target address appears twice. An address with
//! `via: region` may appear once for each region.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tradewind_model::limits::{
    LATENCY_HINT_SECONDS, RESPOND_BODY_BYTES, TARGET_WEIGHT, TARGETS_PER_RULE,
};
use tradewind_model::rule::pool::{Pool, PoolEntry};
use tradewind_model::rule::{
    Action, NAME_OF_HOST, Redirect, Respond, Scheme, Target, TargetAddress, VIA_FALLBACK,
};

use crate::documents::sections::policies::label_value;
use crate::documents::sections::target_url::target_address;
use crate::documents::sections::{balance, policies, pools, readiness};
use crate::filters::{self, RuleMatch};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::quantity::parse_duration_for;
use crate::syntax::section::Section;
use crate::syntax::text;
use crate::syntax::tree::Tree;

/// The keys of which every rule has exactly one, unless it is a pool or has only cells.
pub(in crate::documents) const ACTIONS: [&str; 7] =
    ["targets", "redirect", "respond", "maintenance", "site", "ready", "drain"];

/// Reads the rule's action, and appends its references to pools to `entries`. Returns `None` unless
/// there is exactly one action.
pub(super) fn read(
    data: &mut Section<'_>,
    matching: &RuleMatch,
    entries: &mut Vec<PoolEntry>,
    findings: &mut Findings,
) -> Option<Action> {
    if data.has("pool") {
        let name = pools::pool(data, findings);
        let targets = target_list(data, None, findings);
        return Some(Action::Pool(Pool { name: name?, targets }));
    }

    // A rule with `dispatch` needs no targets of its own.
    let dispatches = !filters::pointers(data, |kind| kind.name == "dispatch").is_empty();
    if dispatches && !ACTIONS.iter().any(|key| data.has(key)) {
        return Some(Action::Forward(Vec::new()));
    }

    // Every action that is present is read, so that the problems inside it are reported too.
    let actions = [
        targets(data, entries, findings).map(Action::Forward),
        redirect(data, matching, findings).map(Action::Redirect),
        fixed_response(data, ("respond", 200), findings).map(Action::Respond),
        fixed_response(data, ("maintenance", 503), findings).map(Action::Maintenance),
        data.section("site", findings).map(|_| Action::Site),
        readiness::ready(data, findings).map(Action::Ready),
        readiness::drain(data, findings).map(Action::Drain),
    ];

    data.choice(&ACTIONS, findings)?;
    actions.into_iter().flatten().next()
}

fn targets(
    data: &mut Section<'_>,
    entries: &mut Vec<PoolEntry>,
    findings: &mut Findings,
) -> Option<Vec<Target>> {
    if data.has_empty_list("targets") {
        let error = InvalidValue::new("empty target list");
        let hint = "to keep a target without sending it traffic, set its weight to 0";
        findings.add(&data.pointer_to("targets"), error.hint(hint));
        return None;
    }

    let targets = target_list(data, Some(&mut *entries), findings);
    (!targets.is_empty() || !entries.is_empty()).then_some(targets)
}

/// Reads the targets that have a `url`, and appends references to pools to `entries`. For a pool's
/// own list, which cannot name pools, `entries` is `None`.
fn target_list(
    data: &mut Section<'_>,
    mut entries: Option<&mut Vec<PoolEntry>>,
    findings: &mut Findings,
) -> Vec<Target> {
    if let Some(Tree::List(items)) = data.tree_mut("targets") {
        // Expand each bare URL to `{ url: URL }`.
        for item in
            items.iter_mut().filter(|it| matches!(it, Tree::Text(url) if url.contains("://")))
        {
            *item = Tree::Map(vec![("url".to_owned(), item.clone())]);
        }
    }

    let mut targets = Vec::new();
    let mut seen: BTreeSet<TargetAddress> = BTreeSet::new();
    for element in data.elements("targets", TARGETS_PER_RULE, findings) {
        let Some(mut section) = element.open(findings) else { continue };

        // Handle an entry that names a pool, which is allowed only outside pools.
        match entries.as_deref_mut() {
            None => pools::check_member(&section, findings),
            Some(entries) if section.has("pool") => {
                pools::add_entry(&mut section, targets.len(), entries, findings);
            }
            Some(_) => {}
        }
        if section.has("pool") {
            continue;
        }

        // Read an ordinary target, and report a duplicate address.
        let known_problems = findings.count();
        let Some(target) = target(&mut section, findings) else { continue };
        // Do not report a duplicate if `via` or `region` may be wrong, because they are part of the
        // address.
        let is_unclear = section.has("via") && findings.count() > known_problems;
        let is_accepted = is_unclear || seen.insert(target.address.clone());
        if is_accepted {
            targets.push(target);
        } else {
            let detail = format!("duplicate target {}", target.address);
            findings.note(&section.pointer_to("url"), ProblemCode::Duplicate, detail);
        }
    }

    targets
}

fn target(section: &mut Section<'_>, findings: &mut Findings) -> Option<Target> {
    section.require("url", findings);
    let address = section.read("url", target_address, findings);
    let server_name = section.read("serverName", server_name, findings);
    let weight = section.whole("weight", 0..=TARGET_WEIGHT, findings);
    let region = section.read("region", label_value, findings).unwrap_or_default();
    let latency_hint = section.read("latencyHint", latency_hint, findings);
    let group = section.read("group", text::label, findings);
    let protocol = section.read("protocol", protocol, findings);
    let idle_timeout = section.read("idleTimeout", policies::deadline, findings);
    let (priority, leaving) = balance::rank(section, findings);
    let capacity = balance::capacity(section, findings);

    // Read `via`, which needs a region, and apply it to the address.
    let has_region = section.tree("region").is_some_and(|region| *region != Tree::text(""));
    let via = section.read("via", |text| via(text, has_region), findings);
    if via.is_some() && !has_region {
        let error = InvalidValue::new("the target has no region").code(ProblemCode::Conflict);
        let hint = "add region: NAME, matching the --region of the nodes that can \
                    reach the target";
        findings.add(&section.pointer_to("via"), error.hint(hint));
    }

    let zone = zone(section, has_region, findings);

    let mut address = address?;
    let has_fallback = via == Some(VIA_FALLBACK);
    if via.is_some() && !has_fallback {
        address.via = Some(region.as_str().into());
    }

    // Refuse TLS settings for a target without TLS.
    if address.scheme != Scheme::Https && section.has("serverName") {
        let error = InvalidValue::new(format!("{address} does not use TLS"));
        let error = error.code(ProblemCode::Conflict).hint("use https://");
        findings.add(&section.pointer_to("serverName"), error);
    }
    if address.scheme != Scheme::Https && protocol.is_some() {
        let error = InvalidValue::new("`protocol` is only supported for https:// targets");
        let error = error.code(ProblemCode::Conflict).hint("remove it");
        findings.add(&section.pointer_to("protocol"), error);
    }

    Some(Target {
        address,
        server_name,
        weight: weight.unwrap_or(1),
        region,
        latency_hint,
        group: group.map(Arc::from),
        http1_only: protocol.is_some(),
        idle_timeout,
        priority,
        leaving,
        has_fallback,
        zone,
        capacity,
    })
}

/// Reads `zone`, which needs a region because regions may reuse the names of zones.
fn zone(target: &mut Section<'_>, has_region: bool, findings: &mut Findings) -> Option<Arc<str>> {
    let zone = target.read("zone", label_value, findings).filter(|zone| !zone.is_empty())?;
    if !has_region {
        let error = InvalidValue::new("the target has no region").code(ProblemCode::Conflict);
        let hint = "add region: NAME, matching the --region of the nodes in this zone";
        findings.add(&target.pointer_to("zone"), error.hint(hint));
    }
    Some(zone.into())
}

/// Reads `protocol`, which can only be the ALPN name `http/1.1` (RFC 7301, section 6).
fn protocol(text: &str) -> Result<&'static str, InvalidValue> {
    const HTTP1: &str = "http/1.1";
    if text.eq_ignore_ascii_case(HTTP1) {
        return Ok(HTTP1);
    }
    let error = InvalidValue::new(format!("invalid protocol {}: expected {HTTP1}", quoted(text)));
    Err(error.hint("omit `protocol` to use HTTP/2 if the target supports it"))
}

/// Reads `via`, which selects how nodes of other regions reach a target.
fn via(text: &str, has_region: bool) -> Result<&'static str, InvalidValue> {
    if let Some(value) = ["region", VIA_FALLBACK].into_iter().find(|value| *value == text) {
        return Ok(value);
    }

    let error =
        InvalidValue::new(format!("invalid value {}: expected region or fallback", quoted(text)));
    let form = match text::label(text) {
        _ if has_region => String::from("via: region"),
        Ok(name) if name != "true" && name != "false" => format!("region: {name:?}, via: region"),
        _ => String::from("region: NAME, via: region"),
    };
    Err(error.hint(format!(
        "use {form} if only nodes in the target's region can reach it; otherwise omit `via`"
    )))
}

/// Reads `serverName`. IP addresses are refused, because SNI allows only names (RFC 6066, section
/// 3).
fn server_name(text: &str) -> Result<Arc<str>, InvalidValue> {
    if text == NAME_OF_HOST {
        return Ok(text.into());
    }
    if let text::UrlHost::Name(name) = text::UrlHost::parse(text)? {
        return Ok(name.into());
    }

    let error = InvalidValue::new(format!("{} is an IP address, not a DNS name", quoted(text)));
    Err(error.hint("omit serverName to verify the certificate against the host in `url`"))
}

fn latency_hint(text: &str) -> Result<Duration, InvalidValue> {
    let fits =
        |hint: Duration| !hint.is_zero() && hint <= Duration::from_secs(LATENCY_HINT_SECONDS);
    let hint = parse_duration_for(text, fits)?;
    if !fits(hint) {
        let most = LATENCY_HINT_SECONDS;
        return Err(InvalidValue::new(format!("{} must be between 1ms and {most}s", quoted(text))));
    }
    Ok(hint)
}

fn redirect(
    data: &mut Section<'_>,
    matching: &RuleMatch,
    findings: &mut Findings,
) -> Option<Redirect> {
    let mut section = data.section("redirect", findings)?;
    Some(filters::read_redirect(&mut section, matching, findings))
}

/// Reads the fixed response under `key`, with `default` as its default status.
fn fixed_response(
    data: &mut Section<'_>,
    (key, default): (&str, u16),
    findings: &mut Findings,
) -> Option<Respond> {
    let mut section = data.section(key, findings)?;
    let status = section.whole("status", 200..=599, findings);
    let headers = filters::fixed_headers(&mut section, "headers", findings);
    let body = section.text("body", findings).unwrap_or_default().to_owned();

    if body.len() > RESPOND_BODY_BYTES {
        let detail = format!("the body must not exceed {RESPOND_BODY_BYTES} bytes");
        findings.note(&section.pointer_to("body"), ProblemCode::TooLarge, detail);
    }
    if let Some(status @ (204 | 205 | 304)) = status
        && !body.is_empty()
    {
        let detail = format!("a response with status {status} must not have a body");
        findings.note(&section.pointer_to("body"), ProblemCode::Conflict, detail);
    }

    Some(Respond {
        status: status.and_then(|status| u16::try_from(status).ok()).unwrap_or(default),
        headers,
        body,
    })
}
