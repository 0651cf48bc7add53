//! Asks each endpoint and RPC of the table in docs/reference/permissions.md, which a unit test keeps
//! complete.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use http::Request;
use http_body_util::BodyExt;
use hyper::body::Incoming;

use super::planted::Planted;
use super::{Output, Searcher};
use crate::access::permissions::{Client, ports, table};
use crate::harness::respond_rule;

/// How an endpoint is asked for the planted secrets.
enum Question {
    /// With each of these texts behind its path, or in place of its `{}`.
    Urls(&'static [&'static str]),
    /// With each of these texts as the first field of its message.
    Messages(&'static [&'static str]),
    /// Its response lasts, and has to show this text.
    Stream(&'static str),
}

const PLAIN: Question = Question::Urls(&[""]);
const EMPTY_MESSAGE: Question = Question::Messages(&[""]);
const RULES: [&str; 7] = ["wiki", "new", "site", "deleted", "merged", "overlay", "file"];

/// Writes get requests that fail or change nothing, because the secrets have to stay in place.
fn question(method: &str, path: &str) -> Question {
    if path.starts_with("/tradewind.") || path.starts_with("/grpc.") {
        return rpc_question(path.rsplit('/').next().unwrap());
    }
    match (method, path) {
        ("GET", "/" | "/login" | "/livez" | "/readyz" | "/healthz" | "/version" | "/metrics")
        | ("GET", "/v1/rules" | "/v1/nodes" | "/v1/neighbours" | "/v1/status")
        | ("GET", "/v1/latency-info" | "/v1/traffic" | "/v1/sealing-keys" | "/v1/usage")
        | (
            "GET",
            "/v1/relays"
            | "/v1/parents"
            | "/v1/seed/status"
            | "/v1/seed/overrides"
            | "/v1/seed/sealing-keys",
        )
        | ("POST", "/login" | "/v1/configuration" | "/v1/configuration-update" | "/v1/usage")
        | ("GET", "/v1/purges" | "/v1/changes" | "/v1/scrape-targets" | "/openapi.json")
        | ("POST", "/v1/purge" | "/logout" | "/v1/silences")
        | ("GET", "/v1/ended-problems")
        | ("POST", "/v1/drain" | "/v1/undrain") => PLAIN,
        ("GET", "/v1/seed/ledger") => Question::Urls(&["?since=0:0"]),
        ("GET", "/page/{}") => Question::Urls(&["app.js"]),
        ("GET", "/page/{}/{}") => Question::Urls(&["absent"]),
        ("GET", "/v1/fleet") => Question::Urls(&[
            "",
            "?list=rules&name=wiki",
            "?list=rules&name=site",
            "?list=rules&search=wiki",
            "?list=nodes&name=fra1",
        ]),
        (
            "POST",
            "/v1/regions/{}/drain" | "/v1/regions/{}/undrain" | "/v1/revisions/{}/rollback",
        )
        | ("POST", "/v1/maintenance/{}/on" | "/v1/maintenance/{}/off") => {
            Question::Urls(&["no%20name"])
        }
        ("GET", "/v1/explain") => Question::Urls(&[
            "?url=http://wiki.wiki.example/",
            "?url=http://wiki.wiki.example/&header=authorization:Basic+eDp4",
            "?url=http://new.wiki.example/",
            "?url=http://overlay.wiki.example/",
        ]),
        ("GET", "/v1/propagation" | "/v1/history") => {
            Question::Urls(&["?rule=wiki", "?rule=new", "?rule=deleted", "?rule=merged"])
        }
        ("GET", "/v1/configuration") => Question::Urls(&["", "?rule=wiki", "?since=0:0"]),
        ("GET", "/v1/configuration/{}") => Question::Urls(&RULES),
        ("POST" | "DELETE", "/v1/configuration/{}") => Question::Urls(&["wiki?dry_run=true"]),
        ("POST", "/v1/nodes/{}/drain" | "/v1/nodes/{}/undrain" | "/v1/rules/{}/rollback") => {
            Question::Urls(&["absent"])
        }
        ("GET", "/v1/fleet/events") => Question::Stream("the limit 1/h"),
        // It passes on `/v1/requests` unchanged.
        ("GET", "/v1/nodes/{}/requests") => Question::Urls(&["absent"]),
        ("GET", "/v1/requests") => Question::Stream("wiki.wiki.example"),
        ("GET", "/v1/events") => Question::Stream("revision"),
        _ => panic!("say here how {method} {path} is asked, so that it shows what it has"),
    }
}

fn rpc_question(name: &str) -> Question {
    match name {
        "WatchRules" => Question::Stream("watched.wiki.example"),
        "Relay" => Question::Stream("1/h"),
        // The health of the server, and no more.
        "Watch" => Question::Stream(""),
        "GetRule" | "GetRuleHistory" | "ListRollouts" | "WaitForRules" => {
            Question::Messages(&RULES)
        }
        "ListRules"
        | "ListRulesChangedSince"
        | "ListRecentChanges"
        | "ListArchived"
        | "FindNeverMatching"
        | "GetFleet"
        | "GetPropagation"
        | "ListNodes"
        | "ListKeys"
        | "ListCertificates"
        | "GetSealingKeys"
        | "Check"
        | "List"
        | "ServerReflectionInfo"
        | "AddCertificates"
        | "RemoveCertificate"
        | "RenewCertificate"
        | "RequestCertificate"
        | "PutCertificate"
        | "RemoveUploads"
        | "DiscardArchived"
        | "RestoreArchived"
        | "Recover"
        | "ForgetNode"
        | "SetDraining"
        | "Follow"
        | "CreateToken"
        | "Join"
        | "Renew"
        | "RetireKeys"
        | "Revoke"
        | "ControlRollout"
        | "StageRules"
        | "ApplyRules"
        | "DeleteRule"
        | "PutRule"
        | "CreateGroupToken"
        | "ForgetGroup"
        | "RevokeGroup"
        | "ListTokens"
        | "Purge"
        | "ListPurges"
        | "ListProblems"
        | "ListSilences"
        | "SetSilence"
        | "TestNotification"
        | "ValidateRules"
        | "SendHeartbeat" => EMPTY_MESSAGE,
        _ => panic!("say here how {name} is asked, so that it shows what it has"),
    }
}

/// A message of gRPC whose first field is this short text.
fn message(text: &str) -> Bytes {
    let field = |length: u8| [&[0x0a, length], text.as_bytes()].concat();
    let field = if text.is_empty() { Vec::new() } else { field(text.len().try_into().unwrap()) };
    [&[0, 0, 0, 0, field.len().try_into().unwrap()], &field[..]].concat().into()
}

/// Calls every endpoint, even if the role is not allowed to. Streams are read in the background.
pub async fn ask_all(fleet: &Planted, searcher: &Searcher) {
    let cluster = &fleet.cluster;
    let membership = cluster.home.path().join("fra1/membership");
    let membership = (searcher.name == "node").then_some(membership.as_path());
    let mut clients = BTreeMap::new();
    for at in [cluster.grpc, cluster.http, fleet.peer] {
        clients.insert(at, Client::connect(at, searcher.token.as_deref(), membership).await);
    }
    for (method, path, _) in table() {
        let question = question(&method, &path);
        for at in ports(cluster, fleet.peer, &path) {
            let kind = if at == cluster.grpc { "application/grpc" } else { "application/json" };
            for (url, accept, body) in requests(&method, &path, &question) {
                let request = Request::builder().method(&*method).uri(format!("https://{at}{url}"));
                let request = request.header("content-type", kind).header("accept", accept);
                let response = clients.get_mut(&at).unwrap().send(request, body).await;
                let (head, body) = response.into_parts();
                let is_served =
                    head.status.is_success() && !head.headers.contains_key("grpc-status");
                let source = format!("{method} {url} as {accept} at {at}");
                match question {
                    Question::Stream(awaited) if is_served => {
                        tokio::spawn(read(body, searcher.output(source, awaited)));
                    }
                    _ => {
                        let output = searcher.output(source, "");
                        output.add(format!("{:?}", head.headers).as_bytes());
                        read(body, output).await;
                    }
                }
            }
        }
    }
}

/// The URL, the `Accept` and the body of each request of a question.
fn requests(method: &str, path: &str, question: &Question) -> Vec<(String, &'static str, Bytes)> {
    match question {
        Question::Messages(texts) => {
            texts.iter().map(|text| (path.to_owned(), "*/*", message(text))).collect()
        }
        Question::Stream(_) => {
            let body = if method == "POST" { message("") } else { Bytes::new() };
            vec![(path.to_owned(), "*/*", body)]
        }
        Question::Urls(texts) => {
            let is_write = method == "POST" && path == "/v1/configuration/{}";
            let body = if is_write { Bytes::from(respond_rule("wiki")) } else { Bytes::new() };
            let url = |text: &&str| {
                if path.contains("{}") { path.replace("{}", text) } else { [path, text].concat() }
            };
            let in_both_forms = |url: String| {
                ["*/*", "application/x-protobuf"].map(|accept| (url.clone(), accept, body.clone()))
            };
            texts.iter().map(url).flat_map(in_both_forms).collect()
        }
    }
}

async fn read(mut body: Incoming, output: Arc<Output>) {
    while let Some(Ok(frame)) = body.frame().await {
        match frame.into_data() {
            Ok(data) => output.add(&data),
            Err(trailers) => output.add(format!("{trailers:?}").as_bytes()),
        }
    }
}
