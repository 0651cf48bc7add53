//! Published addresses, and the certificates of Secrets.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use tradewind_client::api::UploadRow;
use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::api::object::AnyObject;
use tradewind_import::kubernetes::{Cluster, SecretName, ServedObjects};
use tradewind_model::ledger::certificate::chain_digest;
use tradewind_model::moment::WallTime;

use super::addresses::{self, Publish, PublishedAddress};
use super::certificates::{Content, content, plan, source};
use super::events::events;
use super::translator::outcome;
use super::warnings::{Warnings, closed_objects};

type Secrets = BTreeMap<SecretName, Content>;

const NOW: WallTime = WallTime(1_800_000_000_000);

fn put(cluster: &mut Cluster, kind: &str, full_name: &str, mut body: Value) {
    let (namespace, name) = full_name.split_once('/').unwrap();
    body["metadata"]["namespace"] = json!(namespace);
    body["metadata"]["name"] = json!(name);
    cluster.put(AnyObject::of_kind(kind, body).unwrap());
}

fn cluster() -> Cluster {
    let mut cluster = Cluster::for_controller(Some("ours".to_owned()));
    put(&mut cluster, "IngressClass", "/edge", json!({ "spec": { "controller": "ours" } }));
    put(&mut cluster, "GatewayClass", "/edge", json!({ "spec": { "controllerName": "ours" } }));
    cluster
}

/// An Ingress of our class that names the Secret `tls`.
fn ingress(created: &str, rule_hosts: &[&str], tls_hosts: &[&str]) -> Value {
    let rules: Vec<Value> = rule_hosts.iter().map(|host| json!({ "host": host })).collect();
    let tls = json!([{ "secretName": "tls", "hosts": tls_hosts }]);
    let spec = json!({ "ingressClassName": "edge", "rules": rules, "tls": tls });
    json!({ "metadata": { "creationTimestamp": created }, "spec": spec })
}

fn secret(namespace: &str, names: &[&str]) -> (SecretName, Content) {
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let made = rcgen::generate_simple_self_signed(names).unwrap();
    let data = json!({
        "tls.crt": STANDARD.encode(made.cert.pem()),
        "tls.key": STANDARD.encode(made.signing_key.serialize_pem()),
    });
    (
        (namespace.to_owned(), "tls".to_owned()),
        content(&serde_json::from_value(json!({ "data": data })).unwrap()),
    )
}

/// Carries out the plan on `held`, and returns its steps.
fn synced(cluster: &Cluster, secrets: &Secrets, held: &mut Vec<UploadRow>) -> Vec<String> {
    let references = ServedObjects::of(cluster, &Choices::default()).tls_references();
    let before = held.clone();
    let plan = plan(&references, secrets, &before, "k-", NOW);
    let mut steps = Vec::new();
    for (secret, pair, names) in plan.uploads {
        for name in names {
            steps.push(format!("+{name} {}", secret.0));
            let source = source("k-", secret, &references);
            held.retain(|row| row.source != source || row.name != name);
            let digest = Bytes::copy_from_slice(&chain_digest(&pair.chain));
            held.push(UploadRow {
                name,
                source,
                begins_ms: 0,
                expires_ms: 0,
                digest,
                exposed: false,
                self_signed: true,
            });
        }
    }
    for (source, names) in plan.removals {
        steps.extend(names.iter().map(|name| format!("-{name}")));
        held.retain(|row| row.source != source || !names.contains(&row.name));
    }
    steps
}

#[test]
fn certificate_is_served_only_for_hosts_of_its_ingress() {
    let secrets = Secrets::from([secret("shop", &["*.example.com", "bank.example"])]);
    for (rules, tls, expected) in [
        (&["a.example.com"][..], &[][..], &["+a.example.com shop"][..]),
        (&["a.example.com"], &["*.example.com"], &["+a.example.com shop"]),
        (&["a.example.com", "b.example.com"], &["b.example.com"], &["+b.example.com shop"]),
        (&["*.example.com"], &["*.example.com"], &["+*.example.com shop"]),
        (&["a.b.example.com"], &[], &[]),
        (&[""], &[], &[]),
        (&["a.example.com"], &["www.example.com"], &[]),
        (&["a.example.com"], &["a.example.com", "bank.example"], &["+a.example.com shop"]),
        (&[], &["www.example.com"], &[]),
        (&["*.example.com"], &["www.example.com"], &["+www.example.com shop"]),
        (&[""], &["www.example.com"], &["+www.example.com shop"]),
    ] {
        let mut cluster = cluster();
        put(&mut cluster, "Ingress", "shop/web", ingress("1", rules, tls));
        assert_eq!(synced(&cluster, &secrets, &mut Vec::new()), expected, "{rules:?} {tls:?}");
    }
}

#[test]
fn certificate_covers_alias_and_www_redirect_hosts() {
    let secrets = Secrets::from([secret("shop", &["www.example.com"])]);
    for (name, value, uploads) in [
        ("server-alias", "x.example, www.example.com", 1),
        ("server-alias", "x.example", 0),
        ("from-to-www-redirect", "true", 1),
        ("from-to-www-redirect", "1", 1),
        ("from-to-www-redirect", "false", 0),
    ] {
        let mut object = ingress("1", &["example.com"], &["www.example.com"]);
        let key = format!("nginx.ingress.kubernetes.io/{name}");
        object["metadata"]["annotations"][key] = json!(value);
        let mut cluster = cluster();
        put(&mut cluster, "Ingress", "shop/web", object);
        assert_eq!(synced(&cluster, &secrets, &mut Vec::new()).len(), uploads, "{name} {value}");
    }
}

#[test]
fn warns_when_tls_secret_is_not_used_for_host() {
    let secrets = Secrets::from([secret("shop", &["a.example", "c.example"])]);
    let warnings = |cluster: &Cluster| {
        let references = ServedObjects::of(cluster, &Choices::default()).tls_references();
        plan(&references, &secrets, &[], "k-", NOW).warnings
    };
    let mut cluster = cluster();
    put(&mut cluster, "Ingress", "shop/web", ingress("1", &["a.example"], &["*.example"]));
    assert_eq!(warnings(&cluster), [""; 0]);
    let wrong = ingress("2", &["b.example"], &["b.example", "c.example"]);
    put(&mut cluster, "Ingress", "shop/wrong", wrong);
    let [uncovered, ignored] = &warnings(&cluster)[..] else { panic!() };
    assert!(uncovered.starts_with("Ingress shop/wrong references Secret shop/tls for b.example"));
    assert!(ignored.contains("c.example because Ingress shop/wrong has no rule"), "{ignored}");
}

#[test]
fn uploaded_certificates_track_secret_lifecycle() {
    let mut cluster = cluster();
    put(&mut cluster, "Ingress", "shop/web", ingress("1", &["a.example"], &[]));
    let foreign = |source: &str| UploadRow {
        name: "a.example".to_owned(),
        source: source.to_owned(),
        begins_ms: 0,
        expires_ms: 0,
        digest: Bytes::new(),
        exposed: false,
        self_signed: false,
    };
    let held = &mut vec![foreign("upload"), foreign("k-2-secret/shop/tls")];
    let valid = || Secrets::from([secret("shop", &["a.example"])]);
    let first = valid();

    assert_eq!(synced(&cluster, &first, held), ["+a.example shop"]);
    assert!(synced(&cluster, &first, held).is_empty(), "nothing has changed");
    assert_eq!(synced(&cluster, &valid(), held), ["+a.example shop"], "renewed");

    let broken = Secrets::from([(secret("shop", &["a.example"]).0, content(&Default::default()))]);
    assert!(synced(&cluster, &broken, held).is_empty(), "the last certificate stays");

    assert_eq!(synced(&cluster, &Secrets::new(), held), ["-a.example"], "deleted");
    assert_eq!(synced(&cluster, &first, held), ["+a.example shop"]);

    let mut moved = ingress("1", &["a.example"], &[]);
    moved["spec"]["ingressClassName"] = json!("other");
    put(&mut cluster, "Ingress", "shop/web", moved);
    assert_eq!(synced(&cluster, &first, held), ["-a.example"], "no longer served");
    assert_eq!(held.len(), 2);
}

#[test]
fn oldest_ingress_with_valid_secret_wins_host() {
    let mut cluster = cluster();
    put(&mut cluster, "Ingress", "shop/web", ingress("1", &["a.example"], &[]));
    put(&mut cluster, "Ingress", "blog/web", ingress("2", &["a.example", "b.example"], &[]));
    let mut secrets = Secrets::from([secret("blog", &["a.example", "b.example"])]);
    let held = &mut Vec::new();
    assert_eq!(synced(&cluster, &secrets, held), ["+a.example blog", "+b.example blog"]);
    secrets.extend([secret("shop", &["a.example"])]);
    assert_eq!(synced(&cluster, &secrets, held), ["+a.example shop", "-a.example"]);
}

#[test]
fn cross_namespace_secret_requires_reference_grant() {
    let mut cluster = cluster();
    let tls = json!({ "certificateRefs": [{ "name": "tls", "namespace": "vault" }] });
    let listener = json!({ "protocol": "HTTPS", "hostname": "*.example.com", "tls": tls });
    let spec = json!({ "gatewayClassName": "edge", "listeners": [listener] });
    put(&mut cluster, "Gateway", "infra/edge", json!({ "spec": spec }));
    let secrets = Secrets::from([secret("vault", &["a.b.example.com", "bank.example"])]);
    let held = &mut Vec::new();
    let ours = "gateway.networking.k8s.io";
    for (group, to, expected) in [
        (ours, json!({ "kind": "Service" }), &[][..]),
        ("networking.istio.io", json!({ "kind": "Secret" }), &[][..]),
        (ours, json!({ "group": "vault.example", "kind": "Secret" }), &[][..]),
        (ours, json!({ "kind": "Secret", "name": "tls" }), &["+a.b.example.com vault"][..]),
        (ours, json!({ "kind": "Secret", "name": "other" }), &["-a.b.example.com"][..]),
    ] {
        let from = json!({ "group": group, "kind": "Gateway", "namespace": "infra" });
        let spec = json!({ "from": [from], "to": [to] });
        put(&mut cluster, "ReferenceGrant", "vault/grant", json!({ "spec": spec }));
        assert_eq!(synced(&cluster, &secrets, held), expected);
    }
}

#[test]
fn sync_clears_only_ingress_addresses_it_wrote() {
    let ours = [PublishedAddress::parse("192.0.2.1").unwrap()];
    let (set, cleared) = (Some(json!([{ "ip": "192.0.2.1" }])), Some(Value::Null));
    for (class, held, manager, addresses, expected) in [
        ("edge", "192.0.2.9", "nginx", &ours[..], &set),
        ("edge", "192.0.2.1", "nginx", &ours[..], &None),
        ("edge", "192.0.2.9", "nginx", &[][..], &None),
        ("edge", "192.0.2.1", "tradewind-addresses", &[][..], &cleared),
        ("other", "192.0.2.1", "tradewind-addresses", &ours[..], &cleared),
        ("other", "192.0.2.9", "tradewind-addresses", &ours[..], &None),
        ("other", "192.0.2.1", "nginx", &ours[..], &None),
    ] {
        let mut cluster = cluster();
        let fields = json!({ "f:status": { "f:loadBalancer": { "f:ingress": {} } } });
        let object = json!({
            "metadata": { "managedFields": [{ "manager": manager, "fieldsV1": fields }] },
            "spec": { "ingressClassName": class },
            "status": { "loadBalancer": { "ingress": [{ "ip": held }] } },
        });
        put(&mut cluster, "Ingress", "shop/web", object);
        let served = ServedObjects::of(&cluster, &Choices::default());
        let patch = addresses::patches(&cluster, &served, &[].into(), addresses).pop();
        let new = patch.map(|patch| patch.status["loadBalancer"]["ingress"].clone());
        assert_eq!(new, *expected, "{class} {held} {manager}");
    }
}

#[test]
fn pending_load_balancer_does_not_publish_cluster_ip() {
    let publish = Publish::Service { namespace: "edge".to_owned(), name: "nodes".to_owned() };
    let mut cluster = cluster();
    assert_eq!(publish.addresses(&cluster), None);
    for (kind, balancers, expected) in [
        ("LoadBalancer", json!([]), None),
        ("LoadBalancer", json!([{ "hostname": "LB.example" }]), Some("lb.example")),
        ("ClusterIP", json!([]), Some("10.0.0.1")),
    ] {
        let spec = json!({ "type": kind, "clusterIPs": ["10.0.0.1"] });
        let service =
            json!({ "spec": spec, "status": { "loadBalancer": { "ingress": balancers } } });
        put(&mut cluster, "Service", "edge/nodes", service);
        assert_eq!(
            publish.addresses(&cluster).unwrap().pop(),
            expected.and_then(PublishedAddress::parse)
        );
    }
    assert_eq!(PublishedAddress::parse("lb.example:443"), None);
}

#[test]
fn broken_ingress_produces_warning_and_event() {
    let snippet = json!({ "nginx.ingress.kubernetes.io/server-snippet": "deny all;" });
    let unknown = json!({ "nginx.ingress.kubernetes.io/something": "on" });
    for (service, annotations, reason, warnings, addresses) in [
        ("web", json!({}), None, 0, 1),
        ("web", unknown, Some("NotTranslated"), 0, 1),
        ("gone", json!({}), Some("Unresolved"), 1, 1),
        ("web", snippet, Some("Closed"), 1, 0),
    ] {
        let mut cluster = cluster();
        put(&mut cluster, "Service", "shop/web", json!({}));
        let backend = json!({ "service": { "name": service, "port": { "number": 80 } } });
        let spec = json!({ "ingressClassName": "edge", "defaultBackend": backend });
        let object = json!({ "metadata": { "annotations": annotations }, "spec": spec });
        put(&mut cluster, "Ingress", "shop/web", object);

        let outcome = outcome(&cluster, &Choices::default(), "");
        let found = Warnings::of(&cluster, &outcome);
        assert_eq!(found.for_check().len(), warnings, "{reason:?}");

        let created = events(&cluster, &found, NOW);
        assert_eq!(created.values().next().and_then(|event| event["reason"].as_str()), reason);
        assert!(created.keys().eq(events(&cluster, &found, WallTime(NOW.0 + 1)).keys()));

        let served = ServedObjects::of(&cluster, &Choices::default());
        let ours = [PublishedAddress::parse("192.0.2.1").unwrap()];
        let patches = addresses::patches(&cluster, &served, &closed_objects(&outcome), &ours);
        assert_eq!(patches.len(), addresses, "{reason:?}");
    }
}

#[test]
fn certificate_without_sans_does_not_displace_others() {
    let secrets = Secrets::from([secret("old", &[]), secret("shop", &["a.example"])]);
    let mut cluster = cluster();
    put(&mut cluster, "Ingress", "old/web", ingress("1", &["a.example"], &[]));
    put(&mut cluster, "Ingress", "shop/web", ingress("2", &["a.example"], &[]));
    assert_eq!(synced(&cluster, &secrets, &mut Vec::new()), ["+a.example old", "+a.example shop"]);
}
