//! The contents of Secrets in the input, which hold the password hashes of Basic authentication.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::objects::Cluster;

/// The text values of a Secret by their keys. Empty if the input does not have the Secret.
pub(super) fn data(cluster: &Cluster, namespace: &str, name: &str) -> BTreeMap<String, String> {
    let Some(secret) = cluster.get("Secret", namespace, name) else { return BTreeMap::new() };
    let texts = |field: &str| {
        let entries = secret.body[field].as_object().into_iter().flatten();
        entries.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
    };
    let decoded = texts("data").filter_map(|(key, text)| {
        let bytes = STANDARD.decode(text.split_whitespace().collect::<String>()).ok()?;
        Some((key, String::from_utf8(bytes).ok()?))
    });
    decoded.chain(texts("stringData")).collect()
}

/// The lines of an htpasswd file, without comments.
pub(super) fn lines(text: &str) -> Vec<String> {
    let lines = text.lines().map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}
