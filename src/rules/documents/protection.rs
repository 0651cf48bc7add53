//! The protection in one version of a rule, and its outline: the part that the engine reads.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use tradewind_model::ids::RuleId;
use tradewind_model::release::LOWEST_RULE_FORMAT;
use tradewind_model::rule::outline::{Outline, OutlineReader, Protection, RuleChange};
use tradewind_proto::v1 as proto;

use super::encoded::Encoded;
use super::fields::FEATURES;
use super::format::required_format;
use super::version::RuleVersion;
use crate::filters::kinds::authorities::certificates;
use crate::syntax::quantity::parse_duration;
use crate::syntax::text;

/// The protobuf field numbers of `Filter` that are reserved for filters which never refuse
/// requests. From the number alone, a node can tell that an unknown filter protects nothing.
pub(super) const UNPROTECTING_FILTERS: std::ops::Range<u64> = 200..300;

/// Lets the engine read the outlines of stored rules. It reads `RuleVersion::oldest`.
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

impl OutlineReader for StoredRules {
    fn protects(&self, data: &[u8]) -> bool {
        RuleVersion::oldest(&Bytes::copy_from_slice(data)).protects
    }

    fn outline(&self, data: &[u8]) -> Option<Outline> {
        RuleVersion::oldest(&Bytes::copy_from_slice(data)).outline()
    }
}

impl RuleVersion {
    /// The rule's outline. Returns `None` for a pool, and for undecodable bytes.
    pub fn outline(&self) -> Option<Outline> {
        let message = if self.is_pool { return None } else { self.message()? };
        let hosts = self.matching().into_iter().flat_map(|matching| &matching.hosts);
        let alternatives = self.encoded().all("match").flat_map(|matching| matching.all("any"));

        let filters = self.filters();
        let auth_rule = |filter: &proto::Filter| RuleId::parse(&filter.forward_auth.as_ref()?.rule);
        let of_all_urls = filters.iter().filter(|filter| applies_to_all_urls(filter));

        Some(Outline {
            hosts: hosts.filter_map(|host| text::host_pattern(host).ok()).collect(),
            alternatives: alternatives.map(Encoded::copy).collect(),
            port_names: self.matching().map(|it| it.ports.clone()).unwrap_or_default(),
            nodes: self.nodes(),
            is_site: self.is_site,
            has_limits: message.limits.is_some(),
            protections: self.protecting_filters().map(|(protection, _)| protection).collect(),
            auth_rules: filters.iter().filter_map(auth_rule).collect(),
            auth_rules_of_all_urls: of_all_urls.filter_map(auth_rule).collect(),
            format: required_format(self.bytes()),
        })
    }

    /// The filters that refuse requests, each with its protection.
    pub fn protecting_filters(&self) -> impl Iterator<Item = (Protection, &proto::Filter)> {
        let filters = self.encoded().all("filters").zip(self.filters());
        filters.filter_map(|(encoded, filter)| Some((protection_of(encoded)?, filter)))
    }

    /// Whether the rule has `forwardAuth.remember` without `rememberBy`.
    pub fn remembers_by_url(&self) -> bool {
        self.filters().iter().flat_map(|filter| &filter.forward_auth).any(|auth| {
            auth.remember_by.is_none()
                && parse_duration(&auth.remember).is_ok_and(|it| !it.is_zero())
        })
    }

    /// The CAs of each `clientCertificate` filter, in DER.
    pub fn client_authorities(&self) -> Vec<Vec<Vec<u8>>> {
        self.certificate_filters().filter_map(|it| certificates(&it.ca).ok()).collect()
    }

    /// The name restrictions and revocations of the `clientCertificate` filters, if there are any.
    pub fn certificate_limits(&self) -> Option<CertificateLimits> {
        let settings = || self.certificate_filters();
        settings().next()?;

        let lists = settings().flat_map(|it| [&it.names, &it.common_names]);
        let revoked =
            settings().flat_map(|it| it.revoked_serials.iter().chain(&it.revoked_fingerprints));
        Some(CertificateLimits {
            name_lists: lists.filter(|names| !names.is_empty()).count(),
            revoked: revoked.map(|digits| digits.trim_start_matches('0').to_owned()).collect(),
        })
    }

    fn certificate_filters(&self) -> impl Iterator<Item = &proto::ClientCertificate> {
        let filters = if self.protects { self.filters() } else { &[] };
        filters.iter().flat_map(|filter| &filter.client_certificate)
    }

    /// Whether the rule is a route that takes requests over HTTPS.
    pub fn serves_https(&self) -> bool {
        let is_route =
            !self.is_site && !self.is_maintenance && !self.has_tcp && !self.has_passthrough;
        let alternatives = self.matching().map_or(&[][..], |matching| &matching.any);

        is_route
            && self.message().is_some()
            && (alternatives.is_empty() || alternatives.iter().any(|it| it.scheme != "http"))
    }

    /// The highest rule format among the rule's filters outside `UNPROTECTING_FILTERS`.
    ///
    /// A node with a lower format does not know one of these filters. It assumes that the filter
    /// protects, and so refuses the requests that it covers.
    pub fn format_of_closing_filters(&self) -> u32 {
        let fields = self.encoded().all("filters").flat_map(Encoded::messages);
        let closing =
            fields.filter(|(field, _)| !UNPROTECTING_FILTERS.contains(&field.number.into()));
        let features = closing.filter_map(|(field, _)| FEATURES.get(&("Filter", &field.name)));
        features.map(|feature| feature.format).fold(LOWEST_RULE_FORMAT, u32::max)
    }
}

/// Returns the format that the stored version (`held`) already needs. Nodes below that format
/// cannot use the rule anyway, so they need not block the update to `new`.
///
/// Returns 0, which exempts no node, if the update adds protection.
pub fn format_already_lacking(id: &RuleId, held: &RuleVersion, new: &RuleVersion) -> u32 {
    let change = RuleChange { id: id.clone(), before: held.outline(), after: new.outline() };
    if change.tightened().is_some()
        || new.format_of_closing_filters() > held.format_of_closing_filters()
    {
        return 0;
    }
    required_format(held.bytes())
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
    let (kind, settings) = filter.protection()?;
    let when = filter.all("when").map(Encoded::copy).collect();
    let admits_strangers = settings.has("optional") || only_denies_some(filter);
    Some(Protection { kind, when, settings: settings.copy(), admits_strangers })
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tradewind_model::rule::Action;

    use super::*;
    use crate::documents::document::{rule_data_from_json, rules_from_yaml_or_json};
    use crate::tests::any_rule::any_rule;

    proptest! {
        /// Fails when a filter's `FilterEffect` and its `FilterSettings::protects` disagree.
        #[test]
        fn rule_outline_agrees_with_parsed_rule(document in any_rule()) {
            let parsed = rule_data_from_json("a", &document).unwrap();
            let (rule, outline) = (parsed.rule, StoredRules.outline(&parsed.data));
            prop_assert_eq!(outline.is_none(), matches!(rule.action, Action::Pool(_)));
            let outline = outline.unwrap_or_default();
            let protecting = rule.filters.iter().filter(|one| one.parts().0.protects());
            prop_assert_eq!(outline.protections.len(), protecting.count());
            prop_assert_eq!(StoredRules.protects(&parsed.data), rule.protects());
            prop_assert_eq!(outline.is_site, rule.action == Action::Site);
            prop_assert_eq!(outline.hosts, rule.hosts);
        }
    }

    #[test]
    fn rate_limit_is_protective_unless_dry_run() {
        for (is_dry_run, protects) in [(true, false), (false, true)] {
            let filter = format!("{{ rateLimit: {{ rate: 1/s, dryRun: {is_dry_run} }} }}");
            let text = format!("{{ id: a, data: {{ site: {{}}, filters: [{filter}] }} }}");
            let data = rules_from_yaml_or_json(&text).unwrap().remove(0).data;
            assert_eq!(StoredRules.protects(&data), protects);
        }
    }
}
