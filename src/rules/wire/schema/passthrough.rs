//! What a rule with the filter `passthrough` may have: nothing that needs the content of a request.

use tradewind_model::rule::{Filter, Rule, Scheme};

use crate::filters::connections::decides_on_connections;
use crate::filters::{WithPassthrough, describe, kind_of};
use crate::schema::problems::{Findings, Flaw, ProblemCode};
use crate::schema::section::Section;
use crate::wire::fields::rule_fields;

/// Reports what cannot apply to connections. The rule has had no other problem.
pub(super) fn check(data: &Section<'_>, rule: &Rule, findings: &mut Findings) {
    let mut refuse = |at: &str, detail: &str, hint: &str| {
        let flaw = Flaw::new(detail).code(ProblemCode::Conflict).hint(hint);
        findings.add(&format!("{}/{at}", data.at), flaw);
    };
    if rule.hosts.is_empty() {
        let detail = "passthrough needs match.hosts, which the server name (SNI) is compared with";
        refuse("match", detail, "name the hosts that keep their own keys");
    }
    for field in rule_fields().filter(|it| it.with_passthrough == WithPassthrough::Refused) {
        let at = &field.path.replace('.', "/");
        let (key, rest) = at.split_at(at.find('/').unwrap_or(at.len()));
        if data.tree(key).is_some_and(|tree| rest.is_empty() || tree.at(rest).is_some()) {
            refuse(at, "has no effect with passthrough, because nodes see no request", "remove it");
        }
    }
    for (index, filter) in rule.listed_filters().enumerate() {
        if let Some((detail, hint)) = unfit(filter, rule) {
            refuse(&format!("filters/{index}/{}", describe(filter).0), detail, hint);
        }
    }
    if let Some(plain) =
        rule.targets().iter().find(|it| it.address.scheme != Scheme::Https && it.weight > 0)
    {
        let detail = format!("{} does not speak TLS, which passthrough sends it", plain.address);
        refuse("targets", &detail, "write https://, whatever protocol is inside TLS");
    }
}

/// Why a filter cannot stand beside `passthrough`, and what to do.
fn unfit(filter: &Filter, rule: &Rule) -> Option<(&'static str, &'static str)> {
    match kind_of(filter)?.with_passthrough {
        WithPassthrough::Applies => None,
        WithPassthrough::ByAddress if decides_on_connections(filter) => None,
        WithPassthrough::HealthChecks => {
            let detail = "has no effect with passthrough, where clients verify the target";
            rule.health.active.is_none().then_some((detail, "keep it only for health.active"))
        }
        WithPassthrough::ByAddress | WithPassthrough::Refused => Some((
            "needs a request, and with passthrough nodes see only the address and the server name",
            "only access and rateLimit by address apply; leave the rest to the target",
        )),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::{Value, json};

    use crate::filters::connections::ConnectionCheck;
    use crate::wire::document::rule_data_from_json;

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
    fn what_applies_to_connections_is_accepted() {
        assert_eq!(read(&json!({}), &[]), Ok(Duration::from_secs(3_600)));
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
        assert_eq!(read(&fields, &filters), Ok(Duration::from_secs(120)));
    }

    #[test]
    fn what_needs_a_request_is_refused_at_its_place() {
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
    fn a_filter_that_needs_a_request_is_refused_in_the_rule_and_closes_in_a_site_if_it_protects() {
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
            assert!(problems.contains("needs a request"), "{problems}");
            let site = rule_data_from_json("site", &json!({ "site": {}, "filters": [filter] }));
            let check = ConnectionCheck::of(&site.unwrap().rule.filters[0]);
            let closes = |check: &ConnectionCheck| check.closes(&Default::default());
            assert_eq!(check.filter(closes).map(|it| it.name), closing);
        }
    }
}
