//! The rule format that a node needs in order to know all fields of a rule.
//!
//! Nodes report the format of their release (`RULE_FORMAT`). A new field of `rule.proto` gets a line
//! in `FIELDS` with a format that no release has yet; a test fails without it. A new kind of value
//! in a known field gets a line in `of_value`: earlier releases reject a rule with it, too.

use tradewind_model::limits::DOCUMENT_DEPTH;
use tradewind_model::rule::extensions::VIA_FALLBACK;
use tradewind_model::rule::{NAME_OF_HOST, RULE_FORMAT};

use super::document::decode_rule_data;
use crate::filters;
use crate::schema::descriptor::{Content, MessageType, rule_data};

/// The format that introduced them, a message, and the names of fields as documents have them.
/// Nodes that report no format have 0.
const FIELDS: &[(u32, &str, &str)] = &[
    (0, "RuleData", "match filters targets redirect respond maintenance balance timeouts"),
    (0, "RuleData", "retry health limits nodes"),
    (0, "Match", "hosts any"),
    (0, "Alternative", "path methods headers query scheme"),
    (0, "PathMatch", "prefix exact regex"),
    (0, "Filter", "requestHeaders responseHeaders rewrite"),
    (0, "HeaderEdits", "set add remove"),
    (0, "Header", "name value template"),
    (0, "Rewrite", "host path prefix"),
    (0, "Target", "url serverName weight region latencyHint group protocol"),
    (0, "Redirect", "scheme host port path prefix status"),
    (0, "Respond", "status headers body"),
    (0, "Balance", "policy hash"),
    (0, "HashKey", "header cookie clientIp"),
    (0, "Timeouts", "connect perTry request idle total"),
    (0, "Retry", "attempts on budget"),
    (0, "RetryBudget", "percent minPerSecond window"),
    (0, "Health", "active outlier"),
    (0, "ActiveHealth", "path grpc tcp host interval timeout"),
    (0, "GrpcHealth", "service"),
    (0, "Outlier", "consecutive ejectFor maxEjected"),
    (0, "Limits", "maxInFlight maxRequestBody"),
    (0, "NodeSelector", "regions labels"),
    (1, "RuleData", "site buffering"),
    (1, "Alternative", "clientAddress hostRegex headerText queryText not"),
    (1, "Condition", "path methods headers query scheme clientAddress hostRegex"),
    (1, "Condition", "headerText queryText"),
    (1, "TextMatch", "name exact contains regex present ignoreCase"),
    (1, "Filter", "access redirect cors errors rateLimit compression basicAuth forwardAuth"),
    (1, "Filter", "jwt when"),
    (1, "BasicAuth", "realm users usersFile forward userHeader"),
    (1, "ForwardAuth", "rule path copyHeaders remember"),
    (1, "Jwt", "keysUrl keysFile issuer audience claims copyClaims"),
    (1, "Compression", "types minSize codings"),
    (1, "RateLimit", "rate burst key scope dryRun"),
    (1, "RateLimitKey", "header cookie template"),
    (1, "Access", "allow deny status close"),
    (1, "Cors", "origins methods headers exposedHeaders credentials maxAge"),
    (1, "Errors", "pages"),
    (1, "ErrorPage", "statuses html replaceTargets"),
    (1, "HeaderEdits", "security"),
    (1, "Rewrite", "mapPaths hostTemplate pathTemplate"),
    (1, "Target", "idleTimeout via"),
    (1, "Redirect", "hostTemplate pathTemplate"),
    (1, "Buffering", "request response"),
    (2, "ForwardAuth", "rememberBy"),
    (2, "RememberBy", "cookies headers identityHeader"),
    (3, "ForwardAuth", "copyCookies"),
    (3, "Jwt", "tokenHeader tokenCookie"),
    (5, "RuleData", "ready drain"),
    (5, "Ready", "rules"),
    (5, "Drain", "region message"),
    (6, "RuleData", "pool home"),
    (6, "Pool", "name"),
    (6, "Target", "pool priority leaving"),
    (6, "Balance", "regions spillBelow sticky"),
    (6, "RegionPreference", "from use"),
    (6, "RegionStep", "regions"),
    (6, "Sticky", "cookie maxAge path sameSite"),
    (6, "Filter", "cache"),
    (6, "Cache", "ttl staleIfError ignoreQuery parent off"),
    (7, "Cache", "sessionCookies purgeFrom staleWhileRevalidate errorTtl"),
    (8, "Filter", "targetTls"),
    (8, "TargetTls", "ca insecureSkipVerify"),
    (9, "Retry", "hedge"),
    (10, "Retry", "methods grpcStatuses"),
    (10, "ActiveHealth", "port scheme statuses"),
    (11, "Filter", "clientHeaders"),
    (12, "Alternative", "peerAddress"),
    (12, "Condition", "peerAddress"),
    (12, "Filter", "clientCertificate"),
    (12, "ClientCertificate", "ca names optional copyFields"),
    (13, "Filter", "passthrough"),
    (13, "Passthrough", "proxyProtocol"),
    (14, "Jwt", "issuers"),
    (14, "Filter", "accessLog"),
    (14, "AccessLog", "off"),
];

/// The format in which templates see the groups of their filter's `when`.
pub(super) const GROUPS_OF_WHEN: u32 = 11;

/// The lowest format that has all fields of one version of a rule.
pub(super) fn needed_format(data: &[u8]) -> u32 {
    let of_groups = if uses_groups_of_when(data) { GROUPS_OF_WHEN } else { 0 };
    of_message(rule_data(), data, DOCUMENT_DEPTH).max(of_groups)
}

/// Only a rule with a named group is read for this.
pub(super) fn uses_groups_of_when(data: &[u8]) -> bool {
    data.windows(3).any(|it| it == b"(?<" || it == b"(?P")
        && decode_rule_data(data).is_ok_and(|rule| rule.uses_groups_of_when())
}

fn of_message(message: &MessageType, bytes: &[u8], levels: usize) -> u32 {
    let formats = message.fields(bytes).map(|(field, content)| {
        // A field of a later release.
        let Ok(field) = field else { return RULE_FORMAT + 1 };
        let own = of_field(&message.name, &field.name).unwrap_or(RULE_FORMAT);
        match (field.message(), content) {
            (Some(inner), Content::Bytes(bytes)) if levels > 0 => {
                own.max(of_message(inner, bytes, levels - 1))
            }
            (None, Content::Bytes(bytes)) => {
                let text = str::from_utf8(bytes).unwrap_or_default();
                own.max(of_value(&message.name, &field.name, text))
            }
            _ => own,
        }
    });
    formats.max().unwrap_or(0)
}

/// The format that introduced this kind of value of a field.
fn of_value(message: &str, field: &str, text: &str) -> u32 {
    match (message, field) {
        ("Cors", "origins") if filters::is_app_origin(text) => 3,
        (_, "template" | "pathTemplate") if filters::has_named_value(text) => 3,
        ("RateLimit", "rate") if text.trim_end().ends_with("day") => 4,
        ("Target", "serverName") if text == NAME_OF_HOST => 10,
        ("Target", "via") if text == VIA_FALLBACK => 15,
        _ => 0,
    }
}

fn of_field(message: &str, field: &str) -> Option<u32> {
    let mut lines = FIELDS.iter().filter(|(_, name, _)| *name == message);
    lines.find(|(_, _, fields)| fields.split(' ').any(|name| name == field)).map(|line| line.0)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::wire::document::rules_from_yaml_or_json;

    /// How many fields each released format introduced. These numbers never change.
    const RELEASED: [usize; 2] = [82, 82];

    fn declared(message: &MessageType, found: &mut BTreeSet<(String, String)>) {
        for field in message.declared() {
            let is_new = found.insert((message.name.clone(), field.name.clone()));
            if let Some(inner) = field.message().filter(|_| is_new) {
                declared(inner, found);
            }
        }
    }

    #[test]
    fn every_field_of_a_rule_has_one_format() {
        let mut unlisted = BTreeSet::new();
        declared(rule_data(), &mut unlisted);
        let mut counts = [0; RULE_FORMAT as usize + 1];
        for (format, message, fields) in FIELDS {
            assert!(*format <= RULE_FORMAT, "raise RULE_FORMAT to {format}");
            for field in fields.split(' ') {
                let is_declared = unlisted.remove(&((*message).to_owned(), field.to_owned()));
                assert!(is_declared, "{message}.{field} does not exist, or is listed twice");
                counts[*format as usize] += 1;
            }
        }
        assert!(unlisted.is_empty(), "give these fields a format in FIELDS: {unlisted:?}");
        assert_eq!(counts[..RELEASED.len()], RELEASED, "a released format gets no new fields");
    }

    #[test]
    fn a_rule_needs_the_newest_format_among_its_fields() {
        let data = |text: &str| {
            rules_from_yaml_or_json(&format!("{{ id: a, data: {text} }}")).unwrap().remove(0).data
        };
        let grouped = |path: &str| {
            let filter = "redirect: { pathTemplate: '/b/{name}' }, when: [{ path: { regex: '/a/(?<name>.*)' } }]";
            format!(
                "{{ respond: {{}}, match: {{ any: [{{ path: {{ regex: '{path}' }} }}] }}, filters: [{{ {filter} }}] }}"
            )
        };
        let cases = [
            ("{ respond: {}, match: { any: [{ scheme: https, headers: { a: b } }] } }", 0),
            ("{ site: {} }", 1),
            ("{ respond: {}, match: { any: [{ clientAddress: [10.0.0.0/8] }] } }", 1),
            ("{ respond: {}, filters: [{ basicAuth: { usersFile: staff } }] }", 1),
            ("{ site: {}, filters: [{ cors: { origins: ['*', 'https://a'] } }] }", 1),
            ("{ site: {}, filters: [{ cors: { origins: ['https://a', 'tauri://a'] } }] }", 3),
            ("{ redirect: { pathTemplate: '/{{query.a}}?{query}' } }", 1),
            ("{ redirect: { pathTemplate: '/{query.a}' } }", 3),
            ("{ site: {}, filters: [{ rateLimit: { rate: 9/h } }] }", 1),
            ("{ site: {}, filters: [{ rateLimit: { rate: 9/day } }] }", 4),
            ("{ site: {}, filters: [{ cache: { sessionCookies: [none] } }] }", 7),
            ("{ site: {}, retry: { hedge: false } }", 9),
            ("{ site: {}, retry: { methods: [POST] } }", 10),
            ("{ targets: [{ url: 'https://a', serverName: b }] }", 0),
            ("{ targets: [{ url: 'https://a', serverName: '{host}' }] }", 10),
            ("{ site: {}, filters: [{ clientHeaders: {} }] }", 11),
            ("{ targets: [{ url: 'http://a', region: b, via: fallback }] }", 15),
            (&grouped("/(?<other>.*)"), 11),
            (&grouped("/(?<name>.*)"), 1),
            ("{ ready: {}, match: { any: [{ path: { exact: /ready } }] } }", 5),
            (
                "{ site: {}, filters: [{ rateLimit: { rate: 1/s, key: { template: '{header.a}' } } }] }",
                3,
            ),
        ];
        for (text, format) in cases {
            assert_eq!(needed_format(&data(text)), format, "{text}");
        }
        let later = [&data("{ respond: {} }")[..], &[0xa0, 0x38, 0x01]].concat();
        assert_eq!(needed_format(&later), RULE_FORMAT + 1);
    }
}
