//! Decides which certificates of Secrets are uploaded and which are removed. `secrets` does the I/O.
//!
//! Invariant: all certificates for a host name come from one namespace, which is the namespace of
//! the oldest object with a usable Secret. A team therefore cannot replace another team's
//! certificate with one that expires later.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tradewind_client::api::UploadRow;
use tradewind_import::kubernetes::api::object::SecretData;
use tradewind_import::kubernetes::{SecretName, TlsReference};
use tradewind_model::ledger::certificate::{DEFAULT_SOURCE, chain_digest};
use tradewind_model::moment::WallTime;
use tradewind_platform::tls::certified_key::{CertificateError, CertificateFiles};
use tradewind_platform::tls::upload::CertificatePair;

/// The Secrets that cannot be used, each with a message.
pub(super) type SecretFaults = BTreeMap<SecretName, String>;

/// The references whose Secrets have been checked. Their certificates are uploaded, except for the
/// Secrets in `faults`.
#[derive(Clone, Default, PartialEq)]
pub(super) struct CheckedSecrets {
    pub(super) references: BTreeSet<TlsReference>,
    pub(super) faults: SecretFaults,
}

/// The certificate of a Secret, or why it has none.
pub(super) type Content = Result<CertificatePair, String>;

/// The certificates to upload to the orchestrator and to remove from it.
#[derive(Default)]
pub(super) struct CertificatePlan<'a> {
    pub(super) uploads: Vec<(&'a SecretName, &'a CertificatePair, Vec<String>)>,
    /// The host names whose certificates are removed, grouped by the source of the upload.
    pub(super) removals: BTreeMap<&'a str, Vec<String>>,
    pub(super) faults: SecretFaults,
    /// Log messages about hosts for which a usable Secret is not served.
    pub(super) warnings: Vec<String>,
}

/// Reads the certificate of a Secret.
pub(super) fn content(secret: &SecretData) -> Content {
    let entry = |key: &str| {
        let bytes = secret.data.get(key).and_then(|text| STANDARD.decode(text).ok());
        bytes.filter(|bytes| !bytes.is_empty()).ok_or_else(|| format!("{key} is empty"))
    };
    let files = CertificateFiles::of_secret(entry("tls.crt")?, entry("tls.key")?);
    CertificatePair::of_files(&files).map_err(|why| match why {
        CertificateError::NoKey => "tls.key contains no private key".to_owned(),
        why => format!("tls.crt {why}"),
    })
}

/// The name under which the orchestrator stores a Secret's certificate, such as
/// `{prefix}secret/NAMESPACE/NAME`. The default certificate has a fixed name, and must be the last
/// of the `references`.
pub(super) fn source(prefix: &str, secret: &SecretName, references: &[TlsReference]) -> String {
    if references.last().is_some_and(|last| last.is_default && last.secret == *secret) {
        return format!("{prefix}{DEFAULT_SOURCE}");
    }
    format!("{prefix}secret/{}/{}", secret.0, secret.1)
}

/// Compares the Secrets that exist with the uploads that the orchestrator has. The last certificate of
/// a Secret stays in use while the Secret exists but is unusable.
pub(super) fn plan<'a>(
    references: &'a [TlsReference],
    secrets: &'a BTreeMap<SecretName, Content>,
    held: &'a [UploadRow],
    prefix: &str,
    now: WallTime,
) -> CertificatePlan<'a> {
    // Index the uploads of this prefix by their source and host name.
    let source_prefix = format!("{prefix}secret/");
    let mut by_source: BTreeMap<&str, BTreeMap<&str, &UploadRow>> = BTreeMap::new();
    for row in held.iter().filter(|row| row.source.starts_with(&source_prefix)) {
        by_source.entry(&row.source).or_default().insert(&row.name, row);
    }

    // Decide which host names each Secret is served for.
    let mut plan = CertificatePlan::default();
    let mut owners: BTreeMap<String, &str> = BTreeMap::new();
    let mut wanted: BTreeMap<&SecretName, BTreeSet<String>> = BTreeMap::new();
    for reference in references {
        let secret = &reference.secret;
        let names = match usable(secrets.get(secret), now) {
            // A certificate without DNS names needs no check of the host's owner. Nodes prefer any
            // other certificate to it, so it cannot take a host from another namespace.
            Ok(pair) if pair.names.is_empty() => {
                wanted.entry(secret).or_default().extend(reference.names_without_proof());
                continue;
            }
            Ok(pair) => reference.names(&pair.names),
            Err(why) => {
                plan.add_fault(secret, why);

                // While the Secret exists, keep the names of its last upload.
                let source = source(prefix, secret, references);
                let mut uploaded_names = Vec::new();
                if secrets.contains_key(secret)
                    && let Some(rows) = by_source.get(source.as_str())
                {
                    uploaded_names.extend(rows.keys().map(|name| (*name).to_owned()));
                }
                reference.names(&uploaded_names)
            }
        };

        // Give each name to the namespace that claims it first.
        let kept = wanted.entry(secret).or_default();
        for name in names {
            let owner = *owners.entry(name.clone()).or_insert(&reference.namespace);
            if owner == reference.namespace || reference.is_default {
                kept.insert(name);
            } else {
                plan.warnings.push(format!(
                    "Secret {}/{} is not used for {name} because an older object in namespace \
                     {owner} already has a certificate for that host",
                    secret.0, secret.1
                ));
            }
        }
    }

    // Warn about the hosts that are left without a certificate.
    for reference in references {
        if let Ok(pair) = usable(secrets.get(&reference.secret), now) {
            plan.warnings.extend(unserved_hosts(reference, pair, &owners));
        }
    }

    // Compare the wanted names with the uploads that the orchestrator has.
    for (secret, names) in wanted {
        let mut rows =
            by_source.remove(source(prefix, secret, references).as_str()).unwrap_or_default();
        if let Ok(pair) = usable(secrets.get(secret), now) {
            plan.add_upload(secret, pair, &names, &rows);
        }
        rows.retain(|name, _| !names.contains(*name));
        plan.add_removals(rows.into_values());
    }

    // Remove the uploads of Secrets that nothing refers to any more.
    plan.add_removals(by_source.into_values().flat_map(BTreeMap::into_values));
    plan
}

impl<'a> CertificatePlan<'a> {
    pub(super) fn add_fault(&mut self, secret: &SecretName, why: &str) {
        let message = format!("Secret {}/{} cannot be used: {why}", secret.0, secret.1);
        self.faults.insert(secret.clone(), message);
    }

    fn add_upload(
        &mut self,
        secret: &'a SecretName,
        pair: &'a CertificatePair,
        names: &BTreeSet<String>,
        held: &BTreeMap<&str, &UploadRow>,
    ) {
        if names.is_empty() {
            let certified = pair.names.join(", ");
            let why = format!(
                "its certificate for {certified} matches none of the referencing object's \
                 permitted hosts"
            );
            return self.add_fault(secret, &why);
        }

        let digest = chain_digest(&pair.chain);
        let differs =
            |name: &&String| held.get(name.as_str()).is_none_or(|it| it.digest[..] != digest);
        let changed: Vec<String> = names.iter().filter(differs).cloned().collect();
        if !changed.is_empty() {
            self.uploads.push((secret, pair, changed));
        }
    }

    fn add_removals(&mut self, rows: impl Iterator<Item = &'a UploadRow>) {
        for row in rows {
            self.removals.entry(&row.source).or_default().push(row.name.clone());
        }
    }
}

/// Returns a warning for each host of a reference that is ignored, or that no Secret covers. Hosts
/// are checked against all `served` names, because an object may name several Secrets that each
/// cover some of its hosts.
fn unserved_hosts(
    reference: &TlsReference,
    pair: &CertificatePair,
    served: &BTreeMap<String, &str>,
) -> Vec<String> {
    let TlsReference { secret: (namespace, name), object, ignored, .. } = reference;
    if pair.names.is_empty() {
        return vec![format!(
            "the certificate in Secret {namespace}/{name} has no DNS name, so browsers will reject \
             it; reissue it with a subjectAltName"
        )];
    }

    let is_covered = |host: &&str| {
        let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        served.contains_key(*host)
            || wildcard.is_some_and(|wildcard| served.contains_key(&wildcard))
            || host.strip_prefix('*').is_some_and(|end| served.keys().any(|it| it.ends_with(end)))
    };

    let uncovered = reference.hosts().into_iter().filter(|host| !is_covered(host)).map(|host| {
        format!(
            "{object} references Secret {namespace}/{name} for {host}, but the certificate is only \
             valid for {}",
            pair.names.join(", ")
        )
    });

    let ignored = ignored.iter().map(|host| {
        format!(
            "Secret {namespace}/{name} is not used for {host} because {object} has no rule for \
             that host"
        )
    });
    uncovered.chain(ignored).collect()
}

fn usable(content: Option<&Content>, now: WallTime) -> Result<&CertificatePair, &str> {
    match content {
        None => Err("not found"),
        Some(Err(why)) => Err(why),
        Some(Ok(pair)) if pair.ends <= now => Err("the certificate has expired"),
        Some(Ok(pair)) => Ok(pair),
    }
}
