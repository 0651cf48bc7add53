//! The Ingresses and Gateways that this fleet serves, and the TLS Secrets that they name.
//!
//! Invariant: a reference has only hosts of its own object, and only a Secret that the object may use.

use std::collections::BTreeSet;

use serde_json::Value;
use tradewind_model::ledger::certificate::covers;

use super::backends::is_granted;
use super::gateways::Gateways;
use super::hosts::intersection;
use super::ingress::classes::{Admission, Classes};
use super::ingress::spec::entries;
use super::listeners::Condition;
use super::objects::{Cluster, Object, list};
use crate::choices::Choices;

/// The namespace and name of a Secret.
pub type SecretName = (String, String);

/// The objects for which this fleet takes clients.
pub struct Served<'a> {
    cluster: &'a Cluster,
    pub ingresses: Vec<&'a Object>,
    pub gateways: Vec<&'a Object>,
}

/// An object's wish that a Secret is served for its hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsReference {
    pub secret: SecretName,
    /// The namespace of the object, which may differ from that of the Secret.
    pub namespace: String,
    /// The kind and the name of the object, for people.
    pub object: String,
    /// The entries of `tls.hosts` that the Ingress has no rule for.
    pub ignored: Vec<String>,
    /// Whether it is the default certificate.
    pub is_default: bool,
    hosts: Hosts,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Hosts {
    OfIngress(BTreeSet<String>),
    /// A wildcard stands for any number of labels here. None is for all hosts.
    OfListener(Option<String>),
}

impl<'a> Served<'a> {
    pub fn of(cluster: &'a Cluster, choices: &Choices) -> Served<'a> {
        let classes = Classes::read(cluster, choices);
        let mut ingresses: Vec<&Object> = cluster.of_kind("Ingress").collect();
        ingresses.retain(|ingress| matches!(classes.admit(ingress), Admission::Served));
        let chosen = Gateways::of(cluster, choices);
        let mut gateways: Vec<&Object> = cluster.of_kind("Gateway").collect();
        gateways.retain(|gateway| {
            let name = gateway.full_name();
            chosen.names.contains(&name) && chosen.serves(&name)
        });
        Served { cluster, ingresses, gateways }
    }

    /// The ingress classes that have a published Ingress.
    pub fn published_classes(cluster: &Cluster) -> BTreeSet<String> {
        let classes = Classes::read(cluster, &Choices::default());
        let is_published =
            |ingress: &&Object| entries(ingress).iter().any(|it| cluster.published.has(&it.name));
        cluster
            .of_kind("Ingress")
            .filter(is_published)
            .map(|it| classes.of(it).to_owned())
            .collect()
    }

    /// All references to Secrets, those of the oldest objects first.
    pub fn tls_references(&self) -> Vec<TlsReference> {
        let mut objects: Vec<&Object> =
            self.gateways.iter().chain(&self.ingresses).copied().collect();
        objects.sort_by_key(|object| object.body["metadata"]["creationTimestamp"].as_str());
        let mut references = Vec::new();
        for object in objects {
            // The `tls` of a Gateway is not a list.
            for entry in list(&object.spec()["tls"]) {
                references.extend(of_ingress(object, entry));
            }
            for listener in list(&object.spec()["listeners"]) {
                let hostname = listener["hostname"].as_str().map(str::to_ascii_lowercase);
                let secrets = Served::secrets_of_listener(self.cluster, object, listener);
                references.extend(secrets.into_iter().flatten().map(|secret| TlsReference {
                    secret,
                    namespace: object.namespace().to_owned(),
                    object: format!("Gateway {}", object.full_name()),
                    ignored: Vec::new(),
                    is_default: false,
                    hosts: Hosts::OfListener(hostname.clone()),
                }));
            }
        }
        references
    }

    /// For each of a listener's `certificateRefs` its Secret, or why the listener cannot use it.
    pub fn secrets_of_listener(
        cluster: &Cluster,
        gateway: &Object,
        listener: &Value,
    ) -> Vec<Result<SecretName, Condition>> {
        if listener["protocol"] != "HTTPS" {
            return Vec::new();
        }
        let resolve = |reference: &Value| {
            let namespace = reference["namespace"].as_str().unwrap_or(gateway.namespace());
            let name = reference["name"].as_str().unwrap_or_default();
            let kind = reference["kind"].as_str().unwrap_or("Secret");
            if kind != "Secret" || reference["group"].as_str().is_some_and(|it| !it.is_empty()) {
                let message = format!("{kind} {name} is not a Secret of the core group");
                return Err(Condition::fails("InvalidCertificateRef", message));
            }
            if !is_granted("Secret", namespace, name, gateway, cluster) {
                let message = format!("no ReferenceGrant allows the Secret {namespace}/{name}");
                return Err(Condition::fails("RefNotPermitted", message));
            }
            Ok((namespace.to_owned(), name.to_owned()))
        };
        list(&listener["tls"]["certificateRefs"]).iter().map(resolve).collect()
    }
}

impl TlsReference {
    /// The certificate for all its names, and for the hosts that have no other.
    pub fn of_default(secret: SecretName) -> TlsReference {
        TlsReference {
            namespace: secret.0.clone(),
            secret,
            object: "--default-certificate".to_owned(),
            ignored: Vec::new(),
            is_default: true,
            hosts: Hosts::OfListener(None),
        }
    }

    /// The hosts and wildcards for which the object expects a certificate.
    pub fn hosts(&self) -> Vec<&str> {
        match &self.hosts {
            Hosts::OfIngress(hosts) => hosts.iter().map(String::as_str).collect(),
            Hosts::OfListener(hostname) => hostname.as_deref().into_iter().collect(),
        }
    }

    /// The names for which a certificate with these names is served.
    pub fn names(&self, certified: &[String]) -> Vec<String> {
        let mut names = Vec::new();
        for name in certified {
            match &self.hosts {
                Hosts::OfIngress(hosts) => {
                    names.extend(hosts.iter().filter(|host| covers(name, host)).cloned());
                    // An Ingress for `*.example.com` may bring a certificate for `a.example.com`.
                    if hosts.iter().any(|host| host != name && covers(host, name)) {
                        names.push(name.clone());
                    }
                }
                Hosts::OfListener(None) => names.push(name.clone()),
                Hosts::OfListener(Some(hostname)) => {
                    names.extend(intersection(hostname, name).filter(|host| covers(name, host)));
                }
            }
        }
        names
    }
}

/// An entry of `spec.tls` is for the hosts that it lists, or else for all hosts of the rules. Of the
/// listed hosts only those count that the Ingress has rules for.
fn of_ingress(ingress: &Object, entry: &Value) -> Option<TlsReference> {
    let name = entry["secretName"].as_str().filter(|name| !name.is_empty())?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_ascii_lowercase();
    let listed: Vec<String> = list(&entry["hosts"]).iter().map(text).collect();
    let rules = list(&ingress.spec()["rules"]);
    let mut hosts: BTreeSet<String> = rules.iter().map(|rule| text(&rule["host"])).collect();
    let takes_all_hosts =
        hosts.remove("") || rules.is_empty() && ingress.spec()["defaultBackend"].is_object();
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
    let secret = (namespace.clone(), name.to_owned());
    let (object, hosts) = (format!("Ingress {}", ingress.full_name()), Hosts::OfIngress(hosts));
    Some(TlsReference { secret, namespace, object, ignored, is_default: false, hosts })
}

/// The hosts of the rules, and those for which annotations of ingress-nginx add rules.
fn with_aliases(ingress: &Object, hosts: &BTreeSet<String>) -> Vec<String> {
    let annotation = |name: &str| {
        let key = format!("nginx.ingress.kubernetes.io/{name}");
        ingress.body["metadata"]["annotations"][key]
            .as_str()
            .unwrap_or_default()
            .to_ascii_lowercase()
    };
    let mut all: Vec<String> = hosts.iter().cloned().collect();
    let aliases = annotation("server-alias");
    all.extend(aliases.split([',', ' ']).filter(|alias| !alias.is_empty()).map(str::to_owned));
    if annotation("from-to-www-redirect") == "true" {
        all.extend(hosts.iter().map(|host| {
            host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned)
        }));
    }
    all
}
