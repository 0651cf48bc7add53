//! Finds out which rule formats the nodes and the orchestrator support, and adapts rules to earlier
//! releases.
//!
//! An orchestrator reports the lowest rule format of its fleet. Orchestrators up to 0.4.0 do not,
//! so each format is probed with a dry run of a protecting rule. Such a rule is refused unless the
//! orchestrator and all nodes know the format. With `--force`, only the orchestrator's release
//! matters.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use tokio::time::Instant;
use tradewind_import::deny_all;
use tradewind_import::translation::{Import, Imported, port_of};
use tradewind_model::ids::RuleId;
use tradewind_model::protocol::sync_source::{MARKER, SourceKind, SyncFailure};
use tradewind_model::rule::condition::Party;
use tradewind_model::rule::passthrough::Passthrough;
use tradewind_model::rule::pool::POOLS_FORMAT;
use tradewind_model::rule::ports::DEFAULT_PORT;
use tradewind_model::rule::target_trust::TargetTrust;
use tradewind_model::rule::{Alternative, CheckOptions, FilterSettings, Rule};
use tradewind_rules::filters::kinds::access_log::AccessLogSettings;
use tradewind_rules::filters::kinds::group_headers::GroupHeaders;
use tradewind_rules::filters::{CertificateAuth, kinds};
use tradewind_rules::wire::document::ParsedRule;
use tradewind_rules::wire::format::formats_used;
use tradewind_rules::wire::protection::format_already_lacking;
use tradewind_rules::wire::version::RuleVersion;

use super::fallbacks::{RuleRefusal, closed, edited};
use super::health::SyncActivity;
use super::prefix::SharedPrefix;
use super::target_options::{self, replace_sign_in_url, take};
use super::zones;
use crate::console::client::ClientWrite;
use crate::console::failure::CommandFailure;

/// How long the fleet's support for a format is cached.
const ANSWER_LIFETIME: Duration = Duration::from_secs(10);

const TARGET_TLS_FORMAT: u32 = kinds::target_tls::KIND.format;
/// The rule format that added `clientHeaders`, and the use of `when` groups in templates.
const CLIENT_HEADERS_FORMAT: u32 = kinds::client_headers::KIND.format;
/// The rule format that added `clientCertificate` and `peerAddress`.
const PEERS_FORMAT: u32 = kinds::client_certificate::KIND.format;
const PASSTHROUGH_FORMAT: u32 = kinds::passthrough::KIND.format;
const ACCESS_LOG_FORMAT: u32 = kinds::access_log::KIND.format;
/// The rule format that added `port`, `scheme` and `statuses` to health checks.
const CHECK_OPTIONS_FORMAT: u32 = 10;
/// The rule format that added `forwardAuth.signInUrl` and `clientCertificate.commonNames`.
const AUTH_FIELDS_FORMAT: u32 = 16;
/// The rule format that added `tcp` and named ports.
const PORTS_FORMAT: u32 = kinds::tcp::KIND.format;

/// The rule format that added `mirror`, `abort`, `groupHeaders` and `redirect.keepPort`.
const MIRROR_FORMAT: u32 = kinds::mirror::KIND.format;

/// Tracks which rule formats the releases in the fleet support.
#[derive(Clone, Default)]
pub(super) struct Releases {
    /// Whether the fleet supports each rule format that has been needed.
    answers: BTreeMap<u32, FormatSupport>,
    /// The published rules that are exempt from a downgrade, each with the format that it may keep
    /// although some node lacks it.
    kept: BTreeMap<RuleId, u32>,
    /// Whether the orchestrator's release is 0.4.0 or earlier. Such an orchestrator refuses to
    /// update the rules that would be in `kept`.
    has_older_orchestrator: bool,
}

#[derive(Clone, Copy)]
struct FormatSupport {
    is_known: bool,
    asked_at: Instant,
}

impl Releases {
    /// Whether the fleet has a release that is too old for pools, priorities and sticky cookies.
    pub(super) fn has_older(&self) -> bool {
        self.lacks(POOLS_FORMAT)
    }

    fn lacks(&self, format: u32) -> bool {
        self.answers.get(&format).is_some_and(|answer| !answer.is_known)
    }

    /// Whether the fleet supports a format, or `None` if it has not been asked.
    pub(super) fn supports(&self, format: u32) -> Option<bool> {
        self.answers.get(&format).map(|answer| answer.is_known)
    }

    /// Whether the fleet has been asked about every format of a rule. New endpoints can add a
    /// format, because they may be the first that have a zone.
    pub(super) fn has_answers_for(&self, one: &Imported) -> bool {
        needed_formats(one).all(|format| self.answers.contains_key(&format))
    }

    /// Queries the fleet's support for the formats that the rules of `import` need.
    pub(super) async fn update(
        &mut self,
        import: &Import,
        prefix: &SharedPrefix,
    ) -> Result<(), CommandFailure> {
        self.ask(import.rules.iter().flat_map(needed_formats).collect(), prefix).await
    }

    /// Exempts published rules from a downgrade that would take them out of service.
    ///
    /// When a node of an earlier release joins, only that node then lacks these rules. A downgrade
    /// would break them at all nodes.
    pub(super) fn keep_published(&mut self, import: &Import, held: &BTreeMap<&str, &Bytes>) {
        self.kept.clear();
        if self.has_older_orchestrator
            || self.has_older()
            || self.answers.values().all(|it| it.is_known)
        {
            return;
        }

        for one in &import.rules {
            let ParsedRule { id, rule, data, .. } = &one.rule;
            let would_break = self.lacks(PORTS_FORMAT) && needs_ports(one)
                || self.lacks(TARGET_TLS_FORMAT) && TargetTrust::of(rule).is_some()
                || self.obstacle(rule).is_some();
            if would_break && let Some(held) = held.get(id.as_str()) {
                self.kept.insert(
                    id.clone(),
                    format_already_lacking(
                        id,
                        &RuleVersion::newest(held),
                        &RuleVersion::newest(data),
                    ),
                );
            }
        }
    }

    /// The format support that applies to one rule. For a rule in `kept`, all formats up to its own
    /// are treated as supported.
    fn for_rule(&self, one: &Imported) -> Cow<'_, Releases> {
        let Some(kept) = self.kept.get(&one.rule.id) else { return Cow::Borrowed(self) };
        let answers = self.answers.clone().split_off(&(kept + 1));
        Cow::Owned(Releases { answers, ..Releases::default() })
    }

    /// Reports a route that is closed because of earlier releases.
    pub(super) fn warn_of_closed(&self, import: &Import, prefix: &SharedPrefix) {
        let obstacle = |one: &Imported| self.for_rule(one).obstacle(&one.rule.rule);
        let closed = import.rules.iter().find_map(|one| Some((one, obstacle(one)?)));

        let warning = closed.map(|(one, why)| SyncFailure {
            cause: format!(
                "{}: requests are denied with 403 because {why}, which older versions in the fleet \
                 do not support",
                one.source
            ),
            next: "upgrade the orchestrator and the nodes, or remove decommissioned nodes with \
                 `tradewind forget`"
                .to_owned(),
        });
        prefix.health.warn(SyncActivity::Adapting, Vec::from_iter(warning));
    }

    /// Queries the fleet's support for these formats, unless a recent answer is cached.
    async fn ask(
        &mut self,
        mut formats: BTreeSet<u32>,
        prefix: &SharedPrefix,
    ) -> Result<(), CommandFailure> {
        let is_old = |answer: &FormatSupport| answer.asked_at.elapsed() >= ANSWER_LIFETIME;
        formats.retain(|format| self.answers.get(format).is_none_or(is_old));
        if formats.is_empty() {
            return Ok(());
        }

        let lowest = prefix.client.writable_format().await?;
        self.has_older_orchestrator = lowest.is_none();

        // Compare each format with the fleet's lowest, or probe an orchestrator that reports none.
        for format in formats {
            let refusal = match lowest {
                Some(lowest) => (lowest < format).then(|| {
                    format!(
                        "the fleet only supports rule format {lowest}; run `tradewind status` to \
                         see which versions are running"
                    )
                }),
                None => dry_run(format, prefix).await?,
            };

            if let Some(why) = &refusal
                && !self.lacks(format)
            {
                tracing::warn!(format, why, "part of the fleet is running an older version");
            }
            let answer = FormatSupport { is_known: refusal.is_none(), asked_at: Instant::now() };
            self.answers.insert(format, answer);
        }

        Ok(())
    }

    /// The rules that are left out because the fleet lacks named ports. They cannot even be written
    /// closed, because they would then apply at the ordinary ports.
    pub(super) fn skipped_rules(&self, import: &Import) -> BTreeMap<RuleId, RuleRefusal> {
        let why = "named ports and TCP require the current version on the orchestrator and all \
            nodes; upgrade them, or remove decommissioned nodes with `tradewind forget`";
        let is_excluded = |one: &&Imported| {
            self.for_rule(one).lacks(PORTS_FORMAT)
                && (port_of(&one.rule.rule).is_some() || one.is_pool() && needs_ports(one))
        };
        let rules = import.rules.iter().filter(is_excluded);
        rules.map(|one| (one.rule.id.clone(), RuleRefusal::skipped(why))).collect()
    }

    /// Returns the reason if a rule must be closed, because it has no form that the whole fleet
    /// supports. Rules in `skipped_rules` are not closed.
    fn obstacle(&self, rule: &Rule) -> Option<&'static str> {
        if self.lacks(PORTS_FORMAT) && port_of(rule).is_some() {
            return None;
        }

        if self.lacks(PORTS_FORMAT) && Passthrough::of(rule).is_some_and(|it| it.carried.is_tcp()) {
            return Some("it needs tcp");
        }
        if self.lacks(CLIENT_HEADERS_FORMAT) && rule.uses_groups_of_when() {
            return Some("a template uses a capture group from the filter's `when` condition");
        }
        if self.lacks(PASSTHROUGH_FORMAT) && Passthrough::of(rule).is_some() {
            return Some("it needs passthrough");
        }
        if self.lacks(MIRROR_FORMAT) && has_filter::<GroupHeaders>(rule) {
            return Some("it needs groupHeaders");
        }
        let is_unknown = self.lacks(PEERS_FORMAT) && checks_peers(rule);
        is_unknown.then_some("the rule uses clientCertificate or peerAddress")
    }

    /// Encodes a rule in a form that the whole fleet supports. If `targetTls` is dropped, nodes
    /// verify targets with their own CAs.
    pub(super) fn data_of(&self, one: &Imported, source: SourceKind) -> Bytes {
        self.for_rule(one).known_form(one, source)
    }

    fn known_form(&self, one: &Imported, source: SourceKind) -> Bytes {
        let rule = match &one.substitute {
            Some(substitute) if self.has_older() => &substitute.rule,
            _ => &one.rule,
        };
        let everywhere = if self.lacks(PORTS_FORMAT) { site_for_every_port(rule) } else { None };
        let rule = everywhere.as_ref().unwrap_or(rule);

        // Close a rule that has no older form, and downgrade any other that the fleet cannot read.
        let older = if self.obstacle(&rule.rule).is_some() {
            let wider = edited(&rule.id, &rule.data, match_all_peers);
            closed(&rule.id, wider.as_ref().map_or(&rule.data, |it| &it.data))
        } else if needed_formats(one).any(|format| self.lacks(format)) {
            let downgrade = |data: &mut Value| {
                self.downgrade_filters(data, &rule.rule, one, source);
                self.downgrade_fields(data, &rule.rule, one);
            };
            edited(&rule.id, &rule.data, downgrade).map(|it| it.data)
        } else {
            None
        };

        older.unwrap_or_else(|| rule.data.clone())
    }

    /// Replaces or drops the filters that part of the fleet lacks. `data` is `rule` as JSON.
    fn downgrade_filters(&self, data: &mut Value, rule: &Rule, one: &Imported, source: SourceKind) {
        let Some(filters) = data.get_mut("filters").and_then(Value::as_array_mut) else { return };

        let lacks_headers = self.lacks(CLIENT_HEADERS_FORMAT);
        let lacks_tls = self.lacks(TARGET_TLS_FORMAT) && TargetTrust::of(rule).is_some();
        let lacks_log =
            self.lacks(ACCESS_LOG_FORMAT) && has_filter::<AccessLogSettings>(&one.rule.rule);
        let in_older_form = |filter: Value| {
            if lacks_headers && filter.get("clientHeaders").is_some() {
                header_filters(source)
            } else if lacks_log && filter.get("accessLog").is_some()
                || self.lacks(MIRROR_FORMAT)
                    && filter.get("mirror").or(filter.get("abort")).is_some()
                || lacks_tls && filter.get("targetTls").is_some()
            {
                Vec::new()
            } else {
                vec![filter]
            }
        };
        *filters = filters.drain(..).flat_map(in_older_form).collect();

        if self.lacks(AUTH_FIELDS_FORMAT) {
            for filter in filters {
                replace_auth_fields(filter, one);
            }
        }
    }

    /// Removes the options of redirects, targets and health checks that part of the fleet lacks.
    /// `data` is `rule` as JSON.
    fn downgrade_fields(&self, data: &mut Value, rule: &Rule, one: &Imported) {
        if self.lacks(MIRROR_FORMAT)
            && let Some(redirect) = data.get_mut("redirect")
        {
            take(redirect, "keepPort");
        }

        if self.lacks(zones::FORMAT) {
            zones::remove(data);
        }

        if self.lacks(target_options::FORMAT) {
            target_options::remove(data, one, !self.lacks(CHECK_OPTIONS_FORMAT));
        }

        // Drop the health check, because without its options it could fail at healthy targets.
        if self.lacks(CHECK_OPTIONS_FORMAT) && has_check_options(rule) {
            take(&mut data["health"], "active");
        }
    }

    /// Adds an explanation to a failure if its cause is that earlier releases lack pools.
    pub(super) async fn explain(
        &mut self,
        failure: CommandFailure,
        prefix: &SharedPrefix,
    ) -> CommandFailure {
        let was_refused = failure.is_usage() || failure.is_configuration();
        if !was_refused
            || self.ask([POOLS_FORMAT].into(), prefix).await.is_err()
            || !self.has_older()
        {
            return failure;
        }

        let cause = "no rules were changed because --pools requires the current version on the \
            orchestrator and all nodes";
        CommandFailure::failed(cause).evidence(failure.summary()).next(
            "upgrade the fleet, remove decommissioned nodes with `tradewind forget`, or run sync \
             without --pools",
        )
    }
}

/// The formats that decide in which form a rule is written.
fn needed_formats(one: &Imported) -> impl Iterator<Item = u32> {
    // For older formats, the importer either has a substitute or no other form at all.
    let mut formats = formats_used(&one.rule.data).split_off(&TARGET_TLS_FORMAT);
    if one.substitute.is_some() {
        formats.insert(POOLS_FORMAT);
    }
    // A simplified health check may need `statuses`.
    if formats.contains(&target_options::FORMAT) {
        formats.insert(CHECK_OPTIONS_FORMAT);
    }
    formats.into_iter()
}

fn needs_ports(one: &Imported) -> bool {
    formats_used(&one.rule.data).contains(&PORTS_FORMAT)
}

/// Removes `match.ports`, which earlier releases lack, from a site that lists only the ordinary
/// ports. Returns `None` for any other ports.
fn site_for_every_port(site: &ParsedRule) -> Option<ParsedRule> {
    if site.rule.ports != [DEFAULT_PORT] {
        return None;
    }
    edited(&site.id, &site.data, |data| drop(take(&mut data["match"], "ports")))
}

fn has_check_options(rule: &Rule) -> bool {
    rule.health.active.as_ref().is_some_and(|check| {
        let CheckOptions { port, scheme, statuses, .. } = &check.options;
        port.is_some() || scheme.is_some() || !statuses.is_empty()
    })
}

/// Rewrites a filter for releases without `commonNames` and `signInUrl`.
fn replace_auth_fields(filter: &mut Value, one: &Imported) {
    if let Some(settings) = filter.get_mut("clientCertificate")
        && let Some(names) = take(settings, "commonNames")
    {
        settings["names"] = names;
    }
    replace_sign_in_url(filter, one);
}

fn checks_peers(rule: &Rule) -> bool {
    fn names_peers(alternative: &Alternative) -> bool {
        alternative.further.as_ref().is_some_and(|further| {
            !further.networks(Party::Peer).is_empty() || further.not.iter().any(names_peers)
        })
    }

    CertificateAuth::of(rule).next().is_some() || rule.conditions().any(names_peers)
}

/// Removes the `peerAddress` conditions from `match`, so that earlier releases can read the rule.
fn match_all_peers(data: &mut Value) {
    let alternatives = data.pointer_mut("/match/any").and_then(Value::as_array_mut);
    for alternative in alternatives.into_iter().flatten().filter_map(Value::as_object_mut) {
        alternative.remove("peerAddress");
        if let Some(Value::Array(not)) = alternative.get_mut("not") {
            not.retain(|it| it.get("peerAddress").is_none());
        }
    }
}

fn has_filter<T: FilterSettings>(rule: &Rule) -> bool {
    rule.filters.iter().any(|it| it.parts().0.settings::<T>().is_some())
}

/// The filters that replace `clientHeaders` for earlier releases.
fn header_filters(source: SourceKind) -> Vec<Value> {
    let filter = |(scheme, port)| {
        let set = json!([
            { "name": "x-real-ip", "template": "{clientAddress}" },
            { "name": "x-forwarded-port", "value": port },
        ]);
        json!({ "requestHeaders": { "set": set }, "when": [{ "scheme": scheme }] })
    };

    match source {
        SourceKind::Kubernetes => [("http", "80"), ("https", "443")].map(filter).into(),
        SourceKind::Docker => Vec::new(),
    }
}

/// Builds a protecting route for a dry run, with `home` and an optional further `filter`.
fn route_probe(filter: Option<Value>) -> Value {
    let filters = Vec::from_iter([json!({ "access": deny_all() })].into_iter().chain(filter));
    json!({ "home": "probe", "filters": filters, "targets": [{ "url": "https://probe.invalid" }] })
}

/// Probes an orchestrator up to 0.4.0 with a rule of this format. Returns the reason if the rule is
/// refused.
async fn dry_run(format: u32, prefix: &SharedPrefix) -> Result<Option<String>, CommandFailure> {
    // Sites are used where possible, because a token that is limited to pools may not write
    // targets.
    let site = |filters: Value| json!({ "site": {}, "filters": filters });
    let mut data = match format {
        POOLS_FORMAT => route_probe(None),
        TARGET_TLS_FORMAT => {
            route_probe(Some(json!({ "targetTls": { "insecureSkipVerify": true } })))
        }
        // The formats in between are treated like the next one that has a probe.
        ..=CLIENT_HEADERS_FORMAT => {
            site(json!([{ "access": deny_all() }, { "clientHeaders": {} }]))
        }
        PEERS_FORMAT => site(json!([{ "access": { "deny": [{ "peerAddress": ["::/0"] }] } }])),
        PASSTHROUGH_FORMAT => route_probe(Some(json!({ "passthrough": {} }))),
        ACCESS_LOG_FORMAT => site(json!([{ "accessLog": { "off": true } }])),
        _ => return Ok(Some("the orchestrator is running version 0.4.0 or older".to_owned())),
    };

    let host = format!("probe.{}.owner.invalid", prefix.source.fingerprint);
    data["match"] = json!({ "hosts": [host] });
    let rule = json!({ "id": format!("{}{MARKER}probe", prefix.text), "data": data });

    match prefix.client.apply(&ClientWrite::all_of(&rule.to_string())?, true).await {
        Ok(_) => Ok(None),
        Err(failure) if failure.is_usage() || failure.is_configuration() => {
            Ok(Some(failure.summary()))
        }
        Err(failure) => Err(failure),
    }
}

#[cfg(test)]
#[path = "tests/releases.rs"]
mod tests;
