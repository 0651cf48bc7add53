//! What Traefik, ingress-nginx and Gateways require of client certificates.

use serde_json::{Value, json};
use tradewind_rules::documents::document::rule_data_to_json;

use super::ingress::ingress;
use crate::documents::Documents;
use crate::host::MemoryHost;

pub(super) const CA: &str = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n";
const SECRET: (&str, &str) = ("auth-tls-secret", "default/ca");

/// The data of the rules and sites for these documents.
fn import(documents: &[Value]) -> Vec<Value> {
    let mut all = Documents::default();
    all.read("all.yaml", &json!(documents).to_string(), &|_| None).unwrap();
    let with_key = CA.to_owned() + &CA.replace("CERTIFICATE", "PRIVATE KEY");
    let translated = all.translate_on(&MemoryHost(&[("/ca.pem", &with_key)])).unwrap();
    let rules = translated.translation.finish("").rules;
    rules.iter().map(|one| rule_data_to_json(&one.rule.data).unwrap()).collect()
}

fn filter<'a>(data: &'a Value, kind: &str) -> &'a Value {
    let mut all = data["filters"].as_array().into_iter().flatten();
    all.find_map(|filter| filter.get(kind)).unwrap_or(&Value::Null)
}

/// `closed`, `open`, or the settings of the filter without its CA and its headers.
fn state(data: &Value) -> String {
    match filter(data, "clientCertificate").as_object().cloned() {
        _ if filter(data, "access")["deny"].is_array() => "closed".to_owned(),
        None => "open".to_owned(),
        Some(mut settings) => {
            assert_eq!(settings.remove("ca").unwrap(), CA);
            settings.remove("copyFields");
            json!(settings).to_string()
        }
    }
}

fn routes(documents: &[Value]) -> Vec<Value> {
    Vec::from_iter(import(documents).into_iter().filter(|data| data.get("site").is_none()))
}

fn object(kind: &str, version: &str, name: &str, (key, body): (&str, Value)) -> Value {
    json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name }, key: body })
}

fn secret(data: Value) -> Value {
    object("Secret", "v1", "ca", ("stringData", data))
}

#[test]
fn ingress_mtls_annotations_apply_to_whole_host() {
    let (mode, pattern) = ("auth-tls-verify-client", "auth-tls-match-cn");
    let usable = json!({ "ca.crt": CA });
    for (data, annotations, expected) in [
        (&usable, &[][..], "{}"),
        (&usable, &[(mode, "optional")], r#"{"optional":true}"#),
        (&usable, &[(mode, "optional"), (pattern, "CN=a")], r#"{"commonNames":["a"]}"#),
        (&usable, &[(pattern, r"CN=(a\.example|b)$")], r#"{"commonNames":["a.example","b"]}"#),
        (&usable, &[(mode, "off")], "open"),
        (&usable, &[(mode, "optional_no_ca")], "closed"),
        (&usable, &[(pattern, "CN=a.*")], "closed"),
        (&usable, &[(pattern, "CN=a,O=b")], "closed"),
        (&json!({ "ca.crt": CA, "ca.crl": "x" }), &[], "closed"),
        (&json!({ "tls.crt": CA }), &[], "closed"),
    ] {
        let api = ingress("api", "/api", &[annotations, &[SECRET]].concat());
        let all = routes(&[api, ingress("web", "/", &[]), secret(data.clone())]);

        assert_eq!(Vec::from_iter(all.iter().map(state)), [expected; 2], "{annotations:?}");
    }
}

#[test]
fn mtls_ingress_without_host_fails_closed() {
    let usable = json!({ "ca.crt": CA });
    let mut for_all_hosts = ingress("api", "/", &[SECRET]);
    for_all_hosts["spec"]["rules"][0].as_object_mut().unwrap().remove("host");

    assert_eq!(state(&routes(&[for_all_hosts, secret(usable)])[0]), "closed");
}

#[test]
fn imported_ingresses_strip_forged_client_certificate_headers() {
    let mut other = ingress("web", "/", &[]);
    other["spec"]["rules"][0]["host"] = json!("open.example");
    let removed = |data: &Value| filter(data, "requestHeaders")["remove"].clone();

    assert!(removed(&routes(&[other.clone()])[0]).is_null());

    let all = routes(&[ingress("api", "/", &[SECRET]), other, secret(json!({ "ca.crt": CA }))]);
    assert_eq!(filter(&all[0], "clientCertificate")["copyFields"]["verified"], "ssl-client-verify");
    assert_eq!(removed(&all[0]), json!(["ssl-client-cert"]));
    assert_eq!(removed(&all[1]).as_array().unwrap().len(), 4);
}

#[test]
fn gateway_validates_client_certificates_on_https_listeners() {
    let version = "gateway.networking.k8s.io/v1";
    let import = |validation: Value, protocols: &[&str]| {
        let listener =
            |it: &&str| json!({ "name": it.to_lowercase(), "protocol": it, "port": it.len() });
        let spec = json!({
            "listeners": Vec::from_iter(protocols.iter().map(listener)),
            "tls": { "frontend": { "default": { "validation": validation } } },
        });
        let route = json!({
            "parentRefs": [{ "name": "edge" }], "hostnames": ["shop.example"],
            "rules": [{ "backendRefs": [{ "name": "web", "port": 80 }] }],
        });
        let gateway = object("Gateway", version, "edge", ("spec", spec));
        let ca = object("ConfigMap", "v1", "ca", ("data", json!({ "ca.crt": CA })));
        routes(&[gateway, object("HTTPRoute", version, "web", ("spec", route)), ca]).remove(0)
    };
    let [ca, missing] = ["ca", "gone"].map(|name| json!({ "kind": "ConfigMap", "name": name }));
    let valid = json!({ "caCertificateRefs": [ca] });

    assert_eq!(state(&import(valid.clone(), &["HTTPS"])), "{}");
    assert_eq!(state(&import(valid.clone(), &["HTTP"])), "open");

    let both = import(valid, &["HTTP", "HTTPS"]);
    assert_eq!(both["filters"][0]["when"], json!([{ "scheme": "https" }]), "{both}");

    for validation in [
        json!({ "caCertificateRefs": [ca, missing] }),
        json!({ "caCertificateRefs": [ca], "mode": "AllowInsecureFallback" }),
        json!({ "caCertificateRefs": [ca], "allowedNames": ["a"] }),
    ] {
        assert_eq!(state(&import(validation.clone(), &["HTTPS"])), "closed", "{validation}");
    }
}

fn traefik(client_auth: &Value, routers: &Value) -> Value {
    let services = json!({ "web": { "loadBalancer": { "servers": [{ "url": "http://web" }] } } });
    json!({
        "http": { "routers": routers, "services": services },
        "tls": { "options": { "mutual": { "clientAuth": client_auth } } },
    })
}

#[test]
fn traefik_client_ca_loads_from_file_inline_pem_or_secret() {
    let router =
        json!({ "rule": "Host(`a.example`)", "service": "web", "tls": { "options": "mutual" } });
    for (file, kind, expected) in [
        ("/ca.pem", "RequireAndVerifyClientCert", "{}"),
        (CA, "VerifyClientCertIfGiven", r#"{"optional":true}"#),
        ("/gone.pem", "RequireAndVerifyClientCert", "closed"),
        ("/ca.pem", "RequireAnyClientCert", "closed"),
        ("/ca.pem", "NoClientCert", "open"),
    ] {
        let client_auth = json!({ "caFiles": [file], "clientAuthType": kind });
        let all = routes(&[traefik(&client_auth, &json!({ "api": router }))]);
        assert_eq!(state(&all[0]), expected, "{client_auth}");
    }

    let client_auth = json!({ "clientAuth": { "secretNames": ["ca"] } });
    let option = object("TLSOption", "traefik.io/v1alpha1", "default", ("spec", client_auth));
    let router = json!({ "rule": "Host(`a.example`)", "service": "web", "tls": {} });
    let file = traefik(&json!({}), &json!({ "api": router }));
    assert_eq!(state(&routes(&[file, option, secret(json!({ "tls.ca": CA }))])[0]), "{}");
}

#[test]
fn catch_all_router_inherits_mtls_requirement_of_host() {
    let rule = "Host(`a.example`) && Path(`/api`)";
    let routers = json!({
        "api": { "rule": rule, "service": "web", "tls": { "options": "mutual" } },
        "rest": { "rule": "PathPrefix(`/`)", "service": "web", "tls": {} },
    });
    let all = import(&[traefik(&json!({ "caFiles": [CA] }), &routers)]);
    let site = all.iter().find(|data| data.get("site").is_some()).unwrap();
    assert_eq!((state(site), &site["match"]["hosts"]), ("{}".to_owned(), &json!(["a.example"])));
}

#[test]
fn conflicting_tls_options_keep_mtls_with_warning() {
    for (other, has_note) in [("Host(`b.example`)", false), ("Host(`a.example`)", true)] {
        let rule = "Host(`a.example`) && Path(`/api`)";
        let routers = json!({
            "api": { "rule": rule, "service": "web", "tls": { "options": "mutual" } },
            "rest": { "rule": other, "service": "web", "tls": {} },
        });
        let client_auth =
            json!({ "caFiles": [CA], "clientAuthType": "RequireAndVerifyClientCert" });
        let file = traefik(&client_auth, &routers);

        let states = Vec::from_iter(routes(std::slice::from_ref(&file)).iter().map(state));
        assert!(states.contains(&"{}".to_owned()), "{states:?}");

        let mut all = Documents::default();
        all.read("all.yaml", &file.to_string(), &|_| None).unwrap();
        let import = all.translate_on(&MemoryHost(&[])).unwrap().translation.finish("");
        assert_eq!(import.all_notes().any(|(_, it)| it.what.contains("ignores them")), has_note);
    }
}

#[test]
fn traefik_ip_rules_use_peer_address_behind_trusted_proxy() {
    let rule = "ClientIP(`192.0.2.0/24`) && !ClientIP(`192.0.2.1`)";
    let mut file = traefik(
        &json!({}),
        &json!({ "a": { "rule": rule, "service": "web", "middlewares": ["cdn"] } }),
    );
    file["http"]["middlewares"] =
        json!({ "cdn": { "ipAllowList": { "sourceRange": ["192.0.2.0/25"] } } });

    for (trusted, used, unused) in [
        (json!(["192.0.2.0/24"]), "peerAddress", "clientAddress"),
        (json!([]), "clientAddress", "peerAddress"),
    ] {
        let web = json!({ "address": ":80", "forwardedHeaders": { "trustedIPs": trusted } });
        let text = routes(&[json!({ "entryPoints": { "web": web } }), file.clone()])[0].to_string();
        assert_eq!((text.matches(used).count(), text.matches(unused).count()), (3, 0), "{text}");
    }
}

#[test]
fn mtls_verify_depth_and_error_page_only_cause_warnings() {
    for (name, value) in [("auth-tls-verify-depth", "1"), ("auth-tls-error-page", "http://a/")] {
        let documents =
            [ingress("api", "/", &[SECRET, (name, value)]), secret(json!({ "ca.crt": CA }))];
        assert_eq!(state(&routes(&documents)[0]), "{}");
        let mut all = Documents::default();
        all.read("all.yaml", &json!(documents).to_string(), &|_| None).unwrap();
        let rules = all.translate_on(&MemoryHost(&[])).unwrap().translation.finish("").rules;
        assert!(rules.iter().flat_map(|it| &it.notes).any(|it| it.what.starts_with(name)));
    }
}
