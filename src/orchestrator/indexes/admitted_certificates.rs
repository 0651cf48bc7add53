//! Warns when a host keeps a `clientCertificate` filter, but the filter loses a list of names or a
//! revocation.
//!
//! The filter may stay in its rule, or move to a site or to another rule of the same write.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use bytes::Bytes;
use tradewind_model::ids::RuleId;
use tradewind_model::rule::HostPattern;
use tradewind_monitor::fleet::problem::named;
use tradewind_monitor::protection_warnings::Warning;
use tradewind_replication::protection::host_index::HostIndex;
use tradewind_rules::documents::named_hosts::NamedHosts;
use tradewind_rules::documents::protection::CertificateLimits;
use tradewind_rules::documents::version::RuleVersion;

/// Returns a warning for each rule whose hosts admit more client certificates after a write.
/// `before` and `after` hold the newest version of each rule.
pub(super) fn warnings(
    before: &BTreeMap<&RuleId, Bytes>,
    after: &BTreeMap<&RuleId, Bytes>,
) -> Vec<Warning> {
    let successors = LazyCell::new(|| successors(before, after));

    let mut warnings = Vec::new();
    for (id, data) in before.iter().filter(|(id, data)| after.get(*id) != Some(data)) {
        let Some(old) = RuleVersion::newest(data).certificate_limits() else { continue };
        let hosts = NamedHosts::of_newest(data);
        let mut passed_on = hosts.indexed_patterns();
        let mut text = None;

        if let Some(data) = after.get(id)
            && let Some(new) = RuleVersion::newest(data).certificate_limits()
        {
            let new_hosts = NamedHosts::of_newest(data);
            let kept = new_hosts.indexed_patterns();
            passed_on.retain(|host| !kept.contains(host));
            text = losses(&old, &new);
        }

        let at_successors = |host| losses(&old, &limits_at(host, &successors)?);
        let text = text.or_else(|| passed_on.into_iter().find_map(at_successors));
        warnings.extend(text.map(|text| (RuleId::clone(id), text)));
    }
    warnings
}

/// Indexes the certificate limits of all sites and written rules by host. A changed rule's filter
/// may have moved to any of them.
fn successors(
    before: &BTreeMap<&RuleId, Bytes>,
    after: &BTreeMap<&RuleId, Bytes>,
) -> HostIndex<Rc<CertificateLimits>> {
    let mut successors = HostIndex::default();
    for (id, data) in after {
        if (RuleVersion::newest(data).is_site || before.get(id) != Some(data))
            && let Some(limits) = RuleVersion::newest(data).certificate_limits().map(Rc::new)
        {
            for host in NamedHosts::of_newest(data).indexed_patterns() {
                successors.insert(host, limits.clone());
            }
        }
    }
    successors
}

/// Combines the limits that apply to a host. Returns `None` if no client certificate is checked
/// there.
fn limits_at(
    host: Option<&HostPattern>,
    by_host: &HostIndex<Rc<CertificateLimits>>,
) -> Option<CertificateLimits> {
    let mut sum = None;
    for limits in by_host.including(host) {
        add(sum.get_or_insert_default(), &limits);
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
            "removes a list of allowed names, so more client certificates from the trusted CAs are \
             accepted"
                .to_owned(),
        );
    }

    let restored: Vec<&str> = old.revoked.difference(&new.revoked).map(String::as_str).collect();
    if !restored.is_empty() {
        losses.push(format!("removes the revocation of {}", named(&restored, "certificates")));
    }

    (!losses.is_empty())
        .then(|| format!("in clientCertificate, this change {}", losses.join(", and ")))
}
