//! The limits on the fields of one rule.
//!
//! Each case has the rule's `data` in YAML, in which `@` stands for the part that grows.

use tradewind_model::limits::{
    ALTERNATIVES_PER_RULE, BUFFER_BYTES, CLIENT_ADDRESSES, CLIENT_NAMES, CONDITIONS, ERROR_PAGES,
    FIELD_VALUE_BYTES, HEADER_EDITS, HEADER_NAME_BYTES, HOST_BYTES, HOSTS_PER_RULE, LABEL_BYTES,
    NAMED_RULES, PATH_BYTES, REGEX_BYTES, RESPOND_BODY_BYTES, RULE_BYTES, SELECTORS,
    TARGETS_PER_RULE, TIMEOUT_SECONDS,
};
use tradewind_model::readiness::MAX_REQUIRED_RULES;
use tradewind_model::rule::pool::{POOL_NAME_BYTES, POOLS_PER_RULE};
use tradewind_model::rule::ports::PORTS_PER_RULE;

use super::case::{Case, list};

const TOO_MANY: &str = "at most {} are allowed";
const TOO_LONG: &str = "must not exceed {} bytes";
const BAD_LENGTH: &str = "1 to {} ";

pub(super) fn cases() -> Vec<Case> {
    [long_lists(), short_lists(), strings(), quantities()].into_iter().flatten().collect()
}

fn long_lists() -> Vec<Case> {
    let user = "'u#:$apr1$salt$aaaaaaaaaaaaaaaaaaaaa.'";
    let ca = rcgen::generate_simple_self_signed(["ca.test".to_owned()]).unwrap().cert.pem();
    let clients = format!("filters: [clientCertificate: {{ ca: {ca:?}, names: [@] }}]");
    let dispatch = "filters: [dispatch: { by: { header: a }, rules: { @ } }]";
    let ready = "match: { any: [path: { exact: /a }] }, ready: { rules: [@] }";

    vec![
        entries("Targets", TARGETS_PER_RULE, "targets: [@]", "'http://t#.test'"),
        entries("Hosts, alt", HOSTS_PER_RULE, &with_target("match: { hosts: [@] }"), "h#.test"),
        entries(
            "Hosts, alt",
            ALTERNATIVES_PER_RULE,
            &with_target("match: { any: [@] }"),
            "path: { exact: /# }",
        ),
        entries("Hosts, alt", CLIENT_ADDRESSES, &matching("clientAddress: [@]"), "'fd00::#'"),
        entries("Hosts, alt", CLIENT_NAMES, &with_target(&clients), "c#.test").only_beyond(),
        entries("Hosts, alt", NAMED_RULES, &with_target("internal: { from: [@] }"), "r#"),
        entries("Hosts, alt", NAMED_RULES, dispatch, "k#: r#"),
        entries("Users", 1_000, &with_target("filters: [basicAuth: { users: [@] }]"), user),
        entries("Regions", SELECTORS, &with_target("nodes: { regions: [@] }"), "r#"),
        entries("Regions", SELECTORS, &with_target("nodes: { labels: { @ } }"), "l#: a"),
        entries("Rules in `ready", MAX_REQUIRED_RULES, ready, "r#"),
    ]
}

fn short_lists() -> Vec<Case> {
    let filter = "{ responseHeaders: { remove: [a] }, when: [path: { exact: /# }] }";
    let errors = with_target("filters: [errors: { pages: [@] }]");
    let edits = with_target("filters: [responseHeaders: { remove: [@] }]");
    let pools = |count| list(count, "pool: p#");

    vec![
        entries("Filters", 64, &with_target("filters: [@]"), filter),
        entries("Filters", PORTS_PER_RULE, &with_target("match: { ports: [@] }"), "p#"),
        field("Filters", POOLS_PER_RULE, "at most {} pools", "targets: [@]", pools),
        field("Filters", ERROR_PAGES, TOO_MANY, &errors, |count| {
            let page = |index| format!("{{ statuses: [{}], html: a }},", 500 + index);
            (0..count).map(page).collect()
        }),
        entries("Filters", CONDITIONS, &matching("methods: [@]"), "M#"),
        entries("Filters", CONDITIONS, &matching("headers: { @ }"), "h#: a"),
        entries("Filters", CONDITIONS, &matching("query: { @ }"), "q#: a"),
        entries("Filters", HEADER_EDITS, &edits, "h#"),
    ]
}

fn strings() -> Vec<Case> {
    let word = |bytes| "a".repeat(bytes);
    let path = |bytes| format!("/{}", "a".repeat(bytes - 1));
    let host = |bytes: usize| "a.".repeat(bytes / 2 - 1) + &"a".repeat(2 + bytes % 2);
    let sticky = with_target("balance: { sticky: { cookie: @ } }");

    vec![
        field("A fixed response", RESPOND_BODY_BYTES, TOO_LONG, "respond: { body: @ }", word),
        field("A path", PATH_BYTES, TOO_LONG, &matching("path: { exact: @ }"), path),
        field("A path", REGEX_BYTES, TOO_LONG, &matching("path: { regex: @ }"), path),
        field("A path", FIELD_VALUE_BYTES, TOO_LONG, &matching("headers: { a: @ }"), word),
        field("A header name", HEADER_NAME_BYTES, TOO_LONG, &matching("headers: { @: a }"), word),
        field("A host name", HOST_BYTES, TOO_LONG, &with_target("match: { hosts: [@] }"), host),
        field("A host name", POOL_NAME_BYTES, BAD_LENGTH, "targets: [pool: @]", word),
        field("A region", LABEL_BYTES, BAD_LENGTH, &with_target("home: @"), word),
        field("A region", LABEL_BYTES, TOO_LONG, &sticky, word),
        Case::new("The rule's id", 128, BAD_LENGTH, move |sandbox, bytes| {
            sandbox.validate(&format!("id: {}\ndata: {{ respond: {{}} }}", word(bytes)))
        }),
    ]
}

fn quantities() -> Vec<Case> {
    let days = |days| format!("{days}d");
    let bytes = |bytes| format!("{bytes}B");
    let timeout_days = TIMEOUT_SECONDS as usize / 86_400;
    let timeout = with_target("timeouts: { idle: @ }");
    let cache = with_target("filters: [cache: { ttl: @ }]");
    let buffering = with_target("buffering: { request: @ }");
    let paths = with_target("match: { any: [@] }");

    vec![
        field("A size", BUFFER_BYTES as usize, "maximum of 1GiB", &buffering, bytes),
        field("A timeout", timeout_days, "maximum of one day", &timeout, days),
        field("A duration in", 30, "of {} days", &cache, days),
        field("The whole rule", RULE_BYTES, "limit of {} bytes", &paths, |bytes| {
            let path = "a".repeat(4_000);
            list(bytes.div_ceil(path.len()), &format!("path: {{ exact: /#{path} }}"))
        })
        .only_beyond(),
    ]
}

/// A case in which a list or mapping has one `item` too many.
fn entries(row: &'static str, limit: usize, data: &str, item: &'static str) -> Case {
    field(row, limit, TOO_MANY, data, move |count| list(count, item))
}

fn field(
    row: &'static str,
    limit: usize,
    refusal: &'static str,
    data: &str,
    part: impl Fn(usize) -> String + 'static,
) -> Case {
    let rule = format!("id: a\ndata: {{ {data} }}");
    Case::new(row, limit, refusal, move |sandbox, size| {
        sandbox.validate(&rule.replace('@', &part(size)))
    })
}

fn with_target(fields: &str) -> String {
    format!("targets: ['http://a.test'], {fields}")
}

fn matching(condition: &str) -> String {
    with_target(&format!("match: {{ any: [{condition}] }}"))
}
