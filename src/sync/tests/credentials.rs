//! Kubeconfigs: lists of files, their keys, and `exec` plugins.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use serde_json::{Value, json};
use tradewind_test_support::repository_path;

use super::tests::serve;
use super::{Kubernetes, kubeconfig};
use crate::api::Api;

fn answers(statuses: &[u16]) -> Vec<(StatusCode, String)> {
    statuses.iter().map(|code| (StatusCode::from_u16(*code).unwrap(), "{}".to_owned())).collect()
}

fn config(url: &str, user: &Value) -> Value {
    json!({
        "current-context": "c",
        "contexts": [{ "name": "c", "context": { "cluster": "c", "user": "u" } }],
        "clusters": [{ "name": "c", "cluster": { "server": url } }],
        "users": [{ "name": "u", "user": user }],
    })
}

/// A client whose plugin is this shell script. `$RUNS` is a file with one line for each run.
fn with_plugin(folder: &Path, url: &str, script: &str) -> Api {
    let exec = json!({
        "apiVersion": "client.authentication.k8s.io/v1",
        "command": "sh",
        "args": ["-c", format!("echo \"$KUBERNETES_EXEC_INFO\" >> \"$RUNS\"; {script}")],
        "env": [{ "name": "RUNS", "value": folder.join("runs") }],
        "provideClusterInfo": true,
    });
    let file = folder.join("config");
    std::fs::write(&file, config(url, &json!({ "exec": exec })).to_string()).unwrap();
    kubeconfig::api(&file).unwrap()
}

/// A script that prints the tokens `t1`, `t2` and so on.
fn numbered_tokens(expires: &str) -> String {
    let status = json!({ "token": "t%d", "expirationTimestamp": expires });
    let version = "client.authentication.k8s.io/v1";
    let credential = json!({ "apiVersion": version, "kind": "ExecCredential", "status": status });
    format!("printf '{credential}' $(wc -l < \"$RUNS\")")
}

#[tokio::test]
async fn first_kubeconfig_in_list_takes_precedence() {
    let (_, script) = serve(answers(&[200])).await;
    let url = script.lock().unwrap().url.clone();
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    std::fs::create_dir(path("user")).unwrap();
    std::fs::write(path("user/token"), "first\n").unwrap();
    let user = "current-context: ''\nusers: [{ name: u, user: { tokenFile: token } }]";
    std::fs::write(path("user/config"), user).unwrap();
    std::fs::write(path("empty"), "").unwrap();
    std::fs::write(path("rest"), config(&url, &json!({ "token": "second" })).to_string()).unwrap();

    let list = std::env::join_paths(["missing", "empty", "user/config", "rest"].map(path)).unwrap();
    kubeconfig::api(Path::new(&list)).unwrap().get::<Value>("/").await.unwrap();
    assert_eq!(script.lock().unwrap().credentials, ["Bearer first"]);
    assert!(kubeconfig::api(&path("missing")).is_err());
}

#[tokio::test]
async fn unquoted_hexadecimal_token_is_sent_as_written() {
    const TOKEN: &str = "0x0123456789abcDEF0123456789abcdef";
    let (_, script) = serve(answers(&[200])).await;
    let url = script.lock().unwrap().url.clone();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("config");
    let quoted = config(&url, &json!({ "token": TOKEN })).to_string();
    std::fs::write(&file, quoted.replace(&format!("\"{TOKEN}\""), &format!(" {TOKEN}"))).unwrap();

    kubeconfig::api(&file).unwrap().get::<Value>("/").await.unwrap();
    assert_eq!(script.lock().unwrap().credentials, [format!("Bearer {TOKEN}")]);
}

#[tokio::test]
async fn exec_plugin_token_is_cached_until_expired_or_rejected() {
    let cases: [(&str, &[u16], &[&str]); 3] = [
        ("2999-01-01T00:00:00Z", &[200, 200], &["t1", "t1"]),
        ("2001-01-01T02:00:00+02:00", &[200, 200], &["t1", "t2"]),
        ("", &[401, 200, 200], &["t1", "t2", "t2"]),
    ];
    for (expires, statuses, tokens) in cases {
        let (_, script) = serve(answers(statuses)).await;
        let url = script.lock().unwrap().url.clone();
        let folder = tempfile::tempdir().unwrap();

        let api = with_plugin(folder.path(), &url, &numbered_tokens(expires));
        api.get::<Value>("/").await.unwrap();
        api.get::<Value>("/").await.unwrap();

        let expected: Vec<String> = tokens.iter().map(|one| format!("Bearer {one}")).collect();
        assert_eq!(script.lock().unwrap().credentials, expected, "{expires}");

        let runs = std::fs::read_to_string(folder.path().join("runs")).unwrap();
        let request: Value = serde_json::from_str(runs.lines().next().unwrap()).unwrap();
        assert_eq!(request["spec"]["cluster"]["server"], url);
        assert_eq!(request["spec"]["interactive"], false);
    }
}

#[tokio::test]
async fn exec_plugin_with_endless_output_is_stopped() {
    let folder = tempfile::tempdir().unwrap();
    let api = with_plugin(folder.path(), "http://127.0.0.1:1", "exec cat /dev/zero");

    let why = api.get::<Value>("/").await.unwrap_err().why;

    assert!(why.contains("must not exceed 16 MiB"), "{why}");
}

#[tokio::test]
async fn exec_plugin_failure_does_not_leak_its_output() {
    for (plugin, reason) in [("echo secret; exit 3", "failed"), ("echo secret", "ExecCredential")] {
        let (_, script) = serve(answers(&[200])).await;
        let url = script.lock().unwrap().url.clone();
        let folder = tempfile::tempdir().unwrap();
        let why = with_plugin(folder.path(), &url, plugin).get::<Value>("/").await.unwrap_err().why;
        assert!(why.contains(reason) && !why.contains("secret"), "{why}");
        assert!(script.lock().unwrap().asked.is_empty());
    }
}

#[tokio::test]
async fn kubernetes_access_errors_suggest_matching_fix() {
    let working = numbered_tokens("");
    for (plugin, status, step) in [
        ("exit 3", 200, "exec plugin"),
        (&working, 401, "renew the kubeconfig"),
        (&working, 403, "grant the account the role"),
        (&working, 503, "API server is healthy"),
    ] {
        let (_, script) =
            serve(answers(&[status, if status == 403 { 200 } else { status }, status])).await;
        let url = script.lock().unwrap().url.clone();
        let folder = tempfile::tempdir().unwrap();
        let api = with_plugin(folder.path(), &url, plugin);
        let cluster = Kubernetes {
            allows_external_names: false,
            api,
            controller: String::new(),
            choices: Default::default(),
            duties: Default::default(),
        };
        let failure = cluster.source().await.unwrap_err();
        assert!(failure.next_step().unwrap().contains(step), "{failure}");
    }
}

/// The client for a kubeconfig whose cluster has these further keys.
fn with_keys(url: &str, cluster: &Value, user: &Value) -> Result<Api, String> {
    let mut config = config(url, user);
    let keys = cluster.as_object().into_iter().flatten();
    keys.for_each(|(key, value)| config["clusters"][0]["cluster"][key] = value.clone());
    config["users"]
        .as_array_mut()
        .unwrap()
        .push(json!({ "name": "other", "user": { "later": 1 } }));
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, config.to_string()).unwrap();
    kubeconfig::api(file.path()).map_err(|failure| failure.summary())
}

#[tokio::test]
async fn kubeconfig_impersonation_sets_request_headers() {
    let (_, script) = serve(answers(&[200])).await;
    let url = script.lock().unwrap().url.clone();
    let user = json!({
        "token": "t", "as": "reader", "as-groups": ["a", "b"], "as-user-extra": { "a.test/team": ["x"] },
    });
    with_keys(&url, &Value::Null, &user).unwrap().get::<Value>("/").await.unwrap();
    let headers = script.lock().unwrap().headers.clone();
    assert_eq!(headers["impersonate-user"], "reader");
    assert_eq!(Vec::from_iter(headers.get_all("impersonate-group")), ["a", "b"]);
    assert_eq!(headers["impersonate-extra-a%2etest%2fteam"], "x");
    assert!(!headers.contains_key("impersonate-uid"));
}

#[test]
fn rejects_unsupported_kubeconfig_keys_without_leaking_values() {
    let pem = std::fs::read(repository_path("tests/data/certificates/version1.pem")).unwrap();
    let lines = pem.chunks(48).map(|part| STANDARD.encode(part) + "\n");
    let wrapped: String = lines.collect();

    let none = json!({});

    for (cluster, user, cause) in [
        (json!({ "certificate-authority-data": wrapped }), none.clone(), None),
        (json!({ "certificate-authority-data": "", "api-version": "v1" }), none.clone(), None),
        (
            none.clone(),
            json!({ "client-certificate-data": wrapped, "client-key-data": wrapped }),
            None,
        ),
        (none.clone(), json!({ "client-key-data": "", "as-user-extra": null, "exec": null }), None),
        (none.clone(), json!({ "client-certificate-data": wrapped }), Some("no client-key")),
        (none.clone(), json!({ "as-role": "secret" }), Some("unknown key as-role")),
        (none.clone(), json!({ "token": ["secret"] }), Some("token has the wrong type")),
        (json!({ "proxy-url": "https://a:secret@b" }), none.clone(), Some("proxy-url must")),
        (json!({ "tls-server-name": "a b" }), none.clone(), Some("not a valid host name")),
        (json!({ "insecure-skip-tls-verify": true }), none.clone(), Some("not supported")),
    ] {
        let why = with_keys("https://127.0.0.1:1", &cluster, &user).err();
        assert_eq!(why.is_some(), cause.is_some(), "{cluster} {user}: {why:?}");
        let is_clear =
            |(why, cause): (&String, &str)| why.contains(cause) && !why.contains("secret");
        assert!(why.as_ref().zip(cause).is_none_or(is_clear), "{why:?}");
    }
}
