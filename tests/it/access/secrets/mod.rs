//! Plants secrets in a fleet, and searches every command, endpoint and log for them with each role.
//!
//! Password hashes and header values are only shown to callers that may write their rule. Secrets
//! that clients send are never shown. A new endpoint or command fails this test until `endpoints` or
//! `commands` says how to call it.

mod commands;
mod endpoints;
mod planted;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;

use crate::harness::eventually;
use planted::{CLIENT_SECRETS, HASHES, INVALID_KEY, MISPLACED_HASH, Planted, header_values};

const TIMEOUT: Duration = Duration::from_mins(1);

/// The name of each role, the arguments of its token, and whether it may write the planted rules.
const ROLES: [(&str, &str, bool); 5] = [
    ("reader", "--role reader", false),
    ("other-prefix", "--role writer --prefix shop-", false),
    ("other-hosts", "--role operator --host *.shop.example", false),
    ("owner", "--role writer --host *.wiki.example", true),
    ("operator", "--role operator", true),
];

/// A caller that searches for secrets, and all the output that it received.
struct Searcher {
    name: &'static str,
    /// None for the node, which has a certificate, and for a caller without credentials.
    token: Option<String>,
    sees_rule_secrets: bool,
    outputs: Mutex<Vec<Arc<Output>>>,
}

/// What one request or command has shown so far.
struct Output {
    source: String,
    /// For a stream: a text that shows that it has carried what it might give away.
    awaited: &'static str,
    bytes: Mutex<Vec<u8>>,
}

impl Searcher {
    fn new(name: &'static str, token: Option<String>, sees_rule_secrets: bool) -> Searcher {
        Searcher { name, token, sees_rule_secrets, outputs: Mutex::default() }
    }

    fn output(&self, source: String, awaited: &'static str) -> Arc<Output> {
        let output = Arc::new(Output { source, awaited, bytes: Mutex::default() });
        self.outputs.lock().unwrap().push(output.clone());
        output
    }

    /// The requests and commands that have shown this text.
    fn sources_of(&self, text: &str) -> Vec<String> {
        let outputs = self.outputs.lock().unwrap();
        let showing = outputs.iter().filter(|output| output.has(text));
        showing.map(|output| output.source.clone()).collect()
    }

    fn has_all_streams(&self) -> bool {
        self.outputs.lock().unwrap().iter().all(|output| output.has(output.awaited))
    }
}

impl Output {
    fn add(&self, bytes: &[u8]) {
        self.bytes.lock().unwrap().extend_from_slice(bytes);
    }

    fn has(&self, text: &str) -> bool {
        contains(&String::from_utf8_lossy(&self.bytes.lock().unwrap()), text)
    }
}

/// Whether a text has another one, as it is or anywhere within Base64.
fn contains(text: &str, wanted: &str) -> bool {
    let in_base64 = |skipped: usize| {
        let rest = &wanted.as_bytes()[skipped..];
        text.contains(&BASE64.encode(&rest[..rest.len() / 3 * 3]))
    };
    text.contains(wanted) || wanted.len() > 10 && (0..3).any(in_base64)
}

#[test]
#[ignore = "slow"]
fn secrets_never_leak_to_unauthorised_roles() {
    let fleet = Planted::start();
    let token = |name, arguments: &str| {
        let arguments: Vec<&str> =
            ["token", name].into_iter().chain(arguments.split(' ')).collect();
        Some(fleet.cluster.ok(&arguments))
    };
    let people = ROLES.map(|(name, limits, sees)| Searcher::new(name, token(name, limits), sees));
    let others = [Searcher::new("node", None, true), Searcher::new("nobody", None, false)];
    let all: Vec<&Searcher> = people.iter().chain(&others).collect();

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _clients = fleet.send_requests_of_clients();
    commands::assert_all_are_listed();
    let mut streams = Vec::new();
    for searcher in &people {
        streams.extend(commands::run_all(&fleet, searcher));
    }
    for searcher in &all {
        runtime.block_on(endpoints::ask_all(&fleet, searcher));
    }
    // A stream may begin later than its command, so the rule changes until all have shown it.
    eventually(TIMEOUT, "each stream shows a change and a request", || {
        fleet.change_watched_rule();
        all.iter().all(|searcher| searcher.has_all_streams()).then_some(())
    });

    let tokens = people.iter().filter_map(|searcher| searcher.token.as_deref());
    let for_nobody: Vec<&str> =
        tokens.chain(CLIENT_SECRETS).chain([MISPLACED_HASH, INVALID_KEY]).collect();
    let rule_secrets = rule_secrets();
    let for_writers: Vec<&str> = rule_secrets.iter().map(String::as_str).collect();
    let mut leaks = Vec::new();
    for searcher in &all {
        let of_rules = if searcher.sees_rule_secrets { &[][..] } else { &for_writers };
        for secret in for_nobody.iter().chain(of_rules) {
            let sources = searcher.sources_of(secret).into_iter();
            leaks.extend(sources.map(|source| format!("{}: {source}: {secret}", searcher.name)));
        }
    }
    for (name, log) in fleet.logs() {
        assert!(!log.is_empty(), "{name}");
        let shown = for_nobody.iter().chain(&for_writers).filter(|secret| contains(&log, secret));
        leaks.extend(shown.map(|secret| format!("the log of {name}: {secret}")));
    }
    assert!(leaks.is_empty(), "{}", leaks.join("\n"));
    people.iter().for_each(assert_is_shown_the_rest);
}

/// The password hashes and the header values of the planted rules.
fn rule_secrets() -> Vec<String> {
    let values = HASHES.into_iter().flat_map(header_values);
    values.chain(HASHES.map(str::to_owned)).collect()
}

/// The search has reached the places of the secrets, and a role still gets what it needs there.
fn assert_is_shown_the_rest(searcher: &Searcher) {
    let is_shown = |text: &str, source: &str| {
        let sources = searcher.sources_of(text);
        let is_found = sources.iter().any(|found| found.contains(source));
        assert!(is_found, "{} gets no {text} from {source}: {sources:#?}", searcher.name);
    };
    let user = if searcher.sees_rule_secrets { "anna:$apr1$" } else { "anna:…" };
    for source in ["rule get wiki", "rule archived", "rule watch", "diff", "/v1/rules"] {
        is_shown(user, source);
        is_shown("x-provider", source);
    }
    if searcher.sees_rule_secrets {
        for secret in rule_secrets() {
            is_shown(&secret, "");
        }
    }
    for source in ["check", "top", "/v1/traffic", "/v1/fleet"] {
        is_shown(planted::API_KEY_DIGEST, source);
    }
    is_shown("127.0.0.1", "/v1/traffic");
}
