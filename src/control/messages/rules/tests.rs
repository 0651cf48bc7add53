//! Decisions of the engine and of tokens about rules as people write them.

use tradewind_identity::pools::with_pools;
use tradewind_model::rule::outline::Outline;
use tradewind_replication::protection::auth_services::protected_auth_service;
use tradewind_rules::documents::document::rules_from_yaml_or_json;
use tradewind_rules::documents::version::RuleVersion;
use tradewind_rules::syntax::text::host_pattern;

#[test]
fn detects_site_that_protects_its_own_auth_service() {
    let outline = |data: String| {
        let rule = rules_from_yaml_or_json(&format!("{{ id: a, data: {data} }}")).unwrap();
        RuleVersion::oldest(&rule[0].data).outline()
    };

    for (site_hosts, when, service_hosts, is_found) in [
        ("'*.a.example'", "", "auth.a.example", true),
        ("", "", "auth.a.example", true),
        ("shop.a.example", "", "shop.a.example", true),
        ("'*.a.example'", "", "", true),
        ("'*.a.example'", "when: [not: [clientAddress: [10.0.0.0/8]]]", "auth.a.example", true),
        ("'*.a.example'", "when: [not: [hostRegex: 'auth[.].*']]", "auth.a.example", false),
        ("'*.a.example'", "when: [path: { prefix: /admin }]", "auth.a.example", false),
        ("'*.a.example'", "", "a.example, auth.b.example", false),
        ("", "", "login.invalid", false),
    ] {
        let filter = format!("{{ forwardAuth: {{ rule: login, path: / }}, {when} }}");
        let matching = |hosts: &str| match hosts {
            "" => String::new(),
            _ => format!("match: {{ hosts: [{hosts}] }}"),
        };
        let site = format!("{{ site: {{}}, filters: [{filter}], {} }}", matching(site_hosts));
        let service = format!("{{ respond: {{}}, {} }}", matching(service_hosts));
        let site = outline(site).unwrap();

        let found = protected_auth_service(&site, |_| outline(service.clone()));
        assert_eq!(found.is_some(), is_found, "{site_hosts} {when} {service_hosts}");

        let rule = Outline { is_site: false, ..site };
        assert_eq!(protected_auth_service(&rule, |_| outline(service.clone())), None);
    }
}

/// Pools are stored among a token's hosts, and must not grant access to a host.
#[test]
fn pool_permission_never_parses_as_host_pattern() {
    let pools = ["*", "80", "prod", "prod/*"].map(str::to_owned);
    for entry in with_pools(Vec::new(), &pools) {
        assert!(host_pattern(&entry).is_err(), "{entry}");
    }
}
