//! Tests the import of Traefik routers: where each request is routed, and which routers are closed.

use std::sync::Arc;

use serde_json::{Value, json};
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::table::{Route, Table};
use tradewind_model::moment::WallTime;
use tradewind_rules::documents::document::rule_data_to_json;

use crate::choices::Choices;
use crate::syntax::fields::UnreadFields;
use crate::traefik::{Configuration, translate};
use crate::translation::{Import, Translation};

const HOST: &str = "Host(`a.example`)";
const USER: &str = "anna:$apr1$k7Zq2mPx$cK0/xSoEJjE9sGyaZusti1";

/// A Traefik with the services `one` and `two` and the middlewares `password` and `up` in a file.
struct Traefik {
    configuration: Configuration,
    all: Translation,
}

struct Imported {
    import: Import,
    table: Table<String>,
}

impl Traefik {
    fn serving(entry_points: &[&str], settings: Value) -> Traefik {
        let entry_points = entry_points.iter().map(ToString::to_string).collect();
        let mut all = Translation::new(Choices { entry_points, ..Choices::default() });
        let mut configuration = Configuration::default();
        configuration.add_static(settings, "traefik.yaml", &mut all);
        let common = json!({ "http": {
            "services": { "one": service("http://one"), "two": service("http://two") },
            "middlewares": {
                "password": { "basicAuth": { "users": [USER] } },
                "up": { "redirectScheme": { "scheme": "https" } },
            },
        } });
        Traefik { configuration, all }.add("file", common)
    }

    fn new(settings: Value) -> Traefik {
        Traefik::serving(&[], settings)
    }

    fn add(mut self, provider: &str, root: Value) -> Traefik {
        self.configuration.add_from(provider, &mut UnreadFields::of(root), provider, &mut self.all);
        self
    }

    /// Adds a router for `HOST` and the service `one`, unless `settings` says otherwise.
    fn router(self, name: &str, settings: Value) -> Traefik {
        let router = merged(json!({ "rule": HOST, "service": "one" }), settings);
        self.add("file", json!({ "http": { "routers": { name: router } } }))
    }

    fn import(mut self) -> Imported {
        translate(&self.configuration, &mut self.all);
        let import = self.all.finish("");
        let mut table = Table::new(7);
        for one in &import.rules {
            let data = rule_data_to_json(&one.rule.data).unwrap();
            if data.get("site").is_none() {
                let rule = Arc::new(one.rule.rule.clone());
                let route =
                    Route::compile(one.rule.id.clone(), rule, WallTime(0), |_| shown(&data));
                table.insert(Arc::new(route.unwrap()));
            }
        }
        Imported { import, table }
    }
}

impl Imported {
    /// What the rule for a URL does, such as `one`, `one+password`, `redirect`, `closed` or `404`.
    fn get(&self, url: &str) -> String {
        let (scheme, rest) = url.split_once("://").unwrap();
        let (host, path) = rest.split_at(rest.find('/').unwrap());
        let input = MatchInput { scheme, host, method: "GET", path, ..MatchInput::default() };
        let found = self.table.first_match(&input);
        found.map_or("404".to_owned(), |found| found.route.payload.clone())
    }

    /// The results for `a.example` over HTTP and over HTTPS.
    fn both(&self) -> [String; 2] {
        ["http://a.example/", "https://a.example/"].map(|url| self.get(url))
    }

    fn says(&self, text: &str) -> bool {
        self.import.all_notes().any(|(_, note)| note.what.contains(text))
    }

    fn is_whole(&self) -> bool {
        self.import.all_notes().all(|(_, note)| note.is_advice)
    }
}

fn shown(data: &Value) -> String {
    let filters = data["filters"].to_string();
    if filters.contains("\"deny\"") {
        return "closed".to_owned();
    }
    let Some(url) = data["targets"][0]["url"].as_str() else {
        return if data["redirect"].is_object() { "redirect" } else { "respond" }.to_owned();
    };
    let name = url.split(['/', ':']).nth(3).unwrap();
    format!("{name}{}", if filters.contains("basicAuth") { "+password" } else { "" })
}

fn merged(mut base: Value, further: Value) -> Value {
    let Value::Object(further) = further else { panic!("{further}") };
    base.as_object_mut().unwrap().extend(further);
    base
}

fn service(url: &str) -> Value {
    json!({ "loadBalancer": { "servers": [{ "url": url }] } })
}

/// The entry points `web` and `websecure`, the second with TLS, and further ones or replacements.
fn ports(further: Value) -> Value {
    let usual = json!({
        "web": { "address": ":80" },
        "websecure": { "address": ":443", "http": { "tls": {} } },
    });
    json!({ "entryPoints": merged(usual, further) })
}

fn usual() -> Traefik {
    Traefik::new(ports(json!({})))
}

#[test]
fn router_serves_only_schemes_of_its_entry_points() {
    for (router, expected) in [
        (json!({}), ["one", "one"]),
        (json!({ "tls": {} }), ["404", "one"]),
        (json!({ "entryPoints": ["web"] }), ["one", "404"]),
        (json!({ "entryPoints": ["websecure"] }), ["404", "one"]),
        (json!({ "entryPoints": ["web"], "middlewares": ["up"] }), ["redirect", "404"]),
        (json!({ "entryPoints": ["web"], "tls": {} }), ["404", "closed"]),
        (json!({ "entryPoints": ["misspelt"] }), ["closed", "closed"]),
    ] {
        assert_eq!(usual().router("a", router.clone()).import().both(), expected, "{router}");
    }
    let without_tls = Traefik::new(ports(json!({ "websecure": { "address": ":443" } })));
    assert_eq!(without_tls.router("a", json!({})).import().both(), ["one", "404"]);
}

#[test]
fn router_without_static_config_serves_https_unless_tls_router_exists() {
    let plain = || Traefik::new(json!({})).router("a", json!({ "middlewares": ["up"] }));
    assert_eq!(plain().import().get("https://a.example/"), "one");
    let hooks = json!({ "rule": format!("{HOST} && PathPrefix(`/hooks`)"), "tls": {} });
    let imported = plain().router("b", hooks).import();
    assert_eq!(imported.both(), ["redirect", "404"]);
    assert_eq!(imported.get("https://a.example/hooks"), "one");
}

#[test]
fn extra_entry_point_stays_private_until_selected() {
    let import = |chosen: &[&str], internal: Value, router: Value| {
        Traefik::serving(chosen, ports(json!({ "web-internal": internal })))
            .router("a", router)
            .import()
    };
    let internal = || json!({ "address": ":8081" });
    let named = || json!({ "entryPoints": ["web-internal"] });

    let doubtful = import(&[], internal(), named());
    assert_eq!(doubtful.both(), ["closed", "closed"]);
    assert_eq!(doubtful.import.missing_choices.len(), 1);

    let skipped = import(&["web", "wbe"], internal(), named());
    assert_eq!(skipped.both(), ["404", "404"]);
    assert!(skipped.import.missing_choices.is_empty() && skipped.says("entry point not found"));

    assert_eq!(import(&["web-internal"], internal(), named()).both(), ["one", "404"]);

    let everywhere = import(&[], internal(), json!({}));
    assert_eq!(everywhere.both(), ["one", "one"]);
    assert!(everywhere.import.missing_choices.is_empty());

    let default = json!({ "address": ":8081", "asDefault": true });
    assert_eq!(import(&[], default, json!({})).both(), ["closed", "closed"]);
}

#[test]
fn entry_points_named_http_and_https_are_public_by_default() {
    let pair = json!({ "http": { "address": ":80" }, "https": { "address": ":443" } });
    let get = |entry_points: Value| {
        let traefik = Traefik::new(json!({ "entryPoints": entry_points }));
        traefik.router("a", json!({ "entryPoints": "http" })).import().get("http://a.example/")
    };
    assert_eq!(get(pair.clone()), "one");
    assert_eq!(get(merged(pair, json!({ "http-external": { "address": ":81" } }))), "closed");
}

#[test]
fn private_router_does_not_shadow_public_router() {
    let queue = json!({ "entryPoints": ["queue"], "service": "two", "priority": 900, "tls": {} });
    let traefik = Traefik::new(ports(json!({ "queue": { "address": ":5555" } })));
    let imported = traefik.router("queue", queue).router("site", json!({})).import();
    assert_eq!(imported.both(), ["one", "one"]);
}

#[test]
fn entry_point_middlewares_apply_only_to_its_routers() {
    let guarded = json!({ "address": ":80", "http": { "middlewares": ["password@file"] } });
    let both = |further: Value| Traefik::new(ports(further)).router("a", json!({})).import().both();
    assert_eq!(both(json!({ "web": guarded })), ["one+password", "one"]);
    assert_eq!(both(json!({ "other": guarded })), ["one", "one"]);
}

#[test]
fn entry_point_redirect_wins_unless_priority_is_set() {
    let import = |settings: Value| {
        let web =
            json!({ "address": ":80", "http": { "redirections": { "entryPoint": settings } } });
        Traefik::new(ports(json!({ "web": web }))).router("a", json!({})).import()
    };

    let first = import(json!({ "to": "websecure" }));
    assert_eq!(first.both(), ["404", "one"]);
    assert!(first.import.to_yaml().unwrap().contains("site: {}"));

    let last = import(json!({ "to": "websecure", "priority": 1 }));
    assert_eq!(last.both(), ["one", "one"]);
    assert_eq!(last.get("http://b.example/"), "redirect");

    assert_eq!(import(json!({ "to": "websecure", "priority": 99 })).both(), ["redirect", "one"]);
}

#[test]
fn unsupported_tls_options_block_only_https() {
    let required = json!({ "clientAuth": { "caFiles": ["/ca.pem"] } });
    let harmless = json!({ "minVersion": "VersionTLS12", "sniStrict": true });
    for (options, named, expected) in [
        (json!({ "default": required }), "", "closed"),
        (json!({ "devices": required }), "devices@file", "closed"),
        (json!({ "devices": required }), "", "one"),
        (json!({ "default": required, "modern": harmless }), "modern", "one"),
        (json!({ "default": harmless }), "", "one"),
        (json!({ "default": { "somethingNew": false } }), "", "closed"),
        (json!({}), "missing", "closed"),
    ] {
        let secure = json!({ "address": ":443", "http": { "tls": { "options": named } } });
        let traefik = Traefik::new(ports(json!({ "websecure": secure })));
        let traefik = traefik.add("file", json!({ "tls": { "options": options } }));

        let imported = traefik.router("a", json!({})).import();

        assert_eq!(imported.both(), ["one", expected], "{options}");
        assert_eq!(imported.is_whole(), expected == "one", "{options}");
    }
}

#[test]
fn catch_all_router_does_not_bypass_client_certificate_check() {
    let options = json!({ "devices": { "clientAuth": { "caFiles": ["/ca.pem"] } } });
    let api = json!({ "rule": format!("{HOST} && Path(`/api`)"), "tls": { "options": "devices" } });
    let traefik = usual().add("file", json!({ "tls": { "options": options } })).router("api", api);
    let imported = traefik.router("rest", json!({ "rule": "PathPrefix(`/`)" })).import();
    assert_eq!(imported.both(), ["one", "closed"]);
    assert_eq!(imported.get("https://b.example/"), "one");
}

#[test]
fn untranslatable_router_denies_only_its_own_requests() {
    let admin = format!("{HOST} && PathPrefix(`/admin`)");
    let middleware = |settings: Value| json!({ "middlewares": { "m": settings } });
    let uses = || json!({ "middlewares": ["m"] });
    let networks = |further: Value| {
        middleware(
            json!({ "ipAllowList": merged(json!({ "sourceRange": "10.0.0.0/8" }), further) }),
        )
    };
    let balancer = |further: Value| {
        let settings = merged(service("http://two")["loadBalancer"].clone(), further);
        json!({ "services": { "s": { "loadBalancer": settings } } })
    };

    for (router, http) in [
        (json!({ "somethingNew": false }), json!({})),
        (json!({ "priority": "high" }), json!({})),
        (json!({ "tls": { "somethingNew": 1 } }), json!({})),
        (json!({ "middlewares": [{ "name": "password" }] }), json!({})),
        (json!({ "service": "api@internal" }), json!({})),
        (json!({ "service": "missing" }), json!({})),
        (json!({ "service": null }), json!({})),
        (json!({ "rule": format!("{admin} && SomethingNew(`a`)") }), json!({})),
        (json!({ "rule": format!("({admin}") }), json!({})),
        (uses(), json!({})),
        (uses(), middleware(json!({}))),
        (uses(), middleware(json!({ "chain": { "middlewares": vec!["m"; 30] } }))),
        (uses(), middleware(json!({ "headers": { "somethingNew": true } }))),
        (uses(), middleware(json!({ "rateLimit": { "average": "many" } }))),
        (uses(), middleware(json!({ "stripPrefixRegex": { "regex": ["/a.*"] } }))),
        (uses(), networks(json!({ "ipStrategy": { "depth": 1 } }))),
        (
            json!({ "middlewares": ["password"] }),
            json!({ "middlewares": { "password": { "compress": {} } } }),
        ),
        (json!({ "service": "s" }), balancer(json!({ "somethingNew": 1 }))),
        (json!({ "service": "s" }), balancer(json!({ "serversTransport": "missing" }))),
    ] {
        let traefik = usual().add("file", json!({ "http": http })).router("site", json!({}));
        let settings = merged(json!({ "rule": admin }), router.clone());

        let imported = traefik.router("admin", settings).import();

        assert_eq!(imported.get("https://a.example/admin"), "closed", "{router} {http}");
        assert_eq!(imported.both(), ["one", "one"], "{router} {http}");
    }
}

#[test]
fn unknown_static_setting_blocks_affected_routers() {
    let both = |settings: Value| Traefik::new(settings).router("a", json!({})).import().both();
    let with = |further: Value| merged(ports(json!({})), further);
    assert_eq!(both(with(json!({ "somethingNew": {} }))), ["closed", "closed"]);
    assert_eq!(both(with(json!({ "LOG": { "level": "INFO" }, "x-anchor": 1 }))), ["one", "one"]);
    let web = json!({ "address": ":80", "http": { "somethingNew": true } });
    assert_eq!(both(ports(json!({ "web": web }))), ["closed", "one"]);
    assert_eq!(both(json!({ "configfile": "/traefik.yaml" })), ["closed", "closed"]);
}

#[test]
fn middleware_names_are_scoped_by_provider() {
    let get = |middleware: &str| {
        let labels = json!({ "http": {
            "routers": { "a": { "rule": HOST, "service": "one@file", "middlewares": middleware } },
            "middlewares": { "password": { "compress": "true" } },
        } });
        usual().add("docker", labels).import().get("http://a.example/")
    };
    assert_eq!(get("password"), "one");
    assert_eq!(get("password@docker"), "one");
    assert_eq!(get("password@file"), "one+password");
    assert_eq!(get("up"), "closed");
}

#[test]
fn replicas_merge_but_conflicting_routers_are_blocked() {
    let labels = |rule: &str, url: &str| {
        let routers = json!({ "a": { "rule": rule, "service": "a" } });
        json!({ "http": { "routers": routers, "services": { "a": service(url) } } })
    };
    let first = || usual().add("docker", labels(HOST, "http://two"));

    let replicas = first().add("docker", labels(HOST, "http://one")).import();
    let text = replicas.import.to_yaml().unwrap();
    assert!(replicas.is_whole() && text.contains("//one") && text.contains("//two"), "{text}");

    let rivals = first().add("docker", labels("Host(`b.example`)", "http://one")).import();
    assert_eq!(rivals.get("http://a.example/"), "closed");
    assert_eq!(rivals.get("http://b.example/"), "closed");
}

#[test]
fn authenticated_router_keeps_its_traefik_precedence() {
    for (public, guarded, priority, path, expected) in [
        ("PathPrefix(`/`)", "PathPrefix(`/wp-login`)", 0, "/wp-login.php", "two+password"),
        ("PathPrefix(`/`)", "PathPrefix(`/admin/`)", 0, "/admin", "one"),
        ("Path(`/a`)", "Path(`/a`)", 0, "/a", "two+password"),
        ("Path(`/a`)", "PathPrefix(`/`)", 1000, "/a", "two+password"),
        ("PathPrefix(`/`)", "Path(`/a`)", -1, "/a", "one"),
        ("PathPrefix(`/api`)", "PathRegexp(`^/api/admin`)", 0, "/api/admin", "two+password"),
        ("PathPrefix(`/api`)", "PathRegexp(`^/api/admin`)", 0, "/api-docs", "one"),
    ] {
        let staff = json!({
            "rule": format!("{HOST} && {guarded}"),
            "priority": priority,
            "service": "two",
            "middlewares": ["password"],
        });
        let traefik = usual().router("app", json!({ "rule": format!("{HOST} && {public}") }));

        let imported = traefik.router("staff", staff).import();

        assert_eq!(imported.get(&format!("http://a.example{path}")), expected, "{guarded}");
        assert!(imported.is_whole(), "{guarded}");
    }
}

#[test]
fn redirect_to_same_url_falls_through_to_router() {
    for replacement in ["https://a.example/${2}", "https://${1}/${2}"] {
        let regex = r"^https?://(?:www\.)?([^/]+)/(.*)";
        let www = json!({ "redirectRegex": { "regex": regex, "replacement": replacement } });
        let traefik = usual().add("file", json!({ "http": { "middlewares": { "www": www } } }));
        let imported = traefik.router("a", json!({ "middlewares": ["www", "password"] })).import();
        assert_eq!(imported.get("https://a.example/"), "one+password", "{replacement}");
        assert!(imported.import.to_yaml().unwrap().contains("- redirect:"), "{replacement}");
    }
}

#[test]
fn import_warns_about_global_insecure_skip_verify() {
    for (url, has_note) in [("https://three", true), ("http://three", false)] {
        let traefik = Traefik::new(json!({ "serverstransport": { "insecureskipverify": "true" } }));
        let traefik = traefik.add("file", json!({ "http": { "services": { "s": service(url) } } }));
        let imported = traefik.router("a", json!({ "service": "s" })).import();
        assert_eq!(imported.get("http://a.example/"), "three");
        assert_eq!(imported.says("insecureSkipVerify"), has_note, "{url}");
    }
}

#[test]
fn lone_http_entry_point_also_serves_https() {
    let sole = json!({ "entryPoints": { "web": { "address": ":80" } } });
    for (settings, over_https) in [(sole, "one"), (ports(json!({})), "404")] {
        let imported =
            Traefik::serving(&[], settings).router("a", json!({ "entryPoints": ["web"] })).import();
        assert_eq!(imported.both(), ["one", over_https]);
    }
}
