//! A fleet with a secret at each place where one can be.

use std::net::{SocketAddr, TcpListener};
use std::sync::LazyLock;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use serde_json::{Value, json};

use super::TIMEOUT;
use crate::access::identity::Cluster;
use crate::harness::{Process, eventually, free_ports, http_with};

/// The hashes of rules, named by where they are. Each such rule also has `header_values`.
pub const HASHES: [&str; 11] = [
    "$apr1$salt$InTheRuleInForce000000",
    "$apr1$salt$InAnEarlierVersion0000",
    "$apr1$salt$InTheNextOfARollout000",
    "$apr1$salt$InANewRuleOfARollout00",
    "$apr1$salt$InASite000000000000000",
    "$apr1$salt$InADeletedRule00000000",
    "$apr1$salt$InOneSideOfAMerge00000",
    "$apr1$salt$InTheOtherSideOfIt0000",
    "$apr1$salt$InAnOverlay00000000000",
    "$apr1$salt$InARulesFile0000000000",
    "$apr1$salt$InAWatchedRule00000000",
];
/// In an invalid rules file, whose problems the node reports.
pub const MISPLACED_HASH: &str = "$apr1$salt$InAnInvalidRulesFile00";
/// A header value that is invalid in the same file.
pub const INVALID_KEY: &str = "key-with-a-line-break";

const API_KEY: &str = "api-key-of-a-customer";
/// `printf %s api-key-of-a-customer | sha256sum`
pub const API_KEY_DIGEST: &str = "sha256:ed0c53cd";
const SESSION: &str = "session-of-a-customer";
const QUERY: &str = "signature-in-a-query";
const PASSWORD: &str = "password-of-anna";
/// `anna:password-of-anna`
const BASIC: &str = "Basic YW5uYTpwYXNzd29yZC1vZi1hbm5h";
/// What clients send.
pub const CLIENT_SECRETS: [&str; 4] = [API_KEY, SESSION, QUERY, PASSWORD];

/// The target of the protected rules. No client has their password, so it gets no request.
static TARGET: LazyLock<TcpListener> = LazyLock::new(|| TcpListener::bind("127.0.0.1:0").unwrap());

/// An orchestrator and two nodes; clients use `fra2`, which has a rules file.
pub struct Planted {
    pub cluster: Cluster,
    /// The peer port of `fra2`.
    pub peer: SocketAddr,
    traffic: SocketAddr,
    nodes: [Process; 2],
}

/// The header values in the rule with this hash: one that it sends, one for a group of targets, one
/// that `access` compares, and one that `when` compares.
pub fn header_values(hash: &str) -> [String; 4] {
    let location = hash.rsplit('$').next().unwrap().to_ascii_lowercase();
    ["sent", "group", "access", "when"].map(|kind| format!("{kind}-{location}"))
}

/// A rule for `ID.wiki.example` with a password and with keys in headers.
fn protected(id: &str, hash: &str) -> Value {
    let [sent, for_group, denied, exempt] = header_values(hash);
    let filters = json!([
        {
            "basicAuth": { "users": [format!("anna:{hash}")] },
            "when": [{ "not": [{ "headers": { "x-monitor": exempt } }] }],
        },
        { "access": { "deny": [{ "headerText": [{ "name": "x-client", "exact": denied }] }] } },
        { "requestHeaders": { "set": [{ "name": "x-provider", "value": sent }] } },
        { "groupHeaders": { "group": "a", "add": [{ "name": "x-plan", "value": for_group }] } },
    ]);
    let matching = json!({ "hosts": [format!("{id}.wiki.example")] });
    let targets =
        json!([{ "url": format!("http://{}", TARGET.local_addr().unwrap()), "group": "a" }]);
    json!({ "id": id, "data": { "match": matching, "filters": filters, "targets": targets } })
}

/// A rule for `ID.example` with a rate limit.
fn limited(id: &str, key: &Value) -> Value {
    let filters = json!([{ "rateLimit": { "rate": "1/h", "key": key, "scope": "fleet" } }]);
    let matching = json!({ "hosts": [format!("{id}.example")] });
    json!({ "id": id, "data": { "match": matching, "filters": filters, "respond": {} } })
}

impl Planted {
    pub fn start() -> Planted {
        let mut cluster = Cluster::start();
        let [.., one_side, other_side, _, in_file, _] = HASHES;
        let sides = [("a.json", one_side), ("b.json", other_side)]
            .map(|(name, hash)| cluster.file(name, &protected("merged", hash).to_string()));
        let (fra1, _) = cluster.archive_one_of([&sides[0], &sides[1]]);

        let rules = cluster.file("rules.json", &protected("file", in_file).to_string());
        let token = cluster.ok(&["join-token", "--id", "fra2"]);
        let ports = free_ports(2);
        let (traffic, peer) = (ports[0], ports[1]);
        let home = cluster.home.path().display();
        let arguments = format!(
            "node --data {home}/fra2 --join {token} --listen {traffic} --peer-listen {peer} \
             --rules {rules} --access-log {home}/access.log --traffic-threads 1"
        );
        let fra2 = Process::start(&arguments.split(' ').map(str::to_owned).collect::<Vec<_>>());
        eventually(TIMEOUT, "fra2 follows", || cluster.live("fra2").then_some(()));
        let planted = Planted { cluster, peer, traffic, nodes: [fra1, fra2] };
        planted.write_rules();
        planted.write_at_node();
        planted
    }

    fn apply(&self, rules: &Value, option: &str) {
        self.cluster.ok(&[
            "apply",
            "-f",
            &self.cluster.file("next.json", &rules.to_string()),
            option,
        ]);
    }

    fn write_rules(&self) {
        let [in_force, earlier, next, new, in_site, deleted, ..] = HASHES;
        let mut site = protected("site", in_site);
        site["data"].as_object_mut().unwrap().remove("targets");
        site["data"]["site"] = json!({});
        site["data"]["match"]["hosts"] = json!(["wiki.wiki.example"]);
        let rules = json!([
            protected("wiki", earlier),
            protected("deleted", deleted),
            site,
            limited("header", &json!({ "header": "x-api-key" })),
            limited("cookie", &json!({ "cookie": "session" })),
            limited("query", &json!({ "template": "{host} {query}" })),
            limited("address", &json!({ "header": "x-absent" })),
        ]);
        self.apply(&rules, "--now");
        self.cluster.ok(&["rule", "delete", "deleted"]);
        self.apply(&protected("wiki", in_force), "--wait");
        self.apply(&json!([protected("wiki", next), protected("new", new)]), "--rollout");
        self.cluster.ok(&["rollout", "pause", "wiki"]);
    }

    /// An overlay, and a rules file that has become invalid.
    fn write_at_node(&self) {
        let [.., in_overlay, _, _] = HASHES;
        let token = self.cluster.home.path().join("orchestrator/operator.token");
        let bearer = format!("Bearer {}", std::fs::read_to_string(token).unwrap());
        let headers = [("authorization", bearer.as_str())];
        let overlay = json!({ "data": protected("overlay", in_overlay)["data"] }).to_string();
        let path = "/v1/configuration/overlay?scope=node&ttl=1h";
        let written = http_with(self.peer, "POST", path, &headers, Some(&overlay)).unwrap();
        assert!(written.status < 300, "{written:?}");

        let mut invalid = protected("file", MISPLACED_HASH);
        let users = &mut invalid["data"]["filters"][0]["basicAuth"]["users"];
        *users = users[0].clone();
        let sent = &mut invalid["data"]["filters"][2]["requestHeaders"]["set"][0]["value"];
        *sent = json!(format!("{INVALID_KEY}\n"));
        self.cluster.file("rules.json", &invalid.to_string());
        eventually(TIMEOUT, "the node reports its rules file", || {
            self.nodes[1].log().contains("expected a list").then_some(())
        });
    }

    /// Sends requests beyond the limits until the result is dropped; returns once they are reported.
    pub fn send_requests_of_clients(&self) -> mpsc::Sender<()> {
        let (running, stopped) = mpsc::channel();
        let traffic = self.traffic;
        std::thread::spawn(move || {
            let (cookie, path) = (format!("session={SESSION}"), format!("/?signature={QUERY}"));
            while stopped.recv_timeout(REQUEST_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // Only the three clients with the most refusals are named by `check`.
                for name in
                    ["header", "header", "header", "cookie", "query", "address", "wiki.wiki"]
                {
                    let host = format!("{name}.example");
                    let headers = [
                        ("host", host.as_str()),
                        ("x-api-key", API_KEY),
                        ("cookie", &cookie),
                        ("authorization", BASIC),
                    ];
                    http_with(traffic, "GET", &path, &headers, None);
                }
            }
        });
        eventually(TIMEOUT, "the limits are reported", || {
            self.cluster.ok(&["top"]).contains("the limit 1/h of header").then_some(())
        });
        running
    }

    /// Writes a rule with a password, and deletes it again.
    pub fn change_watched_rule(&self) {
        let [.., watched] = HASHES;
        self.apply(&protected("watched", watched), "--wait");
        self.cluster.ok(&["rule", "delete", "watched"]);
    }

    /// All logs, each with its name.
    pub fn logs(&self) -> [(&str, String); 4] {
        let access = std::fs::read_to_string(self.cluster.home.path().join("access.log")).unwrap();
        let [fra1, fra2] = self.nodes.each_ref().map(Process::log);
        [
            ("the orchestrator", self.cluster.log()),
            ("fra1", fra1),
            ("fra2", fra2),
            ("requests", access),
        ]
    }
}

const REQUEST_INTERVAL: Duration = Duration::from_millis(100);
