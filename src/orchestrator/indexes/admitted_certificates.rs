//! Warns when a host keeps a `clientCertificate`, but loses its names or revocations.
//!
//! The filter may stay in its rule, or pass to a site or to another rule of the same write.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tradewind_engine::fleet::problem::named;
use tradewind_engine::protection::host_index::{including_keys, key};
use tradewind_engine::protection::warnings::Warning;
use tradewind_model::ids::RuleId;
use tradewind_rules::wire::named_hosts::NamedHosts;
use tradewind_rules::wire::protection::{CertificateLimits, certificate_limits, is_site};

/// Compares the newest versions of rules before and after a write.
pub(super) fn warnings(
    before: &BTreeMap<&RuleId, Bytes>,
    after: &BTreeMap<&RuleId, Bytes>,
) -> Vec<Warning> {
    let mut successors: BTreeMap<String, CertificateLimits> = BTreeMap::new();
    for (id, data) in after {
        if (is_site(data) || before.get(id) != Some(data))
            && let Some(limits) = certificate_limits(data)
        {
            for host in host_keys(data) {
                add(successors.entry(host).or_default(), &limits);
            }
        }
    }

    let mut warnings = Vec::new();
    for (id, data) in before.iter().filter(|(id, data)| after.get(*id) != Some(data)) {
        let Some(old) = certificate_limits(data) else { continue };
        let mut passed_on = host_keys(data);
        let mut text = None;
        if let Some(data) = after.get(id)
            && let Some(new) = certificate_limits(data)
        {
            passed_on = &passed_on - &host_keys(data);
            text = losses(&old, &new);
        }

        let at_successors = |host: &String| losses(&old, &limits_at(host, &successors)?);
        let text = text.or_else(|| passed_on.iter().find_map(at_successors));
        warnings.extend(text.map(|text| (RuleId::clone(id), text)));
    }
    warnings
}

/// The sum of the limits that apply to a host; none if no certificate is checked there.
fn limits_at(
    host: &str,
    by_host: &BTreeMap<String, CertificateLimits>,
) -> Option<CertificateLimits> {
    let mut sum = None;
    for limits in including_keys(host).into_iter().filter_map(|key| by_host.get(key)) {
        add(sum.get_or_insert_default(), limits);
    }
    sum
}

fn add(sum: &mut CertificateLimits, limits: &CertificateLimits) {
    sum.name_lists += limits.name_lists;
    sum.revoked.extend(limits.revoked.iter().cloned());
}

fn losses(old: &CertificateLimits, new: &CertificateLimits) -> Option<String> {
    let mut losses = Vec::new();
    if new.name_lists < old.name_lists {
        losses.push(
            "removes a list of names, so that other certificates of its CAs get in".to_owned(),
        );
    }
    let restored: Vec<&str> = old.revoked.difference(&new.revoked).map(String::as_str).collect();
    if !restored.is_empty() {
        losses.push(format!("removes the revocation of {}", named(&restored, "certificates")));
    }
    (!losses.is_empty())
        .then(|| format!("in clientCertificate, this change {}", losses.join(", and ")))
}

fn host_keys(data: &Bytes) -> BTreeSet<String> {
    let patterns = NamedHosts::of_versions(data).pop().unwrap_or_default().patterns;
    if patterns.is_empty() {
        return BTreeSet::from([key(None)]);
    }
    patterns.iter().map(|host| key(Some(host))).collect()
}
