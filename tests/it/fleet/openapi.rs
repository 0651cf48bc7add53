//! Real responses of every endpoint are what the OpenAPI description says, and have no other field.
//!
//! The fleets have certificates where they can, so this also follows the URLs that they list.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read};
use std::path::PathBuf;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::access::identity::Cluster;
use crate::harness::{DEADLINE, Fleet, Running, eventually, http, isolated};

/// A server, and the operations of its description that have not succeeded yet.
struct Api {
    url: String,
    token: String,
    ca: Option<PathBuf>,
    description: Value,
    untried: BTreeSet<(String, String)>,
}

impl Api {
    fn of(url: &str, token: &str, ca: Option<PathBuf>) -> Api {
        let (url, token) = (url.to_owned(), token.to_owned());
        let mut api = Api { url, token, ca, description: Value::Null, untried: BTreeSet::new() };
        api.description =
            serde_json::from_slice(&api.send("get", "/openapi.json", None).2).unwrap();
        forbid_other_fields(&mut api.description["components"]["schemas"]);
        for (path, item) in api.description["paths"].as_object().unwrap() {
            let methods = item.as_object().unwrap().keys();
            api.untried.extend(methods.map(|method| (method.clone(), path.clone())));
        }
        api
    }

    /// Returns the status, the media type and the body. For a stream, it reads only the head.
    fn send(&self, method: &str, path: &str, body: Option<(&str, &str)>) -> (u16, String, Vec<u8>) {
        let mut curl = isolated("curl");
        curl.args(["-sSN", "-D-", "--noproxy", "*", "-X", &method.to_uppercase()]);
        curl.args(["-H", &format!("authorization: Bearer {}", self.token)]);
        if let Some(ca) = &self.ca {
            curl.arg("--cacert").arg(ca);
        }
        if let Some((kind, body)) = body {
            curl.args(["-H", &format!("content-type: {kind}"), "--data-raw", body]);
        }
        let curl = curl.arg(format!("{}{path}", self.url)).stdout(Stdio::piped());
        let mut curl = Running(curl.spawn().expect("curl is installed"));
        let mut output = BufReader::new(curl.0.stdout.take().unwrap());
        let head: Vec<String> =
            output.by_ref().lines().map(Result::unwrap).take_while(|it| !it.is_empty()).collect();
        let status = head.first().unwrap_or_else(|| panic!("{}{path} has no response", self.url));
        let kind = head.iter().find_map(|line| line.strip_prefix("content-type: "));
        let kind = kind.and_then(|kind| kind.split(';').next()).unwrap_or_default();
        let mut body = Vec::new();
        if kind != "text/event-stream" {
            output.read_to_end(&mut body).unwrap();
        }
        (status.split(' ').nth(1).unwrap().parse().unwrap(), kind.to_owned(), body)
    }

    /// Validates the request's body and the response, which must have this status.
    fn call(&mut self, expected: u16, request: &str, body: Option<&str>) -> Value {
        let (method, target) = request.split_once(' ').unwrap();
        let path = self.template(target.split('?').next().unwrap());
        let operation = &self.description["paths"][&path][method];
        let accepted = operation["requestBody"]["content"].as_object();
        let accepted = accepted.and_then(|content| content.iter().next());
        if let (Some((_, content)), Some(Ok(body)), 200) =
            (accepted, body.map(str::parse), expected)
        {
            self.validate(&content["schema"], &body, request);
        }
        let body = body.map(|body| (accepted.unwrap().0.as_str(), body));
        let (status, kind, bytes) = self.send(method, target, body);
        assert_eq!(status, expected, "{request}: {}", String::from_utf8_lossy(&bytes));
        let described = operation["responses"].get(status.to_string());
        let problem = &self.description["components"]["responses"]["Problem"];
        let content = &described.or((status >= 400).then_some(problem)).expect(request)["content"];
        let content = content.get(&kind).or(content.get("*/*"));
        assert!(content.is_some() || bytes.is_empty(), "{request} has the type {kind}");
        let value = serde_json::from_slice(&bytes).unwrap_or_default();
        if let Some(schema) = content.and_then(|content| content.get("schema")) {
            self.validate(schema, &value, request);
        }
        if status < 400 {
            self.untried.remove(&(method.to_owned(), path));
        }
        value
    }

    fn succeed(&mut self, requests: &[&str]) {
        requests.iter().for_each(|request| drop(self.call(200, request, None)));
    }

    fn template(&self, path: &str) -> String {
        let parts: Vec<&str> = path.split('/').collect();
        let fits = |template: &&String| {
            let own: Vec<&str> = template.split('/').collect();
            own.len() == parts.len()
                && own.iter().zip(&parts).all(|(a, b)| a == b || a.starts_with('{'))
        };
        self.description["paths"].as_object().unwrap().keys().find(fits).expect(path).clone()
    }

    fn validate(&self, schema: &Value, value: &Value, request: &str) {
        let whole = json!({ "allOf": [schema], "components": self.description["components"] });
        let (mut schemas, mut compiler) = (boon::Schemas::new(), boon::Compiler::new());
        compiler.add_resource("urn:schema", whole).unwrap();
        let index = compiler.compile("urn:schema", &mut schemas).unwrap();
        if let Err(error) = schemas.validate(value, index) {
            panic!("{request}: {error:#}\n{value}");
        }
    }

    /// The endpoints that both ports have.
    fn call_common(&mut self) {
        self.succeed(&[
            "get /livez",
            "get /readyz",
            "get /healthz",
            "get /metrics",
            "get /version",
        ]);
        self.succeed(&["get /openapi.json", "get /", "get /page/app.js", "get /page/base/dom.js"]);
        self.call(200, "post /v1/purge", Some(r#"{"urls": ["http://a.example/"], "wait": true}"#));
        self.call(400, "post /v1/purge", Some("{}"));
        self.succeed(&["get /v1/purges", "get /v1/fleet", "get /v1/fleet/events"]);
        self.succeed(&["get /v1/fleet?list=rules", "get /v1/fleet?list=nodes&name=n1"]);
        self.succeed(&["get /v1/explain?url=http://a.example/"]);
        self.call(303, "post /login", Some(&format!("token={}", self.token)));
        self.call(303, "get /login", None);
        self.call(303, "post /logout", None);
    }
}

fn forbid_other_fields(schemas: &mut Value) {
    for schema in schemas.as_object_mut().unwrap().values_mut() {
        if schema.get("properties").is_some() && schema.get("additionalProperties").is_none() {
            schema["additionalProperties"] = false.into();
        }
    }
}

const RULE: &str = r#"{"data": {"match": {"hosts": ["b.example"]}, "respond": {"body": "one"}}}"#;
const DIGEST: &str = r#"{"from": "http://127.0.0.1:1025", "versions": {"b": 1, "unknown": 4}}"#;

#[test]
fn node_responses_match_openapi_spec() {
    let mut fleet = Fleet::start(2);
    let peer = fleet.nodes[0].peer;
    let mut node = Api::of(&format!("http://{peer}"), "none", None);
    eventually(DEADLINE, "it has a neighbour", || {
        node.call(200, "get /v1/neighbours", None)[0].get("rttMs").map(drop)
    });
    node.call(200, "post /v1/configuration/b?dry_run=true", Some(RULE));
    node.call(200, "post /v1/configuration/b", Some(RULE));
    node.call(422, "post /v1/configuration/b", Some(r#"{"data": {"targets": [{"url": "x"}]}}"#));
    node.call(200, "post /v1/configuration/b?scope=node&ttl=10m", Some(RULE));
    node.call(200, "post /v1/configuration/c?scope=node&ttl=10m", Some(RULE));
    node.call(200, "post /v1/configuration", Some(&format!(r#"{{"d": {RULE}}}"#)));
    node.succeed(&[
        "delete /v1/configuration/d",
        "get /v1/configuration/b",
        "get /v1/configuration",
    ]);
    node.call(404, "get /v1/configuration/d", None);
    node.succeed(&["get /v1/configuration?since=0%3A0", "get /v1/configuration?since=1:4"]);
    node.call(200, "post /v1/configuration-update", Some(DIGEST));
    node.call(200, "post /v1/usage", Some(""));
    node.succeed(&["get /v1/latency-info?places=true", "get /v1/neighbours?short=true"]);
    node.succeed(&["get /v1/status", "get /v1/events", "get /v1/requests", "get /v1/traffic"]);
    node.succeed(&["get /v1/relays", "get /v1/parents", "get /v1/usage"]);
    node.call_common();
    node.succeed(&["post /v1/drain?keep=true", "post /v1/undrain"]);

    fleet.orchestrator.take().unwrap().terminate();
    eventually(DEADLINE, "it writes an override", || {
        http(peer, "POST", "/v1/configuration/e", Some(RULE)).filter(|it| it.status == 200)
    });
    assert_eq!(node.call(200, "post /v1/configuration/f", Some(RULE))["through"], "override");
    node.succeed(&["get /v1/status", "get /v1/configuration", "get /v1/fleet"]);
    // The other test has the seed. It sends the same keys that nodes get with their certificate.
    node.call(403, "get /v1/sealing-keys", None);
    node.untried.retain(|(_, path)| !path.starts_with("/v1/seed/") && path != "/v1/sealing-keys");
    assert_eq!(node.untried, BTreeSet::new());
}

#[test]
#[ignore = "slow"]
fn tls_fleet_responses_match_openapi_spec() {
    let cluster = Cluster::start();
    let ca = Some(cluster.home.path().join("orchestrator/ca.pem"));
    let _nodes = [("n1", "fra"), ("n2", "sin")].map(|(name, region)| {
        let node =
            cluster.node(name, &cluster.ok(&["join-token", "--id", name, "--region", region]));
        eventually(DEADLINE, "it follows", || cluster.live(name).then_some(()));
        node
    });
    let token = cluster.ok(&["token", "olga", "--role", "operator"]);
    let mut orchestrator = Api::of(&format!("https://{}", cluster.http), &token, ca.clone());
    let listed = orchestrator.call(200, "get /v1/nodes", None);
    let mut n1 = Api::of(listed["nodes"][0]["url"].as_str().unwrap(), &token, ca.clone());
    let neighbour = eventually(DEADLINE, "n1 has a neighbour", || {
        n1.call(200, "get /v1/neighbours", None)[0]["url"].as_str().map(str::to_owned)
    });
    assert_eq!(
        Api::of(&neighbour, &token, ca.clone()).call(200, "get /v1/status", None)["node"],
        "n2"
    );

    n1.call(200, "post /v1/configuration/b", Some(RULE));
    let written = n1.call(200, "post /v1/configuration/b", Some(&RULE.replace("one", "two")));
    orchestrator.succeed(&[&format!("post /v1/revisions/{}/rollback", written["revision"])]);
    n1.call(200, "post /v1/configuration/b", Some(&RULE.replace("one", "four")));
    let reply = n1.call(200, "post /v1/configuration-update", Some(DIGEST));
    assert_eq!((&reply["want"], &reply["newer"]), (&json!(["unknown"]), &json!({ "b": 4 })));
    let neighbours = n1.call(200, "get /v1/neighbours", None);
    assert!(!neighbours.to_string().contains(":1025\""), "an operator is no peer: {neighbours}");
    n1.token = cluster.ok(&["token", "rita", "--role", "reader"]);
    n1.call(403, "post /v1/configuration-update", Some(DIGEST));

    orchestrator.call_common();
    orchestrator.succeed(&["get /v1/rules", "get /v1/history?rule=b", "get /v1/changes"]);
    orchestrator.succeed(&["get /v1/scrape-targets", "get /v1/ended-problems"]);
    orchestrator.succeed(&["get /v1/nodes/n1/requests"]);
    orchestrator.succeed(&["post /v1/silences?scope=rule&name=b&durationMs=1000&reason=test"]);
    orchestrator.succeed(&["get /v1/propagation", "post /v1/rules/b/rollback?to=1"]);
    orchestrator.succeed(&["post /v1/nodes/n1/drain", "post /v1/nodes/n1/undrain"]);
    orchestrator.succeed(&["post /v1/regions/sin/drain", "post /v1/maintenance/b.example/on"]);
    orchestrator.succeed(&["get /v1/fleet", "get /v1/rules"]);
    orchestrator.succeed(&["post /v1/regions/sin/undrain", "post /v1/maintenance/b.example/off"]);
    assert_eq!(orchestrator.untried, BTreeSet::new());

    n1.token = cluster.ok(&["join-token", "--group", "edge"]);
    n1.succeed(&[
        "get /v1/seed/status",
        "get /v1/seed/ledger?since=0%3A0",
        "get /v1/seed/overrides",
    ]);
    n1.succeed(&["get /v1/seed/sealing-keys"]);
    assert!(!n1.untried.iter().any(|(_, path)| path.starts_with("/v1/seed/")), "{:?}", n1.untried);
}
