//! Adds the hosts of rules to the managed names (`--acme-rules`), and removes those that no rule has.
//!
//! A host that does not point to the fleet is skipped, and the reason is kept for the operator.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tradewind_model::backoff::Backoff;
use tradewind_model::ledger::certificate::NameOrigin;
use tradewind_model::moment::{WallTime, millis};
use tradewind_model::rule::HostPattern;
use tradewind_model::rule::ports::RulePorts;
use tradewind_rules::documents::document::hosts_of;
use tradewind_rules::documents::version::RuleVersion;

use super::names::{add, forget_unneeded, read_name};
use super::reconciler::CertificateReconciler;
use super::self_check::rehearse;
use crate::acme_status::SkippedHost;
use crate::indexes::ledger_index::LedgerIndex;

/// How many hosts are checked and added at one time.
const MAX_NEW_HOSTS: usize = 32;
const DAY: Duration = Duration::from_hours(24);
/// The longest pause for a skipped host as a multiple of the first, which makes 8.5 hours.
const MAX_PAUSE_FACTOR: u32 = 1_024;

/// With `--acme-rules`, keeps the managed names in step with the hosts of rules until the
/// orchestrator stops.
pub(super) async fn follow_rules(reconciler: &CertificateReconciler) {
    if !reconciler.authority.settings.from_rules {
        return std::future::pending().await;
    }

    let mut index: LedgerIndex<(Vec<String>, RulePorts)> = LedgerIndex::default();
    loop {
        if reconciler.records.view().fence.is_none() {
            index.follow(&reconciler.records.view().ledger, |record| {
                certifiable_hosts(record.body.data()?)
            });

            // Collect the hosts of all rules. Leave out those with TLS passthrough, whose
            // certificates are served by their targets.
            let passed = reconciler.records.facts().passthrough.hosts();
            let is_passed = |host: &String, ports: &RulePorts| {
                passed.get(host).is_some_and(|at| {
                    ports.names().all(|name| at.iter().any(|it| it.has(Some(name))))
                })
            };
            let mut hosts = BTreeSet::new();
            for (named, ports) in index.rules.values() {
                hosts.extend(named.iter().filter(|host| !is_passed(host, ports)).cloned());
            }

            remove_uploaded(reconciler, &mut hosts);
            add_new(reconciler, &hosts).await;
            forget_unused(reconciler, &hosts).await;
        }

        tokio::time::sleep(reconciler.authority.settings.pace.look).await;
    }
}

/// Returns the exact hosts of an encoded rule that a CA can certify, with the rule's ports.
/// Returns `None` if the rule has no such host.
fn certifiable_hosts(rule: &Bytes) -> Option<(Vec<String>, RulePorts)> {
    let exact = hosts_of(rule).into_iter().filter_map(|host| match host {
        // Internal rules and the markers of `sync` have such hosts, which no client requests.
        HostPattern::Exact(host) if host.ends_with(".invalid") => None,
        HostPattern::Exact(host) => read_name(&host).ok(),
        HostPattern::Suffix(_) => None,
    });
    let hosts: Vec<String> = exact.collect();
    if hosts.is_empty() { None } else { Some((hosts, RuleVersion::oldest(rule).ports())) }
}

/// Removes the hosts that have a valid uploaded certificate which is not self-signed.
///
/// Another ACME client may renew that certificate. If the fleet managed the name, nodes would
/// intercept that client's HTTP challenges.
fn remove_uploaded(reconciler: &CertificateReconciler, hosts: &mut BTreeSet<String>) {
    let now = reconciler.records.clock.wall();
    let uploads = reconciler.records.uploads().all.into_iter().map(|held| held.value);
    let issued = uploads.filter(|upload| !upload.is_self_signed).map(|upload| upload.certificate);
    let valid = issued.filter(|certificate| (certificate.begins..certificate.ends).contains(&now));
    let names: BTreeSet<String> = valid.map(|certificate| certificate.name).collect();

    hosts.retain(|host| {
        let wildcard = host.split_once('.').map(|(_, rest)| format!("*.{rest}"));
        !names.contains(host) && wildcard.is_none_or(|wildcard| !names.contains(&wildcard))
    });
}

async fn add_new(reconciler: &CertificateReconciler, hosts: &BTreeSet<String>) {
    let mut new = due_hosts(reconciler, hosts);
    if reconciler.authority.settings.rehearses && !new.is_empty() {
        new = rehearse_hosts(reconciler, new).await;
    }
    if new.is_empty() {
        return;
    }

    match add(&reconciler.records, &new, NameOrigin::Rule, "").await {
        Ok(_) => reconciler.status.skipped_hosts().retain(|host, _| !new.contains(host)),
        Err(error) => {
            for host in &new {
                skip(reconciler, host, &error.to_string());
            }
        }
    }
}

/// Returns the next hosts to add as managed names. A host that was skipped is left out until its
/// retry time.
fn due_hosts(reconciler: &CertificateReconciler, hosts: &BTreeSet<String>) -> Vec<String> {
    let held = reconciler.records.certificates().names;
    let now = reconciler.records.clock.wall();
    let is_managed = |host: &str| {
        let wildcard = host.split_once('.').map(|(_, rest)| format!("*.{rest}"));
        held.contains_key(host) || wildcard.is_some_and(|wildcard| held.contains_key(&wildcard))
    };

    let mut skipped = reconciler.status.skipped_hosts();
    skipped.retain(|host, _| hosts.contains(host) && !is_managed(host));
    let is_due = |host: &&String| {
        !is_managed(host) && skipped.get(*host).is_none_or(|skipped| skipped.retry <= now)
    };
    hosts.iter().filter(is_due).take(MAX_NEW_HOSTS).cloned().collect()
}

/// Returns the hosts whose DNS records point to the fleet. The others are recorded as skipped.
async fn rehearse_hosts(reconciler: &CertificateReconciler, hosts: Vec<String>) -> Vec<String> {
    let account = match reconciler.authority.account().await {
        Ok(account) => account,
        Err(failed) => {
            for host in &hosts {
                skip(reconciler, host, &failed.why);
            }
            return Vec::new();
        }
    };

    reconciler.wait_for_nodes().await;
    let port = reconciler.authority.settings.http_port;
    let mut checks = JoinSet::new();
    for host in hosts {
        let thumbprint = account.key_thumbprint().to_owned();
        checks.spawn(async move { (rehearse(&host, &thumbprint, port).await, host) });
    }

    let mut found = Vec::new();
    while let Some(checked) = checks.join_next().await {
        match checked {
            Ok((Ok(()), host)) => found.push(host),
            Ok((Err(failed), host)) => skip(reconciler, &host, &failed.why),
            Err(error) => tracing::error!(%error, "ACME self-check task failed"),
        }
    }
    found
}

/// Records why a host gets no certificate, and checks it again after a pause that doubles.
fn skip(reconciler: &CertificateReconciler, host: &str, why: &str) {
    let mut skipped = reconciler.status.skipped_hosts();
    let before = skipped.get(host);
    if before.is_none_or(|before| before.why != why) {
        tracing::warn!(host, why, "skipping the certificate order for this host (--acme-rules)");
    }

    let failures = before.map_or(0, |before| before.failures);
    let first = reconciler.authority.settings.pace.look;
    let pause = Backoff::new(first, first * MAX_PAUSE_FACTOR).pause(failures);
    let retry = WallTime(reconciler.records.clock.wall().0 + millis(pause));
    let entry = SkippedHost { why: why.to_owned(), failures: failures + 1, retry };
    skipped.insert(host.to_owned(), entry);
}

/// Forgets names that came from rules, once they are due for renewal and no rule has them any more.
async fn forget_unused(reconciler: &CertificateReconciler, hosts: &BTreeSet<String>) {
    let now = reconciler.records.clock.wall();
    for (name, held) in reconciler.records.certificates().names {
        let state = &held.state.value;
        let is_over = held.renewal() <= WallTime(now.0 + millis(DAY));
        if state.origin == NameOrigin::Rule && is_over && !hosts.contains(&name) {
            forget_unneeded(&reconciler.records, &name).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tradewind_rules::documents::document::rules_from_yaml_or_json;

    use super::*;

    #[test]
    fn hosts_that_no_client_requests_get_no_certificate() {
        let hosts = |data: &str| {
            let text = format!("id: a\ndata: {{ targets: ['http://10.0.0.1'], {data} }}");
            certifiable_hosts(&rules_from_yaml_or_json(&text).unwrap()[0].data).map(|it| it.0)
        };

        assert_eq!(hosts("internal: { from: [b] }"), None);
        assert_eq!(
            hosts("match: { hosts: [a.invalid, a.example.com] }").unwrap(),
            ["a.example.com"]
        );
    }
}
