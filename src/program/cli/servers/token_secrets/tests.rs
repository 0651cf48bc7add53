//! Tests the reconciler with a real orchestrator, and an API server that has one Secret.

use std::sync::{Arc, Mutex};

use axum::extract::State;
use axum::routing::get;
use serde_json::{Value, json};
use tradewind_import::kubernetes::api::checked::Checked;
use tradewind_import::kubernetes::api::object::SecretData;
use tradewind_model::ledger::key::PrivateKey;
use tradewind_model::moment::WallTime;
use tradewind_orchestrator::{Orchestrator, OrchestratorOptions};
use tradewind_telemetry::clock::Clock;

use super::plan::plan;
use super::reconciler::{TokenReconciler, stored_tokens};
use super::setting::{TokenPermissions, TokenSecret};

const GROUP: &str = "group=edge,region=fra,prefix=a-";
const WRITER: &str = "writer=sync,prefix=a-,pool=prod/*";

type Secret = Arc<Mutex<Value>>;

struct Fixture {
    orchestrator: Orchestrator,
    reconciler: TokenReconciler,
    secret: Secret,
    _directory: tempfile::TempDir,
}

fn empty_secret() -> Value {
    json!({ "metadata": { "name": "tokens" } })
}

impl Fixture {
    async fn start() -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let secret = Secret::new(empty_secret().into());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        let router = axum::Router::new()
            .route("/api/v1/namespaces/edge/secrets/tokens", get(read).patch(merge))
            .with_state(secret.clone());
        tokio::spawn(async { axum::serve(listener, router).await });
        let config = json!({
            "current-context": "c",
            "contexts": [{ "name": "c", "context": { "cluster": "c", "user": "u" } }],
            "clusters": [{ "name": "c", "cluster": { "server": server } }],
            "users": [{ "name": "u", "user": { "token": "t" } }],
        });
        let kubeconfig = directory.path().join("config");
        std::fs::write(&kubeconfig, config.to_string()).unwrap();
        let data = directory.path().join("data");
        let advertise = Some("127.0.0.1".to_owned());
        let options = OrchestratorOptions { advertise, ..OrchestratorOptions::local(&data) };
        let orchestrator = Orchestrator::start(options).await.unwrap();
        let reconciler = TokenReconciler::new(&data, Some(&kubeconfig)).unwrap();
        Fixture { orchestrator, reconciler, secret, _directory: directory }
    }

    /// Updates the Secret so many days from now, and returns whether it has changed.
    async fn update(&self, fields: &str, days: u64) -> Result<bool, String> {
        let before = self.secret();
        let now = WallTime(Clock::new().wall().0 + days * 86_400_000);
        let updated = self.reconciler.update(&setting(fields), &self.orchestrator, now).await;
        updated.map(|()| self.secret() != before).map_err(|failure| failure.summary())
    }

    fn secret(&self) -> Value {
        self.secret.lock().unwrap().clone()
    }

    fn data(&self) -> SecretData {
        Checked::<SecretData>::read(self.secret()).into_inner()
    }

    fn permissions(&self, key: &str) -> Option<TokenPermissions> {
        stored_tokens(&self.data()).remove(key).map(|token| token.permissions)
    }
}

async fn read(State(secret): State<Secret>) -> String {
    secret.lock().unwrap().to_string()
}

async fn merge(State(secret): State<Secret>, body: String) -> String {
    let change: Value = serde_json::from_str(&body).unwrap();
    let mut secret = secret.lock().unwrap();
    let version = &mut secret["metadata"]["resourceVersion"];
    assert_eq!(change["metadata"]["resourceVersion"], *version);
    *version = json!(format!("{}1", version.as_str().unwrap_or_default()));
    for (key, value) in change["data"].as_object().unwrap() {
        secret["data"][key] = value.clone();
    }
    secret.to_string()
}

fn setting(fields: &str) -> TokenSecret {
    format!("secret=edge/tokens,{fields}").parse().unwrap()
}

#[tokio::test]
async fn token_secret_is_renewed_after_thirty_days() {
    let fixture = Fixture::start().await;
    let other_region = "group=edge,region=iad,prefix=a-";
    let with_ports = "writer=sync,prefix=b-,port=ssh,port=db";
    for fields in
        [GROUP, other_region, "group=edge,prefix=*", WRITER, with_ports, "writer=sync,prefix=b-"]
    {
        assert_eq!(fixture.update(fields, 0).await, Ok(true), "{fields}");
        assert_eq!(fixture.permissions("token"), Some(setting(fields).permissions));
        assert_eq!(fixture.update(fields, 29).await, Ok(false), "{fields}");
        assert_eq!(fixture.update(fields, 31).await, Ok(true), "{fields}");
    }
}

#[tokio::test]
async fn writer_keeps_previous_permissions_until_old_token_is_removed() {
    let fixture = Fixture::start().await;
    let changed = "key=new,writer=sync,prefix=b-,pool=test/*";
    for fields in [WRITER, "key=other,writer=other,prefix=c-", changed] {
        fixture.update(fields, 0).await.unwrap();
    }
    let permissions = fixture.permissions("new").unwrap();
    assert_eq!(permissions.prefixes, ["b-", "a-"]);
    assert_eq!(permissions.pools, ["test/*", "prod/*"]);

    // An orchestrator with the previous settings still runs, or the change is rolled back.
    fixture.update(WRITER, 0).await.unwrap();
    assert_eq!(fixture.permissions("token").unwrap().prefixes, ["a-", "b-"]);
    assert_eq!(fixture.update(changed, 0).await, Ok(false));

    fixture.update(changed, 32).await.unwrap();
    assert_eq!(fixture.permissions("new"), Some(setting(changed).permissions));
    assert!(fixture.permissions("token").is_none() && fixture.permissions("other").is_some());
}

#[tokio::test]
async fn token_signed_by_other_key_is_replaced_without_inheriting_permissions() {
    let fixture = Fixture::start().await;
    fixture.update(WRITER, 0).await.unwrap();
    let key = PrivateKey::from_seed([1; 32]).public();
    for wanted in [WRITER, "key=new,writer=sync,prefix=b-"].map(setting) {
        let planned = plan(&wanted, stored_tokens(&fixture.data()), key, Clock::new().wall());
        assert_eq!(planned.unwrap().permissions, wanted.permissions);
    }
}

#[tokio::test]
async fn no_token_is_issued_for_revoked_name() {
    let fixture = Fixture::start().await;
    let client = fixture.reconciler.client().await.unwrap();
    client.revoke("sync", false).await.unwrap();
    client.revoke_group("edge", false, false).await.unwrap();
    client.revoke_group("retired", true, false).await.unwrap();
    for fields in [WRITER, GROUP, "group=retired"] {
        assert!(
            fixture.update(fields, 0).await.unwrap_err().contains("has been revoked"),
            "{fields}"
        );
    }
    assert_eq!(fixture.secret(), empty_secret());
    assert_eq!(fixture.update("group=edge-2", 0).await, Ok(true));
}

#[tokio::test]
async fn replaces_corrupt_token_but_keeps_token_of_other_fleet() {
    let first = Fixture::start().await;
    first.update(GROUP, 0).await.unwrap();
    let second = Fixture::start().await;
    *second.secret.lock().unwrap() = first.secret();
    assert!(second.update(GROUP, 31).await.unwrap_err().contains("another fleet"));
    assert_eq!(second.secret(), first.secret());
    second.secret.lock().unwrap()["data"]["token"] = json!("eA==");
    assert_eq!(second.update(GROUP, 0).await, Ok(true));
}

#[test]
fn rejects_invalid_token_secret_setting_with_reason() {
    for (text, cause) in [
        ("tokens", "secret=NAMESPACE/NAME"),
        ("secret=a/b", "either group=NAME"),
        ("secret=a/b/c,group=edge", "not a valid Kubernetes name"),
        ("secret=a/b,group=Edge", "group= must be"),
        ("secret=a/b,group=edge,writer=sync", "writer= is not allowed"),
        ("secret=a/b,writer=sync", "requires prefix="),
        ("secret=a/b,writer=sync,prefix=", "requires a value"),
        ("secret=a/b,writer=sync,prefix=a-,prefix=b-", "cannot be repeated"),
        ("secret=a/b,writer=sync,prefix=a-,pool=Prod", "pool= must be"),
    ] {
        let error = text.parse::<TokenSecret>().unwrap_err();
        assert!(error.contains(cause), "{text}: {error}");
    }
}
