//! The Ingresses and Gateways that this fleet serves, and the TLS Secrets that they name.
//!
//! Invariant: a `TlsReference` covers only the hosts of its own object, and names only a Secret
//! that the object may use.

use std::collections::BTreeSet;

use tradewind_model::ledger::certificate::{LAST_DEFAULT_NAME, covers};

use super::api::gateway::Listener;
use super::api::ingress::IngressTls;
use super::api::object::{Gateway, Ingress, Key, Object};
use super::api::references::ObjectReference;
use super::backends::is_granted;
use super::cluster::Cluster;
use super::gateways::Gateways;
use super::hosts::intersection;
use super::ingress::classes::{ClassAdmission, IngressClasses};
use super::ingress::spec::entries;
use super::listener_sets::{GatewayListener, Listeners};
use crate::choices::Choices;
use crate::condition::RouteCondition;
use crate::syntax::fields::boolean;

/// The namespace and name of a Secret.
pub type SecretName = (String, String);

/// The Ingresses, Gateways and listeners that this fleet serves.
pub struct ServedObjects<'a> {
    cluster: &'a Cluster,
    pub ingresses: Vec<&'a Ingress>,
    /// The Gateways that are reached at the ordinary ports.
    pub gateways: Vec<&'a Gateway>,
    /// The Gateways that have their own address, or that a `GatewayObstacle` keeps from taking new
    /// routes at the shared address.
    pub with_other_address: BTreeSet<&'a Key>,
    /// The served listeners, at both ordinary and named ports.
    pub(super) listeners: Vec<GatewayListener<'a>>,
}

/// A reference from an object to the Secret with the certificate for its hosts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TlsReference {
    pub secret: SecretName,
    /// The namespace of the object, which may differ from that of the Secret.
    pub namespace: String,
    /// The kind and the name of the referring object, for messages.
    pub object: String,
    /// The entries of `tls.hosts` that the Ingress has no rule for.
    pub ignored: Vec<String>,
    /// Whether the reference comes from `--default-certificate`.
    pub is_default: bool,
    hosts: CertificateHosts,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CertificateHosts {
    OfIngress(BTreeSet<String>),
    /// The host name of a listener, or `None` for all hosts. Its wildcard matches any number of
    /// labels.
    OfListener(Option<String>),
}

impl<'a> ServedObjects<'a> {
    pub fn of(cluster: &'a Cluster, choices: &Choices) -> ServedObjects<'a> {
        // Select the Ingresses by their class.
        let classes = IngressClasses::read(cluster, choices);
        let mut ingresses: Vec<&Ingress> = cluster.all().collect();
        ingresses.retain(|ingress| matches!(classes.admit(*ingress), ClassAdmission::Served));

        // Find the Gateways that take no new routes at the shared address.
        let chosen = Gateways::of(cluster, choices);
        let has_other_address = |gateway: &&Gateway| {
            let name = gateway.full_name();
            let verdict = choices.verdict(&name);
            verdict.has_own_address() || verdict.obstacle.is_some() && chosen.serves(&name)
        };
        let with_other_address =
            cluster.gateways().filter(has_other_address).map(|it| &it.key).collect();

        let mut served = ServedObjects {
            cluster,
            ingresses,
            with_other_address,
            gateways: Vec::new(),
            listeners: Vec::new(),
        };

        // Collect the served listeners, and the Gateways that have one at the ordinary ports.
        for listener @ GatewayListener { gateway, spec, .. } in Listeners::of(cluster).all() {
            let name = gateway.full_name();
            let mapping = choices.mapping(gateway, spec);
            let is_ordinary =
                mapping.map_or(chosen.serves(&name) && spec.is_supported(), Option::is_none);
            if is_ordinary {
                served.gateways.push(gateway);
            }
            if is_ordinary || mapping.is_some() || choices.verdict(&name).has_own_address() {
                served.listeners.push(listener);
            }
        }

        served.gateways.sort_by_key(|gateway| &gateway.key);
        served.gateways.dedup_by_key(|gateway| &gateway.key);
        served
    }

    /// The ingress classes that have a published Ingress.
    pub fn published_classes(cluster: &Cluster) -> BTreeSet<String> {
        let classes = IngressClasses::read(cluster, &Choices::default());
        let is_published =
            |ingress: &&Ingress| entries(ingress).iter().any(|it| cluster.published.has(&it.name));
        cluster.all().filter(is_published).map(|it| classes.of(it).to_owned()).collect()
    }

    /// Returns all references to TLS Secrets, ordered from the oldest object to the newest.
    pub fn tls_references(&self) -> Vec<TlsReference> {
        let mut references: Vec<(&Object, TlsReference)> = Vec::new();
        for listener in &self.listeners {
            let secrets = ServedObjects::secrets_of_listener(self.cluster, *listener);
            references.extend(secrets.into_iter().flatten().map(|it| (listener.owner, it)));
        }

        for ingress in &self.ingresses {
            for entry in ingress.spec.tls.iter().filter(|it| !it.secret_name.is_empty()) {
                references.push((ingress, of_ingress(ingress, entry)));
            }
        }

        references.sort_by_key(|(object, _)| &object.metadata.creation_timestamp);
        references.into_iter().map(|(_, reference)| reference).collect()
    }

    /// Resolves each of a listener's `certificateRefs`. An error explains why the listener cannot
    /// use that reference.
    pub fn secrets_of_listener(
        cluster: &Cluster,
        GatewayListener { owner, spec: listener, .. }: GatewayListener<'_>,
    ) -> Vec<Result<TlsReference, RouteCondition>> {
        if !listener.terminates_tls() {
            return Vec::new();
        }

        let references = listener.tls.certificate_refs.iter();
        references.map(|reference| of_listener(reference, listener, owner, cluster)).collect()
    }
}

impl TlsReference {
    /// Creates the reference for the default certificate, which is served for all its own names and
    /// for hosts without another certificate.
    pub fn of_default(secret: SecretName) -> TlsReference {
        TlsReference {
            namespace: secret.0.clone(),
            secret,
            object: "--default-certificate".to_owned(),
            ignored: Vec::new(),
            is_default: true,
            hosts: CertificateHosts::OfListener(None),
        }
    }

    /// The hosts and wildcards for which the object expects a certificate.
    pub fn hosts(&self) -> Vec<&str> {
        match &self.hosts {
            CertificateHosts::OfIngress(hosts) => hosts.iter().map(String::as_str).collect(),
            CertificateHosts::OfListener(hostname) => hostname.as_deref().into_iter().collect(),
        }
    }

    /// The names for which a certificate without DNS names is served.
    pub fn names_without_proof(&self) -> Vec<String> {
        match self.hosts {
            CertificateHosts::OfListener(None) => vec![LAST_DEFAULT_NAME.to_owned()],
            _ => self.hosts().into_iter().map(str::to_owned).collect(),
        }
    }

    /// Returns the hosts for which a certificate is served, given its DNS names in `certified`.
    pub fn names(&self, certified: &[String]) -> Vec<String> {
        let mut names = Vec::new();
        for name in certified {
            match &self.hosts {
                CertificateHosts::OfIngress(hosts) => {
                    names.extend(hosts.iter().filter(|host| covers(name, host)).cloned());
                    // An Ingress for `*.example.com` may bring a certificate for `a.example.com`.
                    if hosts.iter().any(|host| host != name && covers(host, name)) {
                        names.push(name.clone());
                    }
                }
                CertificateHosts::OfListener(None) => names.push(name.clone()),
                CertificateHosts::OfListener(Some(hostname)) => {
                    names.extend(intersection(hostname, name).filter(|host| covers(name, host)));
                }
            }
        }
        names
    }
}

/// Resolves one entry of a listener's `certificateRefs`. `owner` is its Gateway or ListenerSet.
fn of_listener(
    reference: &ObjectReference,
    listener: &Listener,
    owner: &Object,
    cluster: &Cluster,
) -> Result<TlsReference, RouteCondition> {
    let namespace = reference.namespace.as_deref().unwrap_or(owner.namespace());
    let kind = reference.kind.as_deref().unwrap_or("Secret");
    let name = reference.name();

    if kind != "Secret" || !reference.group.is_empty() {
        let message = format!("{kind} {name} is not a Secret in the core API group");
        return Err(RouteCondition::fails("InvalidCertificateRef", message));
    }
    if !is_granted("Secret", namespace, name, owner, cluster) {
        let message = format!(
            "reference to Secret {namespace}/{name} is not permitted by any ReferenceGrant"
        );
        return Err(RouteCondition::fails("RefNotPermitted", message));
    }

    Ok(TlsReference {
        secret: (namespace.to_owned(), name.to_owned()),
        namespace: owner.namespace().to_owned(),
        object: owner.source(),
        ignored: Vec::new(),
        is_default: false,
        hosts: CertificateHosts::OfListener(listener.host()),
    })
}

/// Builds the reference for an entry of `spec.tls`. The entry applies to the hosts that it lists,
/// or to all hosts of the Ingress if it lists none. A listed host without a rule in the Ingress is
/// ignored.
fn of_ingress(ingress: &Ingress, entry: &IngressTls) -> TlsReference {
    let listed: Vec<String> = entry.hosts.iter().map(|it| it.to_ascii_lowercase()).collect();
    let rules = &ingress.spec.rules;
    let mut hosts: BTreeSet<String> = rules.iter().map(|rule| rule.host()).collect();
    let takes_all_hosts =
        hosts.remove("") || rules.is_empty() && ingress.spec.default_backend.is_some();
    let routed = with_aliases(ingress, &hosts);

    hosts.retain(|host| listed.is_empty() || listed.iter().any(|listed| covers(listed, host)));
    let mut ignored = Vec::new();
    for host in listed {
        if takes_all_hosts || routed.iter().any(|routed| covers(routed, &host)) {
            hosts.insert(host);
        } else if !routed.iter().any(|routed| covers(&host, routed)) {
            ignored.push(host);
        }
    }

    let namespace = ingress.namespace().to_owned();
    let secret = (namespace.clone(), entry.secret_name.clone());
    let object = format!("Ingress {}", ingress.full_name());
    let hosts = CertificateHosts::OfIngress(hosts);
    TlsReference { secret, namespace, object, ignored, is_default: false, hosts }
}

/// Returns `hosts` together with the hosts that `server-alias` and `from-to-www-redirect` add.
fn with_aliases(ingress: &Object, hosts: &BTreeSet<String>) -> Vec<String> {
    let annotation = |name: &str| {
        let key = format!("nginx.ingress.kubernetes.io/{name}");
        ingress.annotation(&key).unwrap_or_default().to_ascii_lowercase()
    };

    let mut all: Vec<String> = hosts.iter().cloned().collect();
    let aliases = annotation("server-alias");
    all.extend(aliases.split([',', ' ']).filter(|alias| !alias.is_empty()).map(str::to_owned));
    if boolean(&annotation("from-to-www-redirect")) == Some(true) {
        all.extend(hosts.iter().map(|host| {
            host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned)
        }));
    }

    all
}
