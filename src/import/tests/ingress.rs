//! Ingresses with the annotations and the ConfigMap of ingress-nginx.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use tradewind_test_support::saved_forms;

use crate::choices::Choices;
use crate::draft::Draft;
use crate::kubernetes::{Cluster, translate};
use crate::translation::Translation;

const OFFICE: (&str, &str) = ("whitelist-source-range", "192.0.2.0/24");
const REGEX: (&str, &str) = ("use-regex", "true");
pub(super) const USER: &str = "anna:$apr1$k7Zq2mPx$cK0/xSoEJjE9sGyaZusti1";

/// An Ingress for `shop.example` whose Service has the same name.
pub(super) fn ingress(name: &str, path: &str, annotations: &[(&str, &str)]) -> Value {
    let backend = json!({ "service": { "name": name, "port": { "number": 80 } } });
    let paths = json!([{ "path": path, "pathType": "Prefix", "backend": backend }]);
    let mut object = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": { "name": name },
        "spec": { "rules": [{ "host": "shop.example", "http": { "paths": paths } }] },
    });
    for (key, value) in annotations {
        let prefix = if key.contains('/') { "" } else { "nginx.ingress.kubernetes.io/" };
        object["metadata"]["annotations"][format!("{prefix}{key}")] = json!(value);
    }
    object
}

pub(super) fn with(mut object: Value, section: &str, key: &str, value: Value) -> Value {
    object[section][key] = value;
    object
}

fn of_class(name: &str, class: &str) -> Value {
    with(ingress(name, &format!("/{name}"), &[]), "spec", "ingressClassName", json!(class))
}

pub(super) fn class(name: &str, controller: &str) -> Value {
    let spec = json!({ "controller": controller });
    json!({ "kind": "IngressClass", "metadata": { "name": name }, "spec": spec })
}

pub(super) fn config_map(data: &Value) -> Value {
    json!({ "kind": "ConfigMap", "metadata": { "name": "ingress-nginx-controller" }, "data": data })
}

pub(super) fn cluster(controller: Option<&str>, objects: &[Value]) -> Cluster {
    let mut cluster = Cluster::for_controller(controller.map(str::to_owned));
    for object in objects {
        cluster.add(object.clone(), "all.yaml", &mut Translation::default());
    }
    cluster
}

pub(super) fn choose(cluster: &Cluster, classes: &[&str]) -> Translation {
    let ingress_classes = classes.iter().map(|name| (*name).to_owned()).collect();
    let mut all = Translation::new(Choices { ingress_classes, ..Choices::default() });
    translate(cluster, &mut all);
    all
}

/// Translates manifests, and checks that `sync` agrees and that open drafts give valid rules.
pub(super) fn drafts(objects: &[Value]) -> Vec<Draft> {
    super::live::assert_alike(objects);
    let all = choose(&cluster(None, objects), &[]);
    let drafts = all.drafts.clone();
    if !drafts.iter().any(is_closed) {
        let text = all.finish("").to_yaml().unwrap();
        assert!(!text.contains("rule is invalid"), "{text}");
    }
    drafts
}

pub(super) fn named<'a>(drafts: &'a [Draft], name: &str) -> &'a Draft {
    let name = format!("default.{name}.ingress.01");
    drafts.iter().find(|draft| draft.name == name).unwrap_or_else(|| panic!("{name}: {drafts:?}"))
}

pub(super) fn one(path: &str, annotations: &[(&str, &str)]) -> Draft {
    named(&drafts(&[ingress("web", path, annotations)]), "web").clone()
}

pub(super) fn is_closed(draft: &Draft) -> bool {
    draft.notes.iter().any(|note| note.closes)
}

pub(super) fn filter(draft: &Draft, key: &str) -> Value {
    draft.filters.0.iter().find_map(|filter| filter.get(key)).cloned().unwrap_or_default()
}

fn priority(drafts: &[Draft], name: &str) -> Vec<i64> {
    named(drafts, name).order.clone().unwrap().priority
}

#[test]
fn unsupported_annotation_blocks_route_only_if_security_relevant() {
    for (key, value, closes, notes) in [
        ("something-new", "false", false, 1),
        ("tradewind.dev/filter", "[]", true, 1),
        ("ssl-redirect", "maybe", true, 1),
        ("whitelist-source-range", ",", true, 1),
        ("whitelist-source-range", "", true, 1),
        ("allowlist-source-range", " ", true, 1),
        ("denylist-source-range", "", false, 0),
        ("configuration-snippet", "deny all;", true, 1),
        ("auth-type", "basic", true, 1),
        ("backend-protocol", "FCGI", true, 1),
        ("backend-protocol", "HTTPS", false, 1),
        ("enable-modsecurity", "false", false, 0),
        ("proxy-buffer-size", "8k", false, 0),
        ("proxy-cookie-path", "/ /a", false, 1),
        ("cert-manager.io/cluster-issuer", "a", false, 0),
        ("alb.ingress.kubernetes.io/scheme", "internet-facing", false, 0),
        ("alb.ingress.kubernetes.io/scheme", "internal", true, 1),
        ("alb.ingress.kubernetes.io/healthcheck-path", "/up", false, 1),
        ("alb.ingress.kubernetes.io/auth-type", "oidc", true, 1),
        ("haproxy.org/allow-list", "10.0.0.0/8", true, 1),
        ("haproxy.org/cors-allow-origin", "*", false, 1),
        ("oci-native-ingress.oraclecloud.com/protocol", "HTTP2", false, 1),
        ("ingress.pomerium.io/allow_any_authenticated_user", "false", true, 1),
        ("auth-secret", "staff", true, 1),
        ("konghq.com/plugins", "key", true, 1),
        ("konghq.com/strip-path", "true", false, 1),
        ("nginx.com/jwt-key", "key", true, 1),
        ("nginx.org/websocket-services", "web", false, 1),
        ("appgw.ingress.kubernetes.io/use-private-ip", "true", true, 1),
        ("traefik.ingress.kubernetes.io/router.middlewares", "a@file", true, 1),
        ("traefik.ingress.kubernetes.io/router.entrypoints", "lan", true, 1),
        ("traefik.ingress.kubernetes.io/router.entrypoints", "web,websecure", false, 0),
    ] {
        let draft = one("/", &[(key, value), ("proxy-buffering", "on")]);

        assert_eq!((is_closed(&draft), draft.notes.len()), (closes, notes), "{key}: {draft:?}");
    }
}

#[test]
fn ingress_with_unknown_spec_field_fails_closed() {
    let unknown = with(ingress("web", "/", &[]), "spec", "authentication", json!({}));

    assert!(is_closed(&drafts(&[unknown])[0]));
}

#[test]
fn multiple_ingress_classes_require_explicit_selection() {
    let objects = [of_class("shop", "outer"), of_class("logs", "inner"), ingress("old", "/", &[])];
    let both = cluster(None, &objects);
    let open = choose(&both, &[]);
    assert_eq!((open.missing_choices.len(), open.drafts.len()), (1, 3));
    assert!(open.drafts.iter().all(is_closed));
    assert_eq!(priority(&open.drafts, "logs"), [i64::MIN]);

    let chosen = choose(&both, &["outer", "outter"]);
    assert_eq!((chosen.missing_choices.len(), chosen.drafts.len()), (0, 2));
    assert!(!is_closed(named(&chosen.drafts, "shop")) && is_closed(named(&chosen.drafts, "old")));
    let notes = format!("{:?}", chosen.notes);
    assert!(notes.contains("ingress class inner") && notes.contains("outter"), "{notes}");

    assert!(!drafts(&objects[1..]).iter().any(is_closed));
}

#[test]
fn sync_ignores_ingress_classes_of_other_controllers() {
    let mut objects = vec![class("outer", "us"), class("theirs", "them")];
    objects.extend([of_class("shop", "outer"), of_class("other", "theirs")]);
    let sole = cluster(Some("us"), &objects);
    let all = choose(&sole, &[]);
    assert_eq!((all.drafts.len(), all.missing_choices.len(), all.notes.len()), (1, 0, 0));

    objects.extend([class("inner", "us"), of_class("logs", "inner")]);
    let two = cluster(Some("us"), &objects);
    assert_eq!(choose(&two, &[]).missing_choices.len(), 1);
    assert_eq!(choose(&two, &["outer"]).drafts.len(), 1);
}

#[test]
fn canary_inherits_allow_list_from_main_ingress() {
    let annotations = [("canary", "true"), ("canary-by-header", "x-next"), ("canary-weight", "10")];
    let canary = ingress("next", "/", &annotations);

    let all = drafts(&[ingress("web", "/", &[OFFICE]), canary.clone()]);

    assert_eq!(all.len(), 3, "always, never, and the weighted rule");
    assert!(all.iter().all(|draft| filter(draft, "access")["allow"].is_array()));
    assert!(priority(&all, "next") > priority(&all, "web"));
    assert_eq!(named(&all, "web").data["targets"][1]["weight"], 10);
    assert!(named(&all, "next").data["targets"].to_string().contains("//next."));

    assert!(is_closed(&drafts(&[canary])[0]));
}

#[test]
fn nginx_config_map_applies_unless_annotation_overrides_it() {
    let data = json!({
        "whitelist-source-range": "10.0.0.0/8", "global-auth-url": "http://auth.example/check",
        "force-ssl-redirect": "true", "worker-processes": "4",
    });
    let own = ingress("own", "/own", &[OFFICE, ("enable-global-auth", "false")]);

    let all = drafts(&[config_map(&data), ingress("web", "/", &[]), own]);

    let allowed = |name| filter(named(&all, name), "access")["allow"][0]["clientAddress"].clone();
    assert_eq!((allowed("web"), allowed("own")), (json!(["10.0.0.0/8"]), json!([OFFICE.1])));
    assert_eq!(filter(named(&all, "web"), "forwardAuth")["path"], "/check");
    assert!(filter(named(&all, "own"), "forwardAuth").is_null());
    assert!(all.iter().any(|draft| draft.name == "shop.example-https"));
    assert!(!all.iter().any(is_closed));
}

#[test]
fn nginx_config_map_snippet_blocks_route_but_unknown_key_does_not() {
    let web = |data| drafts(&[config_map(&data), ingress("web", "/", &[])]).remove(0);

    assert!(is_closed(&web(json!({ "server-snippet": "deny all;" }))));
    assert!(!is_closed(&web(json!({ "something-new": "1" }))));
}

#[test]
fn nginx_config_map_block_lists_become_deny_rules() {
    let web = |data| drafts(&[config_map(&data), ingress("web", "/", &[])]).remove(0);
    let blocking = web(json!({ "block-cidrs": "10.0.0.0/8", "block-user-agents": "~*bot,curl" }));

    assert_eq!(filter(&blocking, "access")["deny"].as_array().unwrap().len(), 3);
}

#[test]
fn host_level_annotations_apply_to_all_ingresses_of_host() {
    let mutual = ingress("api", "/api", &[("auth-tls-secret", "default/ca")]);
    assert!(is_closed(named(&drafts(&[mutual, ingress("web", "/", &[])]), "web")));

    let aliased = ingress("web", "/", &[("server-alias", "store.example")]);
    let all = drafts(&[aliased, ingress("staff", "/staff", &[OFFICE])]);
    assert_eq!(named(&all, "staff").hosts, ["shop.example", "store.example"]);
}

#[test]
fn ingress_redirects_to_https_when_certificate_covers_host() {
    let secured =
        |name: &str| with(ingress("web", "/", &[]), "spec", "tls", json!([{ "hosts": [name] }]));

    for (name, rules) in [("*.example", 2), ("Shop.example", 2), ("*.shop.example", 1)] {
        assert_eq!(drafts(&[secured(name)]).len(), rules, "{name}");
    }

    let all =
        drafts(&[secured("*.example"), ingress("hook", "/hook", &[("ssl-redirect", "false")])]);
    assert_eq!(all.len(), 2);
    assert!(filter(named(&all, "hook"), "redirect").is_null());
    assert_eq!(filter(named(&all, "web"), "redirect")["scheme"], "https");
}

#[test]
fn rewrite_target_annotation_becomes_path_rewrite() {
    for (path, target, rewrite) in [
        ("/", "/", Value::Null),
        ("/app", "/app", Value::Null),
        ("/app", "/", json!({ "path": "/" })),
        ("/app", "/$1", json!({ "path": "/" })),
        ("/app/(.*)", "/$1", json!({ "pathTemplate": "/{part1}" })),
    ] {
        assert_eq!(filter(&one(path, &[("rewrite-target", target)]), "rewrite"), rewrite, "{path}");
    }
    assert!(is_closed(&one("/", &[("rewrite-target", "/$host/a")])));
}

#[test]
fn ingresses_are_ordered_by_path_length_then_age() {
    let created = |name, year: u32| {
        let time = json!(format!("{year}-01-01T00:00:00Z"));
        with(ingress(name, "/(.*)", &[REGEX]), "metadata", "creationTimestamp", time)
    };
    let staff = ingress("staff", "/staff", &[OFFICE]);

    let all = drafts(&[created("new", 2025), created("old", 2020), staff]);

    assert!(priority(&all, "staff") > priority(&all, "old"));
    assert!(priority(&all, "old") > priority(&all, "new"));
    assert_eq!(named(&all, "staff").alternatives[1]["path"]["regex"], "(?i)/staff.*");
    assert_eq!(one("/staff", &[OFFICE]).alternatives.len(), 1);
}

#[test]
fn unsupported_ingress_regex_blocks_its_literal_prefix() {
    let unsupported = one("/api/(?!admin)", &[REGEX]);

    assert!(is_closed(&unsupported));
    assert_eq!(unsupported.alternatives[0]["path"]["regex"], "(?i)/api/.*");
}

#[test]
fn auth_url_annotation_becomes_forward_auth_filter() {
    let service = "http://oauth.default.svc.cluster.local:80";
    for (url, rule, path) in [
        ("https://$host/oauth2/auth", service, "/oauth2/auth"),
        ("https://$host/oauth2/auth?allowed_groups=a", service, "/oauth2/auth?allowed_groups=a"),
        ("https://id.example/oauth2/auth", "https://id.example", "/oauth2/auth"),
        (
            "http://id.example/api/authz/auth-request",
            "http://id.example",
            "/api/authz/forward-auth",
        ),
    ] {
        let signin = ("auth-signin", "https://$host/oauth2/start?rd=$escaped_request_uri");
        let web =
            ingress("web", "/", &[("auth-url", url), signin, ("auth-response-headers", "x-a")]);

        let all = drafts(&[web, ingress("oauth", "/oauth2", &[])]);

        let mut expected = json!({ "rule": rule, "path": path, "copyHeaders": ["x-a"] });
        if path.starts_with("/oauth2") {
            expected["signInUrl"] = json!("https://{host}/oauth2/start?rd={uri}");
        }
        assert_eq!(filter(named(&all, "web"), "forwardAuth"), expected, "{url}");
        assert!(!is_closed(named(&all, "web")), "{url}");
    }
}

#[test]
fn auth_url_on_own_host_without_matching_ingress_fails_closed() {
    assert!(is_closed(&one("/", &[("auth-url", "https://$host/oauth2/auth")])));
}

#[test]
fn unsupported_signin_url_falls_back_to_oauth2_proxy_root_if_safe() {
    let with_groups = "/oauth2/auth?allowed_groups=a";
    for (authority, path, expected) in [
        ("oauth.default.svc", "/oauth2/auth", "/"),
        ("oauth.default.svc", with_groups, with_groups),
        ("id.example", "/oauth2/auth", "/oauth2/auth"),
    ] {
        let url = format!("http://{authority}{path}");

        let draft = one("/", &[("auth-url", &url), ("auth-signin", "https://$hostname/start")]);

        assert_eq!(filter(&draft, "forwardAuth")["path"], expected, "{url}");
    }
}

#[test]
fn auth_signin_annotation_includes_return_url() {
    for (url, parameter, expected) in [
        ("https://id/start", "", Some("https://id/start?rd={url}")),
        ("https://id/?word=a", "", Some("https://id/?word=a&rd={url}")),
        ("https://id/?rd=a", "next", Some("https://id/?rd=a&next={url}")),
        ("/?rd=$scheme://${http_host}$request_uri", "", Some("/?rd={scheme}://{host}{uri}")),
        ("/?rd=$uri&rm=$request_method", "", Some("/?rd={path}&rm={method}")),
        ("https://$hostname/start", "", None),
    ] {
        let draft = one(
            "/",
            &[
                ("auth-url", "http://id/oauth2/auth"),
                ("auth-signin", url),
                ("auth-signin-redirect-param", parameter),
            ],
        );

        assert_eq!(filter(&draft, "forwardAuth")["signInUrl"].as_str(), expected);
        assert_eq!(
            draft.notes.iter().any(|it| it.what.contains("auth-signin")),
            expected.is_none()
        );
        assert!(!is_closed(&draft), "{url}");
    }
}

#[test]
fn annotation_or_config_map_disables_access_log() {
    for (disabled, enabled, is_off) in [
        ("false", "", false),
        ("false", "false", true),
        ("true", "", true),
        ("true", "true", false),
    ] {
        let web = ingress("web", "/", &[("enable-access-log", enabled)]);
        let web = with(web, "spec", "ingressClassName", json!("nginx"));
        let all = drafts(&[config_map(&json!({ "disable-access-log": disabled })), web]);
        assert_eq!(filter(named(&all, "web"), "accessLog")["off"] == true, is_off);
    }
}

#[test]
fn ssl_passthrough_to_plaintext_backend_is_reported_unless_ignored() {
    for (ignores_ssl_passthrough, protocol, is_fault) in
        [(true, "HTTP", false), (false, "HTTP", true), (false, "HTTPS", false), (false, "", false)]
    {
        let web =
            ingress("web", "/", &[("ssl-passthrough", "true"), ("backend-protocol", protocol)]);
        let mut all = Translation::new(Choices { ignores_ssl_passthrough, ..Choices::default() });

        translate(&cluster(None, &[web]), &mut all);

        assert_eq!(all.drafts.iter().any(Draft::forwards_connections), !ignores_ssl_passthrough);
        let serves_https = !named(&all.drafts, "web").alternatives[0].contains_key("scheme");
        assert_eq!(serves_https, ignores_ssl_passthrough);
        let mut notes = all.drafts.iter().flat_map(|draft| &draft.notes);
        assert_eq!(notes.any(|it| it.is_fault && it.what.contains("ssl-passthrough")), is_fault);
    }
}

#[test]
fn basic_auth_users_are_loaded_from_secret() {
    let data = json!({ "auth": USER });
    let secret = json!({ "kind": "Secret", "metadata": { "name": "staff" }, "stringData": data });
    let web = ingress("web", "/", &[("auth-type", "basic"), ("auth-secret", "staff")]);
    let all = drafts(&[secret, web]);
    assert_eq!(filter(&all[0], "basicAuth")["users"], json!([USER]));
    assert!(!is_closed(&all[0]));
}

#[test]
fn users_in_secret_are_independent_of_encoding_and_line_endings() {
    for bytes in saved_forms(&format!("{USER}\n")) {
        let data = json!({ "auth": STANDARD.encode(bytes) });
        let secret = json!({ "kind": "Secret", "metadata": { "name": "staff" }, "data": data });
        let web = ingress("web", "/", &[("auth-type", "basic"), ("auth-secret", "staff")]);

        let all = drafts(&[secret, web]);

        assert_eq!(filter(&all[0], "basicAuth")["users"], json!([USER]));
    }
}

#[test]
fn nginx_variables_in_redirect_url_are_translated() {
    for (url, key, value) in [
        ("https://new.example$request_uri", "host", "new.example"),
        ("https://www.$host$request_uri", "hostTemplate", "www.{host}"),
        ("https://new.example/a", "path", "/a?"),
        ("https://new.example/?id=$arg_id", "pathTemplate", "/?id={query.id}"),
        ("https://new.example/$http_x_team", "pathTemplate", "/{header.x-team}?"),
    ] {
        assert_eq!(one("/", &[("permanent-redirect", url)]).data["redirect"][key], value, "{url}");
    }
    assert!(is_closed(&one("/", &[("permanent-redirect", "https://new.example/$cookie_a")])));
}

#[test]
fn kong_plugin_on_service_does_not_block_nginx_ingress() {
    let metadata = json!({ "name": "web", "annotations": { "konghq.com/plugins": "key" } });
    let service = json!({ "kind": "Service", "metadata": metadata });
    for (class, closes) in [("kong", true), ("nginx", false)] {
        let all = drafts(&[service.clone(), of_class("web", class)]);
        assert_eq!(is_closed(&all[0]), closes, "{class}");
    }
}

#[test]
fn ingress_without_class_uses_default_class() {
    let flag = json!({ "ingressclass.kubernetes.io/is-default-class": "true" });
    let inner = with(class("inner", "nginx"), "metadata", "annotations", flag);
    let annotated = ingress("shop", "/shop", &[("kubernetes.io/ingress.class", "outer")]);
    let both = cluster(None, &[inner, annotated, ingress("logs", "/", &[])]);
    for (class, name) in [("outer", "shop"), ("inner", "logs")] {
        let all = choose(&both, &[class]).drafts;
        assert!(all.len() == 1 && !is_closed(named(&all, name)), "{class}: {all:?}");
    }
}

#[test]
fn every_ingress_redirect_has_explicit_status() {
    for (key, value, status) in [
        ("app-root", "/app", 302),
        ("rewrite-target", "https://other.example/new", 302),
        ("temporal-redirect", "https://other.example/", 302),
        ("permanent-redirect", "https://other.example/", 301),
        ("from-to-www-redirect", "true", 308),
    ] {
        let all = drafts(&[ingress("web", "/", &[(key, value)])]);

        let redirect = all.iter().find_map(|draft| draft.data.get("redirect")).unwrap();
        assert_eq!(redirect["status"], status, "{key}");
    }
}

#[test]
fn ingress_class_with_unknown_settings_closes_its_paths() {
    for (name, field, closes) in
        [("alb", "parameters", true), ("nginx", "parameters", false), ("nginx", "scope", true)]
    {
        let class = with(class(name, name), "spec", field, json!({ "name": "internal" }));

        let all = choose(&cluster(None, &[class, of_class("web", name)]), &[]);

        assert_eq!(is_closed(named(&all.drafts, "web")), closes, "{name} {field}");
    }
}

#[test]
fn shared_host_keeps_common_filters_in_its_rules() {
    let filters = "[{ requestHeaders: { set: [{ name: x-team, value: shop }] } }]";
    let annotations = [("tradewind.dev/filters", filters)];
    let cluster =
        cluster(None, &[ingress("a", "/a", &annotations), ingress("b", "/b", &annotations)]);

    for (shares_hosts, copies) in [(false, 1), (true, 2)] {
        let mut all = Translation::new(Choices { shares_hosts, ..Choices::default() });
        translate(&cluster, &mut all);

        let text = all.finish("").to_yaml().unwrap();
        assert_eq!(text.matches("x-team").count(), copies, "{text}");
    }
}

#[test]
fn empty_list_in_own_access_filter_closes_route() {
    for allow in ["[]", "[{}]", "[{ clientAddress: [] }]"] {
        let filters = format!("[{{ access: {{ allow: {allow}, deny: [{{ methods: [PUT] }}] }} }}]");
        let web = ingress("web", "/", &[("tradewind.dev/filters", &filters)]);

        let import = choose(&cluster(None, &[web]), &[]).finish("");

        assert!(import.rules[0].notes.iter().any(|note| note.closes), "{allow}");
    }
}
