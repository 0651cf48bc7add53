//! The contents of Secrets in the input, which hold password hashes and CAs.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tradewind_model::text::file_text;

use super::api::object::{ConfigMap, Key, Object, Secret};
use super::cluster::Cluster;
use crate::condition::RouteCondition;

/// The CAs in a ConfigMap or Secret, in PEM form.
pub(super) fn ca(cluster: &Cluster, (kind, namespace, name): &Key) -> Option<String> {
    if kind == "Secret" {
        return data(cluster, namespace, name).remove("ca.crt");
    }

    let config_map = cluster.get(kind, namespace, name)?.typed::<ConfigMap>()?;
    config_map.spec.data.get("ca.crt")?.as_str().map(str::to_owned)
}

/// Resolves an entry of `caCertificateRefs` to PEM. The error is the `ResolvedRefs` condition of
/// the object `by`, with the reason `wrong_kind` if the entry is neither a ConfigMap nor a Secret.
pub(super) fn referenced_ca(
    cluster: &Cluster,
    key: &Key,
    by: &Object,
    wrong_kind: &'static str,
) -> Result<String, RouteCondition> {
    let (kind, _, name) = key;
    ca(cluster, key).filter(|text| text.contains("-----BEGIN CERTIFICATE-----")).ok_or_else(|| {
        let may_hold_one = matches!(kind.as_str(), "ConfigMap" | "Secret");
        RouteCondition::fails(
            if may_hold_one { "InvalidCACertificateRef" } else { wrong_kind },
            format!("{} requires ca.crt from {kind} {name}, which was not found", by.source()),
        )
    })
}

/// Returns advice for the user on how to provide a missing Secret.
pub(super) fn how_to_provide(cluster: &Cluster) -> &'static str {
    if cluster.unreadable.contains("Secret") {
        "allow sync to read Secrets; until then, existing routes keep their previous configuration"
    } else if cluster.is_live() {
        "create the Secret, and run sync with --secrets (sync.secrets in the chart)"
    } else {
        "import the Secret too"
    }
}

/// The text values of a Secret by their keys. Empty if the input does not have the Secret.
pub(super) fn data(cluster: &Cluster, namespace: &str, name: &str) -> BTreeMap<String, String> {
    let Some(secret) = cluster.find::<Secret>(namespace, name) else { return BTreeMap::new() };
    let decoded = secret.spec.data.iter().filter_map(|(key, text)| {
        let bytes = STANDARD.decode(text.split_whitespace().collect::<String>()).ok()?;
        Some((key.clone(), file_text::decode(bytes).ok()?))
    });
    decoded.chain(secret.spec.string_data.clone()).collect()
}

/// The lines of an htpasswd file, without comments.
pub(super) fn lines(text: &str) -> Vec<String> {
    let lines = text.lines().map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}

/// Parses a reference to a Secret, `[NAMESPACE/]NAME`. The default is the namespace of the Ingress.
pub(super) fn key(text: &str, ingress: &Object) -> Key {
    let (namespace, name) = text.split_once('/').unwrap_or((ingress.namespace(), text));
    ("Secret".to_owned(), namespace.to_owned(), name.to_owned())
}
