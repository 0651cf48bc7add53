//! BackendTLSPolicy: how the routes of the Gateway API reach a Service over TLS.
//!
//! Invariant: a Service with a policy that cannot be applied gets no request.

use super::api::object::{Key, Policy};
use super::cluster::Cluster;
use super::secrets;
use crate::condition::RouteCondition;

/// The name and the issuers that the certificates of a Service's pods must have.
pub(super) struct BackendTls<'a> {
    pub(super) hostname: &'a str,
    /// The CA certificates as PEM. If there are none, the nodes use their own trusted CAs.
    pub(super) authorities: Vec<String>,
}

impl<'a> BackendTls<'a> {
    /// Reads a BackendTLSPolicy. The error explains why the policy cannot be applied.
    pub(super) fn read(policy: &'a Policy, cluster: &Cluster) -> Result<BackendTls<'a>, String> {
        let source = policy.source();
        if let Some(flaw) = policy.spec.flaws.first() {
            return Err(format!("spec{} of {source} is unknown or invalid", flaw.path));
        }

        let validation = policy.spec.validation.as_ref();
        let named = validation.and_then(|it| Some((it.hostname.as_ref()?, &it.subject_alt_names)));
        let (hostname, names) =
            named.ok_or_else(|| format!("{source} is missing validation.hostname"))?;

        if !names.is_empty() && !names.iter().any(|name| name.hostname == *hostname) {
            return Err(format!("the subjectAltNames of {source} must include its hostname"));
        }

        let authorities = authorities(policy, cluster).map_err(|it| it.message)?;
        Ok(BackendTls { hostname, authorities })
    }
}

/// Returns the CA certificates of a policy. The error is the policy's `ResolvedRefs` condition.
pub(super) fn authorities(
    policy: &Policy,
    cluster: &Cluster,
) -> Result<Vec<String>, RouteCondition> {
    let read = |key: Key| secrets::referenced_ca(cluster, &key, policy, "InvalidKind");
    ca_references(policy).map(read).collect()
}

/// The objects that hold the CAs of a policy.
pub(super) fn ca_references(policy: &Policy) -> impl Iterator<Item = Key> {
    let references = policy.spec.validation.iter().flat_map(|it| &it.ca_certificate_refs);
    references.map(|it| {
        (it.kind.clone().unwrap_or_default(), policy.namespace().into(), it.name().into())
    })
}
