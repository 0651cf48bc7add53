//! What the Ingresses of common applications rely on: defaults, HTTPS pods, challenges and snippets.

use serde_json::{Value, json};

use super::ingress::{USER, config_map, drafts, filter, ingress, is_closed, named, one, with};

const FILTERS: &str = "tradewind.dev/filters";
pub(super) const CA: &str = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n";

fn of_type(mut object: Value, kind: &str) -> Value {
    object["spec"]["rules"][0]["http"]["paths"][0]["pathType"] = json!(kind);
    object
}

fn secret(data: &Value) -> Value {
    json!({ "kind": "Secret", "metadata": { "name": "own" }, "stringData": data })
}

#[test]
fn nginx_defaults_apply_only_to_nginx_ingress_class() {
    let web = of_type(ingress("web", "/sitemap", &[]), "ImplementationSpecific");
    let of_class = |class: &str| with(web.clone(), "spec", "ingressClassName", json!(class));

    for (data, hsts) in [
        (json!({}), json!("max-age=31536000; includeSubDomains")),
        (json!({ "hsts-max-age": "60", "hsts-include-subdomains": "false" }), json!("max-age=60")),
        (json!({ "hsts": "false" }), Value::Null),
    ] {
        let draft = drafts(&[config_map(&data), of_class("nginx")]).remove(0);
        assert_eq!(filter(&draft, "responseHeaders")["set"][0]["value"], hsts);
        assert_eq!(filter(&draft, "clientHeaders"), json!({}));
        assert_eq!(draft.alternatives[1]["path"]["regex"], "/sitemap.*");
    }

    let other = drafts(&[of_class("edge")]).remove(0);
    assert!(other.filters.0.is_empty() && other.alternatives.len() == 1, "{other:?}");
}

#[test]
fn backend_certificates_are_verified_unless_annotation_disables_it() {
    let https = ("backend-protocol", "HTTPS");
    assert!(filter(&one("/", &[https]), "targetTls").is_null());

    let unverified = one("/", &[https, ("proxy-ssl-verify", "off")]);
    assert_eq!(filter(&unverified, "targetTls"), json!({ "insecureSkipVerify": true }));

    let annotations = [
        https,
        ("proxy-ssl-verify", "on"),
        ("proxy-ssl-secret", "default/own"),
        ("proxy-ssl-name", "web.svc"),
    ];
    let draft =
        drafts(&[secret(&json!({ "ca.crt": CA })), ingress("web", "/", &annotations)]).remove(0);
    assert_eq!(filter(&draft, "targetTls"), json!({ "ca": CA }));
    assert_eq!(draft.data["targets"][0]["serverName"], "web.svc");
    assert_eq!(draft.notes, []);
}

#[test]
fn only_exact_acme_challenge_path_bypasses_auth() {
    let token = "/.well-known/acme-challenge/aB-9";
    let annotations =
        [("server-snippet", "deny all;"), ("permanent-redirect", "https://a.example")];
    let mut wildcard = ingress("all", "/", &[("force-ssl-redirect", "true")]);
    wildcard["spec"]["rules"][0]["host"] = json!("*.example");

    for (path, kind, is_exempt) in [
        (token, "Exact", true),
        (token, "ImplementationSpecific", true),
        (token, "Prefix", false),
        ("/.well-known/acme-challenge/", "ImplementationSpecific", false),
        ("/.well-known/acme-challenge/.*", "ImplementationSpecific", false),
    ] {
        let global = config_map(&json!({ "global-auth-url": "http://auth.example/" }));
        let all = drafts(&[
            global,
            wildcard.clone(),
            of_type(ingress("solver", path, &annotations), kind),
        ]);

        let solver = named(&all, "solver");
        assert_eq!(is_closed(solver), !is_exempt, "{path} {kind}");
        if is_exempt {
            assert_eq!(json!(solver.alternatives), json!([{ "path": { "exact": path } }]));
            assert!(solver.filters.0.is_empty() && solver.has_targets());
            assert!(!all.iter().any(|draft| draft.is_site()), "a site would redirect it");
            assert_eq!(filter(named(&all, "all"), "redirect")["scheme"], "https");
        }
    }
}

#[test]
fn filters_annotation_replaces_snippets_only_on_same_ingress() {
    let filters = (FILTERS, "- access: { deny: [{ path: { prefix: /data } }] }");
    let web =
        ingress("web", "/", &[("server-snippet", "a;"), ("configuration-snippet", "b;"), filters]);
    let all = drafts(&[web.clone(), ingress("other", "/other", &[])]);
    assert!(!is_closed(named(&all, "web")) && filter(named(&all, "web"), "access").is_object());
    assert!(is_closed(named(&all, "other")) && named(&all, "other").filters.0.is_empty());

    let global = config_map(&json!({ "http-snippet": "a;" }));
    assert!(is_closed(&drafts(&[global.clone(), web.clone()])[0]));
    let replaced = with(global, "metadata", "annotations", json!({ FILTERS: "[]" }));
    assert!(!is_closed(&drafts(&[replaced, web])[0]));
}

#[test]
fn invalid_or_forbidden_filters_annotation_blocks_route() {
    for text in [
        "",
        "[",
        "access: {}",
        "- requestHeaders: 1",
        "- { cors: {}, access: {} }",
        "- forwardAuth: { rule: other, path: / }",
        "- basicAuth: { usersFile: staff }",
        "- cache: {}",
    ] {
        assert!(is_closed(&one("/", &[(FILTERS, text)])), "{text}");
    }
}

#[test]
fn filters_annotation_supports_user_header_and_path_captures() {
    let text = "- basicAuth: { userHeader: x-tenant }\n\
                - { rewrite: { pathTemplate: '/api/{rest}' }, when: [{ path: { regex: '/v2/(?<rest>.*)' } }] }";
    let annotations = [("auth-type", "basic"), ("auth-secret", "own"), (FILTERS, text)];
    let of_path =
        |path| drafts(&[secret(&json!({ "auth": USER })), ingress("web", path, &annotations)]);
    let [draft] = &of_path("/")[..] else { panic!() };
    assert_eq!(filter(draft, "rewrite")["pathTemplate"], "/api/{rest}");
    assert_eq!(filter(draft, "basicAuth")["userHeader"], "x-tenant");
    assert!(!is_closed(draft));
    assert_eq!(of_path("/ui").len(), 1, "a filter adds no path to its Ingress");
}

#[test]
fn conditional_rewrite_combines_with_nginx_rewrite_annotations() {
    let filters = (FILTERS, "- { rewrite: { path: /new }, when: [{ path: { exact: /old } }] }");
    let draft = one("/", &[("upstream-vhost", "in.example"), ("rewrite-target", "/all"), filters]);
    let rewrites = Vec::from_iter(draft.filters.0.iter().map(|one| one["rewrite"].clone()));
    assert_eq!(
        rewrites,
        ["/new", "/all"].map(|path| json!({ "host": "in.example", "path": path }))
    );
}

#[test]
fn hostless_nginx_ingress_does_not_serve_named_hosts() {
    let mut any = ingress("any", "/", &[]);
    any["spec"]["rules"][0]["host"] = Value::Null;
    for (class, path, expected) in [("nginx", "/api", 1), ("nginx", "/", 0), ("edge", "/api", 0)] {
        let objects = [any.clone(), ingress("web", path, &[])];
        let all = drafts(&objects.map(|one| with(one, "spec", "ingressClassName", json!(class))));
        let not_found =
            all.iter().filter(|it| it.data.contains_key("respond") && it.hosts == ["shop.example"]);
        assert_eq!(not_found.count(), expected, "{class} {path}");
    }
}

#[test]
fn rewrite_cannot_bypass_allow_list_of_another_ingress() {
    let web = ingress("web", "/", &[(FILTERS, "- rewrite: { pathTemplate: '/api/v1{path}' }")]);
    for (path, closes) in [("/api/v1/private", true), ("/api", true), ("/admin", false)] {
        let private = ingress("web", path, &[("whitelist-source-range", "192.0.2.0/24")]);
        let all = drafts(&[web.clone(), with(private, "metadata", "name", json!("private"))]);
        assert_eq!(is_closed(named(&all, "web")), closes, "{path}");
    }
}

#[test]
fn filters_with_same_capture_group_name_are_both_kept() {
    let text = "- { rewrite: { pathTemplate: '/{repo}' }, when: [{ path: { regex: '/v2/(?<repo>.*)' } }] }\n\
                - { access: { allow: [{ clientAddress: [10.0.0.0/8] }] }, when: [{ path: { regex: '/v2/(?<repo>own)' } }] }";
    let draft = one("/", &[(FILTERS, text)]);
    assert!(filter(&draft, "access").is_object() && filter(&draft, "rewrite").is_object());
}

#[test]
fn nginx_real_ip_settings_matter_only_with_ip_lists() {
    let office = [("whitelist-source-range", "10.0.0.0/8")];
    let both = json!({ "use-forwarded-headers": "true", "use-proxy-protocol": "true" });
    for (data, annotations, expected) in [
        (json!({ "use-forwarded-headers": "true" }), &office[..], (true, false)),
        (json!({ "enable-real-ip": "true", "block-cidrs": "192.0.2.0/24" }), &[], (true, false)),
        (both.clone(), &office, (false, true)),
        (both, &[], (false, false)),
        (json!({ "use-forwarded-headers": "false" }), &office, (false, false)),
    ] {
        let objects = [config_map(&data), ingress("web", "/", annotations)];
        let needed =
            super::ingress::choose(&super::ingress::cluster(None, &objects), &[]).input.balancer;
        assert_eq!((needed.trusted_proxies, needed.proxy_protocol), expected, "{data}");
    }
}
