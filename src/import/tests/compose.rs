//! Compose projects, and the settings of the Traefik in them.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tradewind_rules::documents::document::rule_data_to_json;
use tradewind_rules::syntax::problems::Problems;

use crate::documents::Documents;
use crate::host::{ConfigHost, MemoryHost};
use crate::translation::Import;

const APP: &str = "traefik.http.routers.app.rule=Host(`app.example`)";
const PORT: &str = "traefik.http.services.app.loadbalancer.server.port=8000";
const USE_OFFICE: &str = "traefik.http.routers.app.middlewares=office";
const OFFICE: &str = "traefik.http.middlewares.office.ipallowlist.sourcerange=192.0.2.0/24";
const HIDING_FILE: &str = "providers: { docker: { exposedByDefault: false } }";

/// Imports the first `named` files. The others are only on the disk.
fn try_import(named: usize, files: &[(&str, &str)]) -> Result<Import, Problems> {
    let host = MemoryHost(files);
    let mut documents = Documents::default();
    for (name, text) in &files[..named] {
        documents.read(name, text, &|name| host.variable(name))?;
    }
    Ok(documents.translate_on(&host)?.translation.finish(""))
}

fn import(named: usize, files: &[(&str, &str)]) -> Import {
    try_import(named, files).unwrap()
}

fn compose(services: &Value) -> String {
    json!({ "services": services }).to_string()
}

fn import_services(services: &Value) -> Import {
    import(1, &[("shop/compose.yaml", &compose(services))])
}

fn app(labels: &[&str]) -> Value {
    json!({ "image": "app", "expose": [80], "labels": labels })
}

fn traefik(flags: &[&str]) -> Value {
    json!({ "image": "traefik:v3", "command": flags })
}

/// For each host, the first target of its rule, or `closed`.
fn routes(import: &Import) -> BTreeMap<String, String> {
    let mut routes = BTreeMap::new();
    for one in &import.rules {
        let data = rule_data_to_json(&one.rule.data).unwrap();
        let is_closed = one.notes.iter().any(|note| note.closes);
        let target = if is_closed { Some("closed") } else { data["targets"][0]["url"].as_str() };
        if let Some(target) = target {
            let host = data["match"]["hosts"][0].as_str().unwrap_or("*");
            routes.insert(host.to_owned(), target.to_owned());
        }
    }
    routes
}

#[track_caller]
fn assert_routes(import: &Import, expected: &[(&str, &str)]) {
    let expected = expected.iter().map(|(host, to)| ((*host).to_owned(), (*to).to_owned()));
    assert_eq!(routes(import), expected.collect(), "{}", import.to_yaml().unwrap());
}

#[track_caller]
fn assert_mentions(import: &Import, text: &str) {
    let yaml = import.to_yaml().unwrap();
    assert!(yaml.contains(text), "{text} is not in: {yaml}");
}

#[test]
fn compose_override_files_are_merged() {
    let base = compose(&json!({ "app": app(&[APP, PORT]) }));
    let over = compose(&json!({ "app": { "labels": [USE_OFFICE, OFFICE] } }));

    for (named, files) in [
        (2, [("compose.yaml", &*base), ("compose.prod.yaml", &*over)]),
        (2, [("compose.prod.yaml", &*over), ("compose.yaml", &*base)]),
        (2, [("base.yaml", &*base), ("prod/more.yaml", &*over)]),
        (1, [("compose.yaml", &*base), ("compose.override.yaml", &*over)]),
    ] {
        let import = import(named, &files);
        assert_routes(&import, &[("app.example", "http://app:8000")]);
        assert_mentions(&import, "192.0.2.0/24");
    }

    let unused = import(1, &[("compose.yaml", &base), ("compose.prod.yaml", &over)]);
    assert!(!unused.to_yaml().unwrap().contains("192.0.2.0/24"));
}

#[test]
fn compose_override_tags_replace_or_reset_labels() {
    let base = compose(&json!({ "app": app(&[APP, PORT]) }));
    let with = |labels: &str| {
        let over = format!("services:\n  app:\n    labels: {labels}\n");
        import(2, &[("compose.yaml", &base), ("over.yaml", &over)])
    };
    assert_routes(&with("!reset []"), &[]);
    let replaced = with("!override\n      - traefik.http.routers.b.rule=Host(`b.example`)");
    assert_routes(&replaced, &[("b.example", "http://app:80")]);
}

#[test]
fn compose_loader_follows_include_extends_and_label_file() {
    let service = "services: { app: { extends: { file: base/web.yaml, service: web }, \
                   labels: ['traefik.http.routers.app.rule=Host(`${NAME}.${DOMAIN}`)'] } }";
    let labels = format!("{PORT}\n{USE_OFFICE}\n{OFFICE}\n");
    let files = [
        ("compose.yaml", "include: [app/compose.yaml]"),
        (".env", "DOMAIN=example"),
        ("app/compose.yaml", service),
        ("app/.env", "DOMAIN=ignored\nNAME=app"),
        ("app/base/web.yaml", "services: { web: { image: web, label_file: ./labels } }"),
        ("app/base/labels", &labels),
    ];

    let import = import(1, &files);
    assert_routes(&import, &[("app.example", "http://app:8000")]);
    assert_mentions(&import, "192.0.2.0/24");

    let missing = try_import(1, &files[..5]).unwrap_err().to_string();
    assert!(missing.contains("app/base/labels"), "{missing}");
}

#[test]
fn compose_loader_rejects_include_and_extends_cycles() {
    for text in ["include: [compose.yaml]", "services: { a: { extends: b }, b: { extends: a } }"] {
        let error = try_import(1, &[("compose.yaml", text)]).unwrap_err().to_string();
        assert!(error.contains("circular reference"), "{error}");
    }
}

#[test]
fn unset_variable_blocks_only_routes_that_use_it() {
    let other = "traefik.http.routers.other.rule=Host(`other.example`)";
    let open = ("other.example", "http://app:80");
    let chosen = "traefik.http.routers.app.middlewares=${CHAIN}";
    let import = import_services(&json!({ "app": app(&[APP, chosen, other]) }));
    assert_routes(&import, &[("app.example", "closed"), open]);
    assert_mentions(&import, "unset variables: CHAIN");

    let ranges = "traefik.http.middlewares.office.ipallowlist.sourcerange=10.0.0.0/8,$MORE";
    let services = json!({ "app": app(&[other, ranges]), "user": app(&[APP, USE_OFFICE]) });
    assert_routes(&import_services(&services), &[("app.example", "closed"), open]);

    let host = "traefik.http.routers.app.rule=Host(`app.${DOMAIN}`)";
    let import = import_services(&json!({ "app": app(&[host, other]) }));
    assert_routes(&import, &[("app.unset.invalid", "closed"), open]);
}

#[test]
fn unset_variable_in_security_flag_blocks_routes() {
    for (flag, expected) in [
        ("--certificatesresolvers.le.acme.email=$EMAIL", "http://app:80"),
        ("--entrypoints.web.http.middlewares=$CHAIN", "closed"),
        ("$FLAG", "closed"),
    ] {
        let import = import_services(&json!({ "proxy": traefik(&[flag]), "app": app(&[APP]) }));
        assert_routes(&import, &[("app.example", expected)]);
    }
}

#[test]
fn docker_provider_settings_control_which_containers_are_exposed() {
    let open = [("app.example", "http://app:80")];
    let closed = [("app.example", "closed")];
    let zone = "--providers.docker.constraints=Label(`traefik.zone`,`a`) && !LabelRegex(`x`,`^y`)";
    let cases: [(&str, &[&str], &[_]); 12] = [
        ("--providers.docker", &[APP], &open),
        ("--providers.docker.exposedByDefault=false", &[APP], &[]),
        ("--providers.docker.exposedByDefault=0", &[APP, "traefik.enable=true"], &open),
        ("--providers.docker.exposedByDefault=no", &[APP], &closed),
        (zone, &[APP, "traefik.zone=a"], &open),
        (zone, &[APP, "traefik.zone=b"], &[]),
        (zone, &[APP, "traefik.zone=a", "x=yes"], &[]),
        ("--providers.docker.constraints=Tag(`a`)", &[APP], &closed),
        ("--providers.docker.somethingNew=1", &[APP], &closed),
        ("--providers.docker=false", &[APP], &closed),
        ("--providers.docker", &[APP, "traefik.frontend.auth.basic=a:b"], &closed),
        ("--providers.docker", &[APP, "traefik.docker.network=web"], &open),
    ];

    for (flag, labels, expected) in cases {
        let services = json!({ "proxy": traefik(&[flag]), "app": app(labels) });
        assert_routes(&import_services(&services), expected);
    }
}

#[test]
fn container_is_blocked_when_two_traefik_instances_disagree() {
    let zone = |name| traefik(&[&format!("--providers.docker.constraints=Label(`zone`,`{name}`)")]);
    let services = json!({ "a": zone("public"), "b": zone("lan"), "app": app(&[APP, "zone=lan"]) });
    assert_routes(&import_services(&services), &[("app.example", "closed")]);
}

#[test]
fn docker_default_rule_template_generates_hostname() {
    for (template, host, target) in [
        ("{{ normalize .Name }}", "app-shop.example", "http://app:80"),
        ("{{ .ContainerName }}", "shop-app-1.example", "http://app:80"),
        ("{{ index .Labels \"com.docker.compose.service\" }}", "app.example", "http://app:80"),
        ("{{ sha1sum .Name }}", "app-shop.invalid", "closed"),
    ] {
        let flag = format!("--providers.docker.defaultRule=Host(`{template}.example`)");
        let services = json!({ "proxy": traefik(&[&flag]), "app": app(&["traefik.enable=true"]) });
        assert_routes(&import_services(&services), &[(host, target)]);
    }
}

#[test]
fn traefik_config_precedence_is_file_then_flags_then_environment() {
    let open = [("app.example", "http://app:80")];
    let mut services = json!({ "proxy": traefik(&[]), "app": app(&[APP]) });

    services["proxy"]["environment"] = json!(["TRAEFIK_PROVIDERS_DOCKER_EXPOSEDBYDEFAULT=false"]);
    assert_routes(&import_services(&services), &[]);

    services["proxy"]["command"] = json!("--providers.docker.exposedbydefault true");
    assert_routes(&import_services(&services), &open);

    services["proxy"]["volumes"] = json!(["./static.yaml:/etc/traefik/traefik.yml:ro"]);
    let text = compose(&services);
    assert_routes(&import(2, &[("compose.yaml", &text), ("static.yaml", HIDING_FILE)]), &[]);
}

#[test]
fn unimported_traefik_config_file_blocks_all_routes() {
    let flags = ["--providers.docker", "--providers.file.directory=/etc/traefik/dynamic"];
    let mut services = json!({ "proxy": traefik(&flags), "app": app(&[APP]) });
    services["proxy"]["volumes"] = json!(["./conf:/etc/traefik"]);
    let text = compose(&services);
    let files = [
        ("compose.yaml", &*text),
        ("conf/dynamic/a.yaml", "http:\n  middlewares: { a: { compress: {} } }"),
        ("conf/dynamic/b.yaml", "http:\n  middlewares: { b: { compress: {} } }"),
        ("conf/other.json", "{}"),
        ("conf/traefik.yaml", HIDING_FILE),
    ];

    assert_routes(&import(3, &files[..4]), &[("app.example", "http://app:80")]);

    for (import, unread) in
        [(import(2, &files[..4]), "b.yaml"), (import(3, &files), "traefik.yaml")]
    {
        assert_routes(&import, &[("app.example", "closed")]);
        assert_mentions(&import, unread);
    }
}

#[test]
fn compose_network_mode_determines_target_address() {
    for (mode, target) in [
        ("service:vpn", "http://vpn:8000"),
        ("container:tunnel", "http://tunnel:8000"),
        ("host", "http://127.0.0.1:8000"),
    ] {
        let mut services = json!({ "vpn": { "image": "vpn" }, "app": app(&[APP, PORT]) });
        services["app"]["network_mode"] = json!(mode);
        assert_routes(&import_services(&services), &[("app.example", target)]);
    }
}

#[test]
fn same_service_name_in_two_projects_gets_distinct_targets() {
    let shop = compose(&json!({ "app": app(&[APP]) }));
    let wiki = compose(&json!({ "app": app(&["traefik.http.routers.b.rule=Host(`b.example`)"]) }));
    let import = import(2, &[("shop/compose.yaml", &shop), ("wiki/compose.yaml", &wiki)]);
    let expected = [("app.example", "http://shop-app-1:80"), ("b.example", "http://wiki-app-1:80")];
    assert_routes(&import, &expected);
}

#[test]
fn traefik_file_template_is_rendered_or_reports_missing_variable() {
    let text = "http:\n  routers:\n    a:\n      rule: \"Host(`{{ env \"DOMAIN\" }}`)\"\n      \
                service: a\n  services: { a: { loadBalancer: { servers: [{ url: 'http://a:80' }] } } }";
    let files = [("dynamic.yaml", text), ("$DOMAIN", "a.example")];
    assert_routes(&import(1, &files), &[("a.example", "http://a:80")]);
    let error = try_import(1, &files[..1]).unwrap_err().to_string();
    assert!(error.contains("template on line 4: environment variable DOMAIN"), "{error}");
}
