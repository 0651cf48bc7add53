//! Extracts outlines (the part of a rule that the control plane reads) from encoded rules, without
//! validating them or compiling expressions.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::NodeSelector;
use tradewind_model::rule::outline::{
    Outline, OutlineReader, Protection, ProtectionKind, RuleChange, is_compared_differently,
};
use tradewind_model::rule::ports::RulePorts;
use tradewind_proto::v1 as proto;

use super::format::newest_feature;
use super::pools::{is_pool, pool};
use super::rollout_proto::{rollout_of, shown};
use crate::filters;
use crate::filters::kinds::authorities::certificates;
use crate::schema::descriptor::{FieldDescriptor, MessageType, WireValue, rule_data};
use crate::schema::quantity::parse_duration;
use crate::schema::text;

/// The protobuf field numbers of `Filter` that are reserved for filters which never refuse
/// requests. From the number alone, a node can tell that an unknown filter protects nothing.
pub(super) const UNPROTECTING_FILTERS: std::ops::Range<u64> = 200..300;

/// Reads the outlines of stored rules, which are the parts that the control plane needs. During a
/// rollout it reads the old version, if there is one.
pub struct StoredRules;

/// The restrictions by which a rule's `clientCertificate` filters refuse certificates of trusted
/// CAs.
#[derive(Default)]
pub struct CertificateLimits {
    /// The number of non-empty `names` and `commonNames` lists.
    pub name_lists: usize,
    /// The revoked serial numbers and fingerprints, without leading zeros.
    pub revoked: BTreeSet<String>,
}

/// An encoded message with its type.
#[derive(Clone, Copy)]
struct Encoded<'b> {
    message: &'static MessageType,
    bytes: &'b [u8],
}

impl OutlineReader for StoredRules {
    fn protects(&self, data: &[u8]) -> bool {
        let data = shown(data);
        Encoded::rule(&data).all("filters").any(|filter| protecting(filter).is_some())
    }

    fn outline(&self, data: &[u8]) -> Option<Outline> {
        let data = shown(data);
        let rule = Encoded::rule(&data);
        let decoded = proto::RuleData::decode(&*data).ok()?;
        if decoded.pool.is_some() {
            return None;
        }

        let proto::Match { hosts, ports, .. } = decoded.r#match.unwrap_or_default();
        let nodes = decoded.nodes.unwrap_or_default();
        let alternatives = rule.all("match").flat_map(|matching| matching.all("any"));

        let filters = &decoded.filters;
        let auth_rule = |filter: &proto::Filter| RuleId::parse(&filter.forward_auth.as_ref()?.rule);
        let of_all_urls = filters.iter().filter(|filter| applies_to_all_urls(filter));
        let mut claims =
            filters.iter().flat_map(|filter| &filter.jwt).flat_map(|jwt| jwt.claims.keys());

        let outline = Outline {
            hosts: hosts.iter().filter_map(|host| text::host_pattern(host).ok()).collect(),
            alternatives: alternatives.map(Encoded::copy).collect(),
            nodes: NodeSelector {
                regions: nodes.regions,
                labels: nodes.labels.into_iter().collect(),
            },
            is_site: decoded.site.is_some(),
            has_limits: decoded.limits.is_some(),
            has_cache: filters.iter().any(|filter| filter.cache.is_some()),
            protections: rule.all("filters").filter_map(protection_of).collect(),
            auth_rules: filters.iter().filter_map(auth_rule).collect(),
            auth_rules_of_all_urls: of_all_urls.filter_map(auth_rule).collect(),
            format: newest_feature(&data).format,
            newer_claim: claims.find(|claim| is_compared_differently(claim)).cloned(),
        };
        Some(outline.with_ports(&ports))
    }
}

pub fn is_site(data: &[u8]) -> bool {
    Encoded::rule(&shown(data)).has("site")
}

pub fn has_cache(data: &[u8]) -> bool {
    Encoded::rule(&shown(data)).all("filters").any(|filter| filter.has("cache"))
}

pub fn has_passthrough(data: &[u8]) -> bool {
    Encoded::rule(&shown(data)).all("filters").any(|filter| filter.has("passthrough"))
}

pub fn has_tcp(data: &[u8]) -> bool {
    Encoded::rule(&shown(data)).all("filters").any(|filter| filter.has("tcp"))
}

/// The ports at which one version of a rule applies.
pub fn ports_of(data: &[u8]) -> RulePorts {
    let data = shown(data);
    let rule = Encoded::rule(&data);
    let matching = rule.all("match").find(|matching| matching.has("ports"));
    let names =
        matching.and_then(|it| proto::Match::decode(it.bytes).ok()).unwrap_or_default().ports;
    RulePorts::new(names, rule.has("site") || rule.has("maintenance"))
}

/// Whether one version of a rule has a condition `peerAddress`.
pub fn names_peer(data: &[u8]) -> bool {
    Encoded::rule(&shown(data)).has_anywhere("peerAddress")
}

/// Whether one version of a rule has `forwardAuth.remember` without `rememberBy`.
pub fn remembers_by_url(data: &[u8]) -> bool {
    let filters = proto::RuleData::decode(&*shown(data)).unwrap_or_default().filters;
    filters.iter().flat_map(|filter| &filter.forward_auth).any(|auth| {
        auth.remember_by.is_none() && parse_duration(&auth.remember).is_ok_and(|it| !it.is_zero())
    })
}

/// The CAs of each `clientCertificate` filter in one version of a rule, in DER.
pub fn client_authorities(data: &[u8]) -> Vec<Vec<Vec<u8>>> {
    let filters = proto::RuleData::decode(&*shown(data)).unwrap_or_default().filters;
    let settings = filters.iter().flat_map(|filter| &filter.client_certificate);
    settings.filter_map(|it| certificates(&it.ca).ok()).collect()
}

/// The name restrictions and revocations of the `clientCertificate` filters in one version of a
/// rule, if it has such a filter.
pub fn certificate_limits(data: &[u8]) -> Option<CertificateLimits> {
    let filters = proto::RuleData::decode(&*shown(data)).ok()?.filters;
    let settings = Vec::from_iter(filters.iter().flat_map(|filter| &filter.client_certificate));
    if settings.is_empty() {
        return None;
    }

    let lists = settings.iter().flat_map(|it| [&it.names, &it.common_names]);
    let revoked =
        settings.iter().flat_map(|it| it.revoked_serials.iter().chain(&it.revoked_fingerprints));
    Some(CertificateLimits {
        name_lists: lists.filter(|names| !names.is_empty()).count(),
        revoked: revoked.map(|digits| digits.trim_start_matches('0').to_owned()).collect(),
    })
}

/// Whether one version of a rule is a route that takes requests over HTTPS.
pub fn serves_https(data: &[u8]) -> bool {
    let Ok(rule) = proto::RuleData::decode(&*shown(data)) else { return false };
    let alternatives = rule.r#match.unwrap_or_default().any;
    let is_route = rule.site.is_none()
        && rule.maintenance.is_none()
        && !has_tcp(data)
        && !has_passthrough(data);
    is_route && (alternatives.is_empty() || alternatives.iter().any(|it| it.scheme != "http"))
}

/// The highest rule format among the rule's filters outside `UNPROTECTING_FILTERS`.
///
/// A node with a lower format does not know one of these filters. It assumes that the filter
/// protects, and so refuses the requests that it covers.
pub fn format_of_closing_filters(data: &[u8]) -> u32 {
    let data = shown(data);
    let fields = Encoded::rule(&data).all("filters").flat_map(Encoded::messages);
    let closing = fields.filter(|(field, _)| !UNPROTECTING_FILTERS.contains(&field.number.into()));
    closing
        .filter_map(|(field, _)| Some(filters::named(&field.name)?.format))
        .max()
        .unwrap_or_default()
}

/// Returns the format that the stored version (`held`) already needs. Nodes below that format
/// cannot use the rule anyway, so they need not block the update to `new`.
///
/// Returns 0, which exempts no node, if the update adds protection or matches by `peerAddress`.
pub fn format_already_lacking(id: &RuleId, held: &Bytes, new: &Bytes) -> u32 {
    let held = newest(held);
    let change = RuleChange {
        id: id.clone(),
        before: StoredRules.outline(&held),
        after: StoredRules.outline(new),
    };

    if change.tightened().is_some()
        || names_peer(new)
        || format_of_closing_filters(new) > format_of_closing_filters(&held)
    {
        return 0;
    }

    // Assume that an empty pool already needs the format of `tcp`. A TCP rule's pool is empty while
    // its pods are replaced, and then only appears to need an older format.
    if is_pool(new) && pool(&held).is_some_and(|it| it.targets.is_empty()) {
        return filters::kinds::tcp::KIND.format;
    }
    newest_feature(&held).format
}

/// The newest version of a rule, which during a rollout is the version being rolled out.
pub fn newest(data: &Bytes) -> Bytes {
    rollout_of(data).map_or_else(|| data.clone(), |rollout| rollout.next)
}

/// Whether a filter applies to at least some clients regardless of host and path.
fn applies_to_all_urls(filter: &proto::Filter) -> bool {
    let ignores_url = |when: &proto::Alternative| {
        when.path.is_none()
            && when.host_regex.is_empty()
            && when.not.iter().all(|not| not.path.is_none() && not.host_regex.is_empty())
    };
    filter.when.is_empty() || filter.when.iter().any(ignores_url)
}

fn protection_of(filter: Encoded<'_>) -> Option<Protection> {
    let (kind, settings) = protecting(filter)?;
    let when = filter.all("when").map(Encoded::copy).collect();
    let protection = Protection { kind, when, settings: settings.copy() };

    let is_open = settings.has("optional") || only_denies_some(filter);
    Some(if is_open { protection.open_to_strangers() } else { protection })
}

/// The kind and the settings of a filter, if it refuses requests.
fn protecting(filter: Encoded<'_>) -> Option<(ProtectionKind, Encoded<'_>)> {
    filter.messages().find_map(|(field, settings)| {
        Some((filters::named(&field.name)?.protection(settings.has("dryRun"))?, settings))
    })
}

/// Whether this is an `access` filter that only blocks some addresses and admits everyone else.
fn only_denies_some(filter: Encoded<'_>) -> bool {
    let is_some =
        |networks: &[String]| !networks.is_empty() && !networks.iter().any(|it| it.ends_with("/0"));
    let access = proto::Filter::decode(filter.bytes).unwrap_or_default().access;
    access.is_some_and(|it| {
        it.allow.is_empty() && it.deny.iter().all(|one| is_some(&one.client_address))
    })
}

impl<'b> Encoded<'b> {
    fn rule(bytes: &'b [u8]) -> Encoded<'b> {
        Encoded { message: rule_data(), bytes }
    }

    /// Iterates over the fields that hold nested messages.
    fn messages(self) -> impl Iterator<Item = (&'static FieldDescriptor, Encoded<'b>)> {
        self.message.fields(self.bytes).filter_map(|(field, content)| {
            let field = field.ok()?;
            let WireValue::Bytes(bytes) = content else { return None };
            Some((field, Encoded { message: field.message()?, bytes }))
        })
    }

    /// The messages in the field with this name.
    fn all(self, name: &'static str) -> impl Iterator<Item = Encoded<'b>> {
        self.messages().filter(move |(field, _)| field.name == name).map(|(_, inner)| inner)
    }

    /// Whether the field is present. A flag that is false is not encoded.
    fn has(self, name: &str) -> bool {
        self.message.fields(self.bytes).any(|(field, _)| field.is_ok_and(|it| it.name == name))
    }

    fn has_anywhere(self, name: &str) -> bool {
        self.has(name) || self.messages().any(|(_, inner)| inner.has_anywhere(name))
    }

    fn copy(self) -> Bytes {
        Bytes::copy_from_slice(self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};
    use tradewind_model::rule::Action;

    use super::*;
    use crate::tests::any_rule::any_rule;
    use crate::wire::document::{rule_data_from_json, rules_from_yaml_or_json};

    proptest! {
            /// Fails when a filter's `FilterEffect` and its `FilterSettings::protects` disagree.
            #[test]
            fn an_outline_agrees_with_its_rule(document in any_rule()) {
                let parsed = rule_data_from_json("a", &document).unwrap();
                let (rule, outline) = (parsed.rule, StoredRules.outline(&parsed.data));
                prop_assert_eq!(outline.is_none(), matches!(rule.action, Action::Pool(_)));
                let outline = outline.unwrap_or_default();
                let protecting = rule.filters.iter().filter(|one| one.parts().0.protects());
                prop_assert_eq!(outline.protections.len(), protecting.count());
                prop_assert_eq!(StoredRules.protects(&parsed.data), rule.protects());
                prop_assert_eq!(outline.is_site, rule.action == Action::Site);
                prop_assert_eq!(is_site(&parsed.data), outline.is_site);
                prop_assert_eq!(ports_of(&parsed.data), RulePorts::of(&rule));
    prop_assert_eq!(outline.hosts, rule.hosts);
            }
        }

    #[test]
    fn a_rate_limit_protects_unless_it_is_a_dry_run() {
        for (is_dry_run, protects) in [(true, false), (false, true)] {
            let filter = format!("{{ rateLimit: {{ rate: 1/s, dryRun: {is_dry_run} }} }}");
            let text = format!("{{ id: a, data: {{ site: {{}}, filters: [{filter}] }} }}");
            let data = rules_from_yaml_or_json(&text).unwrap().remove(0).data;
            assert_eq!(StoredRules.protects(&data), protects);
        }
    }

    #[test]
    fn a_peer_address_is_found_at_any_depth() {
        let names = |alternative: Value| {
            let data = json!({ "match": { "any": [alternative] }, "respond": { "status": 403 } });
            names_peer(&rule_data_from_json("a", &data).unwrap().data)
        };
        assert!(names(json!({ "peerAddress": ["10.0.0.0/8"] })));
        assert!(names(json!({ "not": [{ "peerAddress": ["10.0.0.0/8"] }] })));
        assert!(!names(json!({ "clientAddress": ["10.0.0.0/8"] })));
    }
}
