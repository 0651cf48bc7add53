//! The names that the fleet has certificates for: added and removed by operators, and by the hosts of rules.

use std::collections::{BTreeMap, BTreeSet};

use tokio::task::{JoinError, JoinSet};

use super::keeper::Keeper;
use super::rehearsal::rehearse;
use super::writing::{put, remove, write};
use crate::identity::sealing::SealingKey;
use crate::model::certificate::{
    AcmeAccount, CertificateRecord, ManagedName, NameOrigin, certificate_id, name_id,
};
use crate::model::commit_note::CommitNote;
use crate::model::limits;
use crate::model::moment::{WallTime, millis};
use crate::model::rule::HostPattern;
use crate::orchestrator::command::DriverError;
use crate::orchestrator::identity::ClusterIdentity;
use crate::orchestrator::indexes::certificate_records::HeldName;
use crate::orchestrator::indexes::ledger_index::LedgerIndex;
use crate::orchestrator::records::Records;
use crate::schema::section::Normal;
use crate::schema::text::host_pattern;
use crate::wire::rules::document::hosts_of;

/// Why a name cannot be changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NameError {
    /// No certificate is possible for it; nothing was changed.
    #[error("{0}")]
    Invalid(String),
    /// The fleet does not have it.
    #[error("the fleet orders no certificates for {0}")]
    Unknown(String),
    /// Others change the same all the time; nothing was changed.
    #[error("others change the same names: try again")]
    Contested,
    #[error("{0}")]
    Driver(DriverError),
}

/// A name that a CA may certify, in its normal form.
pub(crate) fn read_name(text: &str) -> Result<String, NameError> {
    let pattern = host_pattern(text).map_err(|flaw| {
        let hint = flaw.hint.as_ref().map_or_else(String::new, |hint| format!(" ({hint})"));
        NameError::Invalid(format!("{}{hint}", flaw.detail))
    })?;
    let (HostPattern::Exact(host) | HostPattern::Suffix(host)) = &pattern;
    let refuse = |why: &str| Err(NameError::Invalid(format!("{text} {why}")));
    if host.starts_with('[') || host.parse::<std::net::IpAddr>().is_ok() {
        return refuse("is an address: certificates are ordered for names");
    }
    if !host.contains('.') || host.contains('_') || host.ends_with(".localhost") {
        return refuse("is no public name: certificate authorities do not know it");
    }
    Ok(pattern.normal().into_owned())
}

/// Like `read_name`, with the error as text for callers outside the orchestrator.
pub(crate) fn certifiable_name(text: &str) -> Result<String, String> {
    read_name(text).map_err(|error| error.to_string())
}

/// Adds names; gives those that were not there. Names that are there are tried again at once.
pub(crate) async fn add(
    records: &Records,
    names: &[String],
    origin: NameOrigin,
    author: &str,
) -> Result<Vec<String>, NameError> {
    for _ in 0..ATTEMPTS {
        let held = records.certificates().names;
        let new: Vec<String> =
            names.iter().filter(|name| !held.contains_key(*name)).cloned().collect();
        if held.len() + new.len() > limits::MANAGED_NAMES {
            let most = limits::MANAGED_NAMES;
            return Err(NameError::Invalid(format!(
                "a fleet has certificates for at most {most} names"
            )));
        }
        let failed = names.iter().filter_map(|name| held.get(name));
        let failed = failed.filter(|held| held.state.value.retry.0 > 0).map(|held| {
            let (retry, failure) = (WallTime(0), String::new());
            let state = ManagedName { retry, failure, ..held.state.value.clone() };
            put(&CertificateRecord::Name(state), held.state.version)
        });
        let added = new.iter().map(|name| ManagedName::new(name, origin));
        let added = added.map(|name| put(&CertificateRecord::Name(name), 0));
        let intents: Vec<_> = added.chain(failed).collect();
        if intents.is_empty() {
            return Ok(new);
        }
        let note = CommitNote::new(author, &format!("certificates for {}", names.join(", ")));
        if write(records, intents, note).await.map_err(NameError::Driver)? {
            return Ok(new);
        }
    }
    Err(NameError::Contested)
}

/// Orders the next certificate of a name now.
pub(crate) async fn renew(records: &Records, name: &str, author: &str) -> Result<(), NameError> {
    let note = CommitNote::new(author, &format!("renews the certificate for {name}"));
    change(records, name, note, |held| {
        let (renew, retry, failure) = (WallTime(0), WallTime(0), String::new());
        let state = ManagedName { renew, retry, failure, ..held.state.value.clone() };
        vec![put(&CertificateRecord::Name(state), held.state.version)]
    })
    .await
}

/// Nodes stop serving the certificate of a name, and nobody renews it.
pub(crate) async fn forget(records: &Records, name: &str, author: &str) -> Result<(), NameError> {
    let note = CommitNote::new(author, &format!("no certificates for {name} any more"));
    change(records, name, note, |held| {
        let certificate = held.certificate.as_ref();
        let certificate = certificate.map(|one| remove(certificate_id(name), one.version));
        [remove(name_id(name), held.state.version)].into_iter().chain(certificate).collect()
    })
    .await
}

/// Replaces the records of a name, however often others do at the same time.
pub(super) async fn change(
    records: &Records,
    name: &str,
    note: CommitNote,
    intents: impl Fn(&HeldName) -> Vec<crate::engine::write::Intent>,
) -> Result<(), NameError> {
    for _ in 0..ATTEMPTS {
        let held = records.certificates().names.remove(name);
        let held = held.ok_or_else(|| NameError::Unknown(name.to_owned()))?;
        if write(records, intents(&held), note.clone()).await.map_err(NameError::Driver)? {
            return Ok(());
        }
    }
    Err(NameError::Contested)
}

/// Replaces all certificates, because `who` has their private keys; gives how many there are. They are ordered
/// one after another, within the limits of CAs.
pub(crate) async fn replace_all(
    records: &Records,
    cluster: &ClusterIdentity,
    author: &str,
    who: &str,
) -> Result<usize, NameError> {
    for _ in 0..ATTEMPTS {
        let held = records.certificates();
        let Some(account) = held.account else { return Ok(0) };
        let generation = account.value.generation + 1;
        let next_key = SealingKey::for_certificates(&cluster.keys.key, generation).id();
        let changed = AcmeAccount { generation, next_key, ..account.value };
        let mut intents = vec![put(&CertificateRecord::Account(changed), account.version)];
        let now = records.clock.wall().0;
        let certified = held.names.into_values().filter(|held| held.certificate.is_some());
        for (before, held) in (0..).zip(certified) {
            let (renew, retry) = (WallTime(now + before * millis(APART)), WallTime(0));
            let state = ManagedName { renew, retry, revoke: true, ..held.state.value };
            intents.push(put(&CertificateRecord::Name(state), held.state.version));
        }
        let count = intents.len() - 1;
        let note = CommitNote::new(author, &format!("replaces certificates whose keys {who} has"));
        if write(records, intents, note).await.map_err(NameError::Driver)? {
            return Ok(count);
        }
    }
    Err(NameError::Contested)
}

/// The hosts of rules, and which of them do not lead to the fleet.
#[derive(Default)]
pub(super) struct RuleHosts {
    index: LedgerIndex<Vec<String>>,
    /// When to look at a host again, and after how many looks.
    elsewhere: BTreeMap<String, (WallTime, u32)>,
}

impl RuleHosts {
    /// Adds hosts of rules that lead to the fleet. Gives all hosts that rules name.
    pub(super) async fn look(&mut self, keeper: &Keeper) -> BTreeSet<String> {
        self.index.follow(&keeper.records.view().ledger, |record| {
            let exact = hosts_of(record.body.data()?).into_iter().filter_map(|host| match host {
                HostPattern::Exact(host) => read_name(&host).ok(),
                HostPattern::Suffix(_) => None,
            });
            Some(exact.collect::<Vec<String>>()).filter(|hosts| !hosts.is_empty())
        });
        let hosts: BTreeSet<String> = self.index.rules.values().flatten().cloned().collect();
        self.elsewhere.retain(|host, _| hosts.contains(host));
        let (held, now) = (keeper.records.certificates().names, keeper.records.clock.wall());
        let has_wildcard = |host: &str| {
            host.split_once('.').is_some_and(|(_, rest)| held.contains_key(&format!("*.{rest}")))
        };
        let is_new = |host: &&String| {
            let rests = self.elsewhere.get(*host).is_some_and(|(until, _)| *until > now);
            !held.contains_key(*host) && !has_wildcard(host) && !rests
        };
        let new: Vec<String> = hosts.iter().filter(is_new).take(MAX_REHEARSALS).cloned().collect();
        if new.is_empty() {
            return hosts;
        }
        let Some(account) = keeper.account_or_log().await else { return hosts };
        keeper.reached_nodes().await;
        let (thumbprint, port) =
            (account.key_thumbprint().to_owned(), keeper.authority.settings.http_port);
        let mut looks = JoinSet::new();
        for host in new {
            let thumbprint = thumbprint.clone();
            looks.spawn(async move { (rehearse(&host, &thumbprint, port).await.is_ok(), host) });
        }
        let mut found = Vec::new();
        while let Some(looked) = looks.join_next().await {
            let log =
                |error: &JoinError| tracing::error!(%error, "the task of a rehearsal has failed");
            let Ok((leads_here, host)) = looked.inspect_err(log) else { continue };
            if leads_here {
                found.push(host);
                continue;
            }
            let looks = self.elsewhere.get(&host).map_or(0, |(_, looks)| *looks);
            let pause = (keeper.authority.settings.pace.look * 2_u32.pow(looks.min(10))).min(DAY);
            self.elsewhere.insert(host, (WallTime(now.0 + millis(pause)), looks + 1));
        }
        if !found.is_empty()
            && let Err(error) = add(&keeper.records, &found, NameOrigin::Rule, "").await
        {
            tracing::warn!(%error, "no certificates are ordered for the hosts of rules");
        }
        hosts
    }
}

/// Forgets names that came from rules, once they are due for renewal and no rule has them any more.
pub(super) async fn forget_unused(keeper: &Keeper, hosts: &BTreeSet<String>) {
    let now = keeper.records.clock.wall();
    for (name, held) in keeper.records.certificates().names {
        let state = &held.state.value;
        let is_over = state.renew <= WallTime(now.0 + millis(DAY));
        if state.origin == NameOrigin::Rule && is_over && !hosts.contains(&name) {
            forget_unneeded(keeper, &name).await;
        }
    }
}

/// Forgets a name that is no longer needed. After a failure, the next check of the name tries
/// again.
pub(super) async fn forget_unneeded(keeper: &Keeper, name: &str) {
    if let Err(error) = forget(&keeper.records, name, "").await {
        tracing::debug!(name, %error, "a name that is no longer needed cannot be removed yet");
    }
}

/// Attempts to write while others change the same.
const ATTEMPTS: usize = 10;
/// How many hosts are checked at one time.
const MAX_REHEARSALS: usize = 32;
/// Let's Encrypt takes 300 orders in three hours.
const APART: std::time::Duration = std::time::Duration::from_secs(40);
const DAY: std::time::Duration = std::time::Duration::from_secs(86_400);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_can_be_certified_are_taken() {
        for (text, name) in [
            ("Shop.Example.com.", "shop.example.com"),
            ("*.example.com", "*.example.com"),
            ("xn--bcher-kva.example", "xn--bcher-kva.example"),
        ] {
            assert_eq!(read_name(text).unwrap(), name);
        }
        for (text, cause) in [
            ("10.0.0.1", "is an address"),
            ("[2001:db8::1]", "is an address"),
            ("localhost", "is no public name"),
            ("shop", "is no public name"),
            ("*.shop", "is no public name"),
            ("a.*.example.com", "a wildcard is a leading"),
            ("shop.example.com:443", "did you mean"),
            ("https://shop.example.com/", "shop.example.com"),
        ] {
            let why = read_name(text).unwrap_err().to_string();
            assert!(why.contains(cause), "{why}");
        }
    }
}
