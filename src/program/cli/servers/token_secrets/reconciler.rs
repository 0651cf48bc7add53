//! Reads the Secrets of `--token-secret`, issues the tokens that they lack, and writes them.
//!
//! Tokens are issued with `operator.token`, like those of any command on this machine. Invariant: a
//! name that was ever revoked gets no token.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use serde_json::{Value, json};
use tradewind_client::api::{GroupTokenRequest, OrchestratorClient, TokenRequest};
use tradewind_client::credential::OPERATOR_TOKEN;
use tradewind_client::failure::CommandFailure;
use tradewind_client::token;
use tradewind_identity::grant::Grant;
use tradewind_identity::name::Role;
use tradewind_import::kubernetes::api::object::{AnyObject, Secret, SecretData};
use tradewind_model::moment::{WallTime, millis};
use tradewind_orchestrator::Orchestrator;
use tradewind_sync::api::{Api, ApiRequestError};
use tradewind_sync::kubernetes::access;
use tradewind_telemetry::clock::Clock;

use super::plan::{StoredToken, TOKEN_LIFETIME, plan};
use super::setting::{TokenHolder, TokenPermissions, TokenSecret};

/// How often each Secret is read. The interval is short, because new pods cannot start while their
/// Secret is empty.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps the tokens in the Secrets of `--token-secret` valid.
pub(crate) struct TokenReconciler {
    api: Api,
    operator_token: PathBuf,
}

impl TokenReconciler {
    /// Creates a reconciler for the orchestrator with this data directory. Without a kubeconfig, it
    /// uses the pod's service account.
    pub(crate) fn new(
        data: &Path,
        kubeconfig: Option<&Path>,
    ) -> Result<TokenReconciler, CommandFailure> {
        let api = access::find(kubeconfig).map_err(|failure| {
            failure.next("--token-secret only works in a pod with a service account token")
        })?;
        Ok(TokenReconciler { api, operator_token: data.join(OPERATOR_TOKEN) })
    }

    /// Updates the Secrets periodically, and logs each failure once.
    pub(crate) async fn run(&self, settings: &[TokenSecret], orchestrator: &Orchestrator) -> ! {
        let mut logged = vec![String::new(); settings.len()];
        loop {
            for (setting, logged) in settings.iter().zip(&mut logged) {
                match self.update(setting, orchestrator, Clock::new().wall()).await {
                    Ok(()) => logged.clear(),
                    Err(failure) if failure.summary() == *logged => {}
                    Err(failure) => {
                        *logged = failure.summary();
                        tracing::warn!(
                            secret = setting.name,
                            why = logged.as_str(),
                            next = failure.next_step(),
                            "failed to update the token in a Secret"
                        );
                    }
                }
            }

            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Writes a new token into one Secret, if it needs one.
    pub(super) async fn update(
        &self,
        setting: &TokenSecret,
        orchestrator: &Orchestrator,
        now: WallTime,
    ) -> Result<(), CommandFailure> {
        let TokenSecret { namespace, name, key, permissions } = setting;
        check_not_revoked(&permissions.holder, orchestrator)?;

        // Read the tokens that the Secret holds.
        let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
        let secret = self.api.get(&path).await.map_err(inaccessible)?;
        let secret = AnyObject::of_kind("Secret", secret);
        let secret = secret.as_ref().and_then(AnyObject::typed::<Secret>);
        let secret = secret
            .ok_or_else(|| CommandFailure::failed("the API server did not return a Secret"))?;
        let stored = stored_tokens(&secret.spec);

        // Leave the token of another fleet alone. An orchestrator that has lost its volume starts a
        // new fleet, and a new token would move `sync` there, away from the running nodes.
        if stored.values().any(|token| token.cluster != orchestrator.cluster()) {
            return Err(CommandFailure::failed("the Secret contains a token from another fleet")
                .next(
                    "restore the orchestrator's data; for a new fleet, clear the Secret's data and \
                 restart the pods that use it",
                ));
        }

        let Some(plan) = plan(setting, stored, orchestrator.public_key(), now) else {
            return Ok(());
        };

        let token = self.issue(plan.permissions).await?;
        // Check again, because the name may have been revoked since the first check. A revocation
        // does not cover a token that is issued after it.
        check_not_revoked(&permissions.holder, orchestrator)?;

        // Write the token, on condition that the Secret has not changed since it was read.
        let mut change = json!({
            "metadata": { "resourceVersion": secret.metadata.resource_version },
            "data": { key: STANDARD.encode(token) },
        });
        for removed in plan.removed_keys {
            change["data"][removed] = Value::Null;
        }

        match self.api.patch(&path, &change).await {
            Ok(_) => tracing::info!(secret = name, key, "wrote a new token to a Secret"),
            // Another orchestrator has updated the Secret first.
            Err(refused) if refused.status == Some(StatusCode::CONFLICT) => {}
            Err(refused) => return Err(inaccessible(refused)),
        }
        Ok(())
    }

    /// Connects as the operator to the orchestrator in this process.
    pub(super) async fn client(&self) -> Result<OrchestratorClient, CommandFailure> {
        let token = token::read(Some(&self.operator_token))?;
        let grant = token.as_deref().and_then(Grant::parse);
        let grant =
            grant.ok_or_else(|| CommandFailure::failed(format!("{OPERATOR_TOKEN} is corrupt")))?;
        OrchestratorClient::connect(&format!("http://{}", grant.address), token.as_deref()).await
    }

    async fn issue(&self, permissions: TokenPermissions) -> Result<String, CommandFailure> {
        let client = self.client().await?;
        let (token, _) = match permissions.holder {
            TokenHolder::Group { name, region } => {
                let request = GroupTokenRequest {
                    group: name.to_string(),
                    region,
                    from: Vec::new(),
                    write: permissions.prefixes,
                    valid_ms: millis(TOKEN_LIFETIME),
                };
                client.create_group_token(request).await?
            }
            TokenHolder::Writer { name, ports } => {
                let request = TokenRequest {
                    name,
                    role: Role::Writer.as_str().to_owned(),
                    region: String::new(),
                    write: permissions.prefixes,
                    hosts: vec!["*".to_owned()],
                    pools: permissions.pools,
                    ports: Vec::from_iter(ports),
                    valid_ms: millis(TOKEN_LIFETIME),
                    replace: false,
                };
                client.create_token(request).await?
            }
        };
        Ok(token)
    }
}

fn check_not_revoked(
    holder: &TokenHolder,
    orchestrator: &Orchestrator,
) -> Result<(), CommandFailure> {
    if let Some(why) = orchestrator.fenced() {
        return Err(CommandFailure::failed("failed to check the token name's revocation status")
            .evidence(why));
    }
    if holder.revocations().iter().any(|id| orchestrator.has_record(id)) {
        return Err(CommandFailure::failed(format!(
            "token name {} has been revoked",
            holder.name()
        ))
        .next(
            "choose another name in --token-secret; with Helm, set nodes.group or sync.tokenName",
        ));
    }
    Ok(())
}

/// The tokens in a Secret by their keys. Other data is ignored.
pub(super) fn stored_tokens(secret: &SecretData) -> BTreeMap<String, StoredToken> {
    let parse = |(key, value): (&String, &String)| {
        let text = String::from_utf8(STANDARD.decode(value).ok()?).ok()?;
        Some((key.clone(), StoredToken::parse(&text)?))
    };
    secret.data.iter().filter_map(parse).collect()
}

fn inaccessible(refused: ApiRequestError) -> CommandFailure {
    CommandFailure::failed("Kubernetes API request failed").evidence(refused.why).next(
        "check that the Secret exists, and that the pod's service account can get and patch it",
    )
}
