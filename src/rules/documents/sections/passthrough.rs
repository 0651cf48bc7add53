//! Validates rules with `passthrough` or `tcp`, which cannot have settings that need a request.

use tradewind_model::rule::passthrough::{Carried, Passthrough};
use tradewind_model::rule::ports::RulePorts;
use tradewind_model::rule::{Filter, Rule, Scheme};

use crate::documents::fields::rule_fields;
use crate::filters::connections::{decides_on_connections, decides_on_handshakes};
use crate::filters::{CertificateAuth, WithPassthrough, describe, kind_of};
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode};
use crate::syntax::section::Section;

/// Reports the settings that cannot apply to connections. The rule must be otherwise valid.
pub(super) fn check(data: &Section<'_>, rule: &Rule, findings: &mut Findings) {
    let mut refuse = |at: &str, detail: &str, hint: &str| {
        let error = InvalidValue::new(detail).code(ProblemCode::Conflict).hint(hint);
        findings.add(&format!("{}/{at}", data.at), error);
    };

    // Check the targets' schemes. This also applies to rules that serve HTTP.
    let carried = Passthrough::of(rule).map(|it| it.carried);
    if let Some((detail, hint)) = unfit_target(rule, carried) {
        refuse("targets", &detail, hint);
    }

    let Some(carried) = carried else { return };
    if let Some((detail, hint)) = unfit_match(rule, carried) {
        refuse("match", detail, hint);
    }

    // Refuse the fields and the filters that need a request.
    for field in rule_fields().filter(|it| it.with_passthrough == WithPassthrough::Refused) {
        let at = &field.path.replace('.', "/");
        let (key, rest) = at.split_at(at.find('/').unwrap_or(at.len()));
        if data.tree(key).is_some_and(|tree| rest.is_empty() || tree.at(rest).is_some()) {
            let detail = format!(
                "has no effect with {}, because nodes do not see HTTP requests",
                carried.filter()
            );
            refuse(at, &detail, "remove it");
        }
    }

    for (index, filter) in rule.filters.iter().enumerate() {
        if let Some((detail, hint)) = unfit_filter(filter, rule, carried) {
            refuse(&format!("filters/{index}/{}", describe(filter).0), &detail, hint);
        }
    }
}

/// Returns a problem's detail and hint if no connection could match the rule.
fn unfit_match(rule: &Rule, carried: Carried) -> Option<(&'static str, &'static str)> {
    Some(match (carried, rule.hosts.is_empty()) {
        (Carried::Tls, true) => (
            "passthrough requires match.hosts for server name (SNI) matching",
            "list the hosts whose targets terminate TLS themselves",
        ),
        (Carried::Tcp, false) => (
            "a plain TCP connection has no host name to match",
            "replace match.hosts with match.ports; for TLS, use terminateTls or passthrough",
        ),
        (_, true) if RulePorts::of(rule).has(None) => (
            "tcp without match.hosts takes over a whole port, so it cannot use the default ports",
            "start nodes with --port NAME=ADDRESS, and use match: { ports: [NAME] }",
        ),
        _ => return None,
    })
}

/// Returns a problem's detail and hint if a target's scheme does not fit the rule's traffic.
fn unfit_target(rule: &Rule, carried: Option<Carried>) -> Option<(String, &'static str)> {
    rule.targets().iter().filter(|target| target.weight > 0).find_map(|target| {
        let address = &target.address;
        let (why, hint) = match carried {
            None if address.scheme == Scheme::Tcp => {
                ("does not accept HTTP requests", "add the tcp filter, or use http://")
            }
            Some(Carried::Tls) if address.scheme != Scheme::Https => (
                "does not use TLS, which passthrough requires",
                "use https://, regardless of the protocol inside TLS",
            ),
            Some(Carried::Tcp | Carried::TerminatedTls) if address.scheme != Scheme::Tcp => {
                ("is an HTTP target, but would receive raw TCP data", "use tcp://")
            }
            _ => return None,
        };
        Some((format!("{address} {why}"), hint))
    })
}

/// Returns a problem's detail and hint if the filter cannot be combined with `passthrough` or
/// `tcp`.
fn unfit_filter(filter: &Filter, rule: &Rule, carried: Carried) -> Option<(String, &'static str)> {
    let name = carried.filter();
    if filter.settings::<Passthrough>().is_some_and(|other| other.carried != carried) {
        return Some((format!("cannot be combined with {name}"), "remove one of the two filters"));
    }

    match kind_of(filter)?.with_passthrough {
        WithPassthrough::Applies => None,
        WithPassthrough::ByAddress if decides_on_connections(filter) => None,
        WithPassthrough::Handshake
            if carried == Carried::TerminatedTls && decides_on_handshakes(filter) =>
        {
            let copies = !filter.parts().0.settings::<CertificateAuth>()?.copied.is_empty();
            copies.then(|| ("a TCP connection has no headers".to_owned(), "remove copyFields"))
        }
        WithPassthrough::HealthChecks => {
            let detail = format!(
                "has no effect with {name}, because nodes do not verify the target's certificate"
            );
            rule.health
                .active
                .is_none()
                .then_some((detail, "remove this filter unless you configure health.active"))
        }
        WithPassthrough::ByAddress | WithPassthrough::Handshake | WithPassthrough::Refused => {
            Some((
                format!(
                    "requires an HTTP request, but with {name} nodes only see the client address \
                     and server name"
                ),
                "only address-based access and rateLimit filters apply; handle everything \
                 else at the target",
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};

    use crate::documents::document::rule_data_from_json;
    use crate::filters::connections::ConnectionCheck;

    /// The idle timeout of a rule with these further fields and filters, or its problems.
    fn read(fields: &Value, filters: &[Value]) -> Result<Duration, String> {
        let filters = [&[json!({ "passthrough": {} })], filters].concat();
        let mut data = json!({
            "match": { "hosts": ["db.example"] },
            "filters": filters,
            "targets": [{ "url": "https://10.0.0.1:5432" }],
        });
        data.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let read = rule_data_from_json("db", &data);
        read.map(|it| it.rule.timeouts.idle).map_err(|problems| problems.to_string())
    }

    #[test]
    fn passthrough_accepts_connection_level_settings() {
        assert_eq!(read(&json!({}), &[]), Ok(Duration::from_hours(1)));
        let fields = json!({
            "balance": { "policy": "hash", "hash": { "clientIp": true } },
            "timeouts": { "connect": "1s", "idle": "2m", "total": "24h" },
            "retry": { "attempts": 3 },
            "health": { "active": { "path": "/healthz" } },
            "limits": { "maxInFlight": 100 },
        });
        let filters = [
            json!({ "access": { "allow": [{ "not": [{ "peerAddress": ["10.0.0.0/8"] }] }] } }),
            json!({ "rateLimit": { "rate": "5/s" }, "when": [{ "hostRegex": "db.*" }] }),
            json!({ "targetTls": { "insecureSkipVerify": true } }),
        ];
        assert_eq!(read(&fields, &filters), Ok(Duration::from_mins(2)));
    }

    #[test]
    fn tcp_rule_validates_ports_hosts_and_targets() {
        let (port, host) = (json!({ "ports": ["ssh"] }), json!({ "hosts": ["a.example"] }));
        let (plain, secured) = (json!({ "tcp": {} }), json!({ "tcp": { "terminateTls": true } }));
        let ca = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----";

        for (matching, filters, scheme, expected) in [
            (&port, json!([plain]), "tcp", "valid"),
            (&port, json!([secured]), "tcp", "valid"),
            (&host, json!([secured, { "clientCertificate": { "ca": ca } }]), "tcp", "valid"),
            (&port, json!([secured, { "clientCertificate": { "ca": ca } }]), "tcp", "valid"),
            (
                &json!({ "ports": ["ssh", "default"] }),
                json!([{ "clientCertificate": { "ca": ca } }]),
                "http",
                "requires match.hosts",
            ),
            (&host, json!([plain]), "tcp", "no host name"),
            (&json!({}), json!([secured]), "tcp", "takes over a whole port"),
            (
                &json!({ "ports": ["ssh", "default"] }),
                json!([plain]),
                "tcp",
                "takes over a whole port",
            ),
            (&json!({ "ports": [22] }), json!([plain]), "tcp", "--port NAME=ADDRESS"),
            (&json!({ "ports": [] }), json!([]), "http", "would apply to the default ports"),
            (&port, json!([plain]), "https", "use tcp://"),
            (&port, json!([]), "tcp", "add the tcp filter"),
            (&port, json!([{ "tcp": { "alpn": ["mqtt"] } }]), "tcp", "add terminateTls"),
            (&port, json!([plain, { "compression": {} }]), "tcp", "requires an HTTP request"),
            (&host, json!([secured, { "passthrough": {} }]), "tcp", "cannot be combined"),
        ] {
            let targets = json!([{ "url": format!("{scheme}://10.0.0.1:22") }]);
            let data = json!({ "match": matching, "filters": filters, "targets": targets });

            match rule_data_from_json("a", &data) {
                Ok(_) => assert_eq!(expected, "valid", "{data}"),
                Err(problems) => assert!(
                    expected != "valid" && problems.to_string().contains(expected),
                    "{data}: {problems}"
                ),
            }
        }
    }

    #[test]
    fn passthrough_rejects_http_only_settings() {
        let any = json!({ "hosts": ["db.example"], "any": [{ "path": { "prefix": "/a" } }] });

        for (fields, pointer) in [
            (json!({ "match": {} }), "match"),
            (json!({ "match": any }), "any"),
            (json!({ "balance": { "sticky": { "cookie": "a" } } }), "sticky"),
            (json!({ "balance": { "policy": "hash", "hash": { "header": "a" } } }), "header"),
            (json!({ "retry": { "on": ["503"] } }), "on"),
            (json!({ "buffering": { "request": "1KiB" } }), "buffering"),
            (json!({ "targets": [{ "url": "http://10.0.0.1" }] }), "targets"),
            (
                json!({ "filters": [{ "passthrough": {}, "when": [{ "scheme": "https" }] }] }),
                "filters",
            ),
        ] {
            let problems = read(&fields, &[]).unwrap_err();
            assert!(problems.contains(pointer) && problems.contains("passthrough"), "{problems}");
        }

        let site = json!({ "site": {}, "filters": [{ "passthrough": {} }] });
        assert!(rule_data_from_json("site", &site).is_err());
    }

    #[test]
    fn http_only_filter_fails_closed_for_passthrough() {
        let by_path = json!([{ "not": [{ "path": { "prefix": "/open" } }] }]);

        for (filter, closing) in [
            (json!({ "access": { "deny": by_path } }), Some("access")),
            (json!({ "rateLimit": { "rate": "5/s" }, "when": by_path }), Some("rateLimit")),
            (
                json!({ "rateLimit": { "rate": "5/s", "key": { "cookie": "a" } } }),
                Some("rateLimit"),
            ),
            (json!({ "basicAuth": { "usersFile": "staff" } }), Some("basicAuth")),
            (json!({ "compression": {} }), None),
        ] {
            let problems = read(&json!({}), std::slice::from_ref(&filter)).unwrap_err();
            assert!(problems.contains("requires an HTTP request"), "{problems}");

            let site = rule_data_from_json("site", &json!({ "site": {}, "filters": [filter] }));
            let check = ConnectionCheck::of(&site.unwrap().rule.filters[0]);
            let closes =
                |check: &ConnectionCheck| check.closes(&Default::default(), super::Carried::Tls);
            assert_eq!(check.filter(closes).map(|it| it.name), closing);
        }
    }
}
