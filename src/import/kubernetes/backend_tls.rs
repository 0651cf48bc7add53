//! BackendTLSPolicy: how the routes of the Gateway API reach a Service over TLS.
//!
//! Invariant: a Service with a policy that cannot be applied gets no request.

use super::objects::{Cluster, Key, Object, list};
use super::secrets;

/// The name and the issuers that the certificates of a Service's pods must have.
pub(super) struct BackendTls<'a> {
    pub(super) hostname: &'a str,
    /// PEM texts; none for the CAs of the nodes.
    pub(super) authorities: Vec<String>,
}

impl<'a> BackendTls<'a> {
    /// Reads a policy, or says why it cannot be applied.
    pub(super) fn read(policy: &'a Object, cluster: &Cluster) -> Result<BackendTls<'a>, String> {
        let source = policy.source();
        let validation = &policy.spec()["validation"];
        let hostname = validation["hostname"].as_str();
        let hostname = hostname.ok_or_else(|| format!("{source} has no validation.hostname"))?;
        let names = list(&validation["subjectAltNames"]);
        if !names.is_empty() && !names.iter().any(|name| name["hostname"] == hostname) {
            return Err(format!("the subjectAltNames of {source} must include its hostname"));
        }
        let read = |key: Key| {
            let (kind, _, name) = &key;
            secrets::ca(cluster, &key).ok_or_else(|| {
                format!("{source} needs ca.crt of the {kind} {name}, which was not found")
            })
        };
        let authorities = ca_references(policy).map(read).collect::<Result<_, _>>()?;
        Ok(BackendTls { hostname, authorities })
    }
}

/// The objects that hold the CAs of a policy.
pub(super) fn ca_references(policy: &Object) -> impl Iterator<Item = Key> {
    list(&policy.spec()["validation"]["caCertificateRefs"]).iter().map(|reference| {
        let text = |key: &str| reference[key].as_str().unwrap_or_default().to_owned();
        (text("kind"), policy.namespace().to_owned(), text("name"))
    })
}
