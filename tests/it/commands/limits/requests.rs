//! The limits on API requests, on the arguments of commands, and on the settings of a node.

use rcgen::{CertificateParams, CustomExtension, KeyPair};
use tradewind_control::messages::purges::request::MAX_REQUEST_BYTES;
use tradewind_model::limits::{
    COMMIT_RULES, LABELS, OVERLAY_TTL, ROLLOUT_RULES, RULE_TEXT_BYTES, UPLOAD_BYTES, WORD_BYTES,
    WRITE_PREFIXES,
};
use tradewind_model::protocol::purge_batch::MAX_PURGES;
use tradewind_model::rule::ports::PORTS_PER_NODE;
use tradewind_proto::conversions::purges::{MAX_HOSTS, MAX_TEXT_BYTES};
use tradewind_proto::v1::rule_service_client::RuleServiceClient;
use tradewind_proto::v1::{PutRuleRequest, Rule};

use super::capped::{Outcome, Sandbox};
use super::case::{Case, list, numbered};
use crate::harness::{HttpResponse, http, http_with};

pub(super) fn cases() -> Vec<Case> {
    [requests(), commands(), settings()].into_iter().flatten().collect()
}

fn requests() -> Vec<Case> {
    let declared = |row, limit, path: &'static str| {
        let attempt = move |sandbox: &Sandbox, bytes: usize| {
            let length = bytes.to_string();
            let headers = [("content-length", &*length), ("content-type", "application/json")];
            outcome(http_with(sandbox.node().address, "POST", path, &headers, None))
        };
        Case::new(row, limit, "{} bytes", attempt).only_beyond()
    };
    let overlay_days = OVERLAY_TTL.as_secs() as usize / 86_400;

    vec![
        declared("A request that", RULE_TEXT_BYTES, "/v1/configuration"),
        declared("A request to", MAX_REQUEST_BYTES, "/v1/configuration-update"),
        Case::new("A request to", MAX_REQUEST_BYTES, "{} bytes", |sandbox, bytes| {
            post(sandbox, "/v1/purge", &" ".repeat(bytes))
        })
        .only_beyond(),
        Case::new("A request that", RULE_TEXT_BYTES, "{} bytes", put_rule).only_beyond(),
        Case::new("Rules in one write", COMMIT_RULES, "more than {} rules", |sandbox, count| {
            post(sandbox, "/v1/configuration", &format!("{{{}}}", list(count, r##""r#":{}"##)))
        })
        .only_beyond(),
        Case::new("The duration of", overlay_days, "at most 720h", |sandbox, days| {
            let path = format!("/v1/configuration/a?scope=node&ttl={}h", days * 24);
            post(sandbox, &path, r#"{"data": {"respond": {}}}"#)
        }),
    ]
}

fn commands() -> Vec<Case> {
    let command = |row, limit, refusal, line: fn(usize) -> String| {
        Case::new(row, limit, refusal, move |sandbox, size| sandbox.operate(&line(size)))
    };
    let token = |refusal, flag: &'static str| {
        Case::new("Hosts of a purge", WRITE_PREFIXES, refusal, move |sandbox, count| {
            sandbox.operate(&format!("token a --role writer {}", words(count, flag)))
        })
    };

    vec![
        Case::new("Rules in one rollout", ROLLOUT_RULES, "at most {} rules", |sandbox, count| {
            let rules = list(count, r##"{"id": "r#", "data": {"respond": {}}}"##);
            sandbox.write("rules.json", &format!("[{rules}]"));
            sandbox.operate("apply rules.json --rollout --dry-run")
        })
        .only_beyond(),
        command("URLs", MAX_PURGES, "at most {} URLs", |count| {
            format!("purge {}", words(count, "http://a.test/#"))
        }),
        command("Each URL", MAX_TEXT_BYTES, "at most {} bytes", |bytes| {
            format!("purge --host a.test --prefix /{}", "a".repeat(bytes - 1))
        }),
        command("Hosts of a purge", MAX_HOSTS, "at most {} hosts", |count| {
            format!("purge --all {}", words(count, "--host h#.test"))
        }),
        token("at most {} prefixes", "--prefix p#-"),
        token("{} hosts", "--host h#.test"),
        token("at most {} pools", "--pool p#").only_beyond(),
        Case::new("An uploaded", UPLOAD_BYTES, "larger than 32 KiB", upload).only_beyond(),
        command("The reason", 512, "at most {} bytes", |bytes| {
            format!("silence add node_gone --reason {}", "a".repeat(bytes))
        }),
        command("The duration of", 30, "at most {} days", |days| {
            format!("silence add node_gone --reason a --for {days}d")
        }),
        command("The lifetime", 366, "one year", |days| format!("token a --valid {days}d")),
    ]
}

fn settings() -> Vec<Case> {
    // With `--check`, the node neither listens nor connects.
    let flags = |row, limit, refusal, flags: fn(usize) -> String| {
        let node = "node --check --id a --orchestrator http://127.0.0.1:1";
        Case::new(row, limit, refusal, move |sandbox, size| {
            sandbox.run(&format!("{node} {}", flags(size)))
        })
    };

    vec![
        flags("Named ports", PORTS_PER_NODE, "the limit is {}", |count| {
            format!("--port a=127.0.0.1:10001-{}", 10_000 + count)
        }),
        flags("Labels", LABELS, "at most {} labels", |count| words(count, "--label l#=a")),
        flags("The region", WORD_BYTES, "exceed {} bytes", |bytes| {
            format!("--region {}", "a".repeat(bytes))
        }),
        flags("The region", WORD_BYTES, "exceed {} bytes", |bytes| {
            format!("--label a={}", "a".repeat(bytes))
        }),
    ]
}

fn words(count: usize, word: &str) -> String {
    Vec::from_iter(numbered(count, word)).join(" ")
}

fn post(sandbox: &Sandbox, path: &str, body: &str) -> Outcome {
    outcome(http(sandbox.node().address, "POST", path, Some(body)))
}

fn outcome(response: Option<HttpResponse>) -> Outcome {
    let response = response.ok_or("no response")?;
    if response.status == 200 { Ok(()) } else { Err(response.body) }
}

/// Sends a gRPC request with a rule id of this length.
fn put_rule(sandbox: &Sandbox, bytes: usize) -> Outcome {
    let orchestrator = sandbox.orchestrator("");
    let rule = Rule { id: "a".repeat(bytes), ..Rule::default() };
    let request = PutRuleRequest { rule: Some(rule), ..PutRuleRequest::default() };

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let url = format!("http://{}", orchestrator.address);
        let mut client = RuleServiceClient::connect(url).await.unwrap();
        client.put_rule(request).await.map(drop).map_err(|status| status.message().to_owned())
    })
}

/// Uploads a certificate with an extension of this length.
fn upload(sandbox: &Sandbox, bytes: usize) -> Outcome {
    // The enterprise number 32473 is reserved for examples (RFC 5612).
    let padding = CustomExtension::from_oid_content(&[1, 3, 6, 1, 4, 1, 32473, 1], vec![0; bytes]);
    let mut parameters = CertificateParams::new(["a.test".to_owned()]).unwrap();
    parameters.custom_extensions.push(padding);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = parameters.self_signed(&key).unwrap();

    sandbox.write("a.pem", &(certificate.pem() + &key.serialize_pem()));
    sandbox.operate("certificate put a.pem")
}
