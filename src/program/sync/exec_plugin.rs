//! Credential plugins of a kubeconfig (`exec`): programs that print a token or a client
//! certificate.
//!
//! As in client-go, a credential is used until it expires or the API server answers 401. Invariant:
//! the output of the program appears in no message, because it is a secret.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rustls::ClientConfig;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::api_tls;

/// A program, and the credential that it printed last.
pub(super) struct ExecPlugin {
    command: PathBuf,
    /// The `exec` section of the user.
    settings: Value,
    /// The ExecCredential object that the program gets in `KUBERNETES_EXEC_INFO`.
    request: Value,
    /// The CA of the API server, for connections with a client certificate.
    server_ca: Option<Vec<u8>>,
    /// Locked while the program runs, so that concurrent requests start it only once.
    last_run: Mutex<Option<Run>>,
}

/// What a plugin has printed.
pub(super) struct Credential {
    pub(super) token: Option<String>,
    /// TLS with the client certificate, if there is one.
    pub(super) tls: Option<Arc<ClientConfig>>,
    expires: Option<SystemTime>,
}

struct Run {
    result: Result<Arc<Credential>, String>,
    /// Until then, a failure or a 401 does not start the program again.
    paused_until: Instant,
}

impl ExecPlugin {
    /// `folder` is that of the kubeconfig, and `cluster` is what `provideClusterInfo` passes on.
    pub(super) fn new(
        settings: &Value,
        folder: &Path,
        cluster: Value,
        server_ca: Option<Vec<u8>>,
    ) -> Result<ExecPlugin, String> {
        let command = settings["command"].as_str().ok_or("exec has no command")?;
        if !API_VERSIONS.iter().any(|version| settings["apiVersion"] == *version) {
            return Err(format!("exec.apiVersion must be {}", API_VERSIONS.join(" or ")));
        }
        if settings["interactiveMode"] == "Always" {
            return Err("exec.interactiveMode is Always, but sync has no terminal".to_owned());
        }
        let mut request = json!({
            "apiVersion": settings["apiVersion"],
            "kind": "ExecCredential",
            "spec": { "interactive": false },
        });
        if settings["provideClusterInfo"] == true {
            request["spec"]["cluster"] = cluster;
        }
        // A name without a slash is looked up in PATH.
        let command = if command.contains('/') { folder.join(command) } else { command.into() };
        let settings = settings.clone();
        Ok(ExecPlugin { command, settings, request, server_ca, last_run: Mutex::new(None) })
    }

    /// A credential that has not expired. `refused` is one that the server has just answered with
    /// 401.
    pub(super) async fn credential(
        &self,
        refused: Option<&Arc<Credential>>,
    ) -> Result<Arc<Credential>, String> {
        let mut last_run = self.last_run.lock().await;
        if let Some(Run { result, paused_until }) = &*last_run {
            let is_paused = Instant::now() < *paused_until;
            let is_current = match result {
                Ok(held) if refused.is_some_and(|refused| Arc::ptr_eq(refused, held)) => is_paused,
                Ok(held) => held.expires.is_none_or(|expires| SystemTime::now() < expires),
                Err(_) => is_paused,
            };
            if is_current {
                return result.clone();
            }
        }
        let result = self.run().await.map(Arc::new);
        let result =
            result.map_err(|why| format!("the exec plugin {}: {why}", self.command.display()));
        let pause = if refused.is_some() || result.is_err() { RERUN_PAUSE } else { Duration::ZERO };
        *last_run = Some(Run { result: result.clone(), paused_until: Instant::now() + pause });
        result
    }

    async fn run(&self) -> Result<Credential, String> {
        let entries = |key: &str| self.settings[key].as_array().into_iter().flatten();
        let variables =
            entries("env").filter_map(|one| one["name"].as_str().zip(one["value"].as_str()));
        let child = Command::new(&self.command)
            .args(entries("args").map(|one| one.as_str().map_or(one.to_string(), str::to_owned)))
            .envs(variables)
            .env("KUBERNETES_EXEC_INFO", self.request.to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            // Plugins explain their failures there, and show the URL for a sign-in.
            .stderr(Stdio::inherit())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| {
                let hint = self.settings["installHint"].as_str().unwrap_or_default();
                format!("it cannot be started: {error}. {hint}").trim_end().to_owned()
            })?;
        let output = tokio::time::timeout(RUN_TIMEOUT, child.wait_with_output()).await;
        let output = output.map_err(|_| "it did not finish in time")?;
        let output = output.map_err(|error| error.to_string())?;
        if !output.status.success() {
            return Err(format!("it failed ({})", output.status));
        }
        self.parse(&output.stdout)
    }

    fn parse(&self, output: &[u8]) -> Result<Credential, String> {
        let printed: Value = serde_json::from_slice(output).unwrap_or_default();
        let version = &self.request["apiVersion"];
        if printed["kind"] != "ExecCredential" || printed["apiVersion"] != *version {
            return Err(format!("it printed no ExecCredential of the version {version}"));
        }
        let text = |key: &str| printed["status"][key].as_str().filter(|text| !text.is_empty());
        let tls = match (text("clientCertificateData"), text("clientKeyData")) {
            (None, None) if text("token").is_some() => None,
            (Some(chain), Some(key)) => {
                let certificate = Some((chain.into(), key.into()));
                let tls = api_tls::config(self.server_ca.as_deref(), certificate);
                Some(tls.map_err(|failure| failure.summary())?)
            }
            _ => return Err("it printed neither a token nor a certificate with a key".to_owned()),
        };
        let expires = text("expirationTimestamp").map(|time| {
            let time = time.parse::<prost_types::Timestamp>().ok();
            let time = time.and_then(|time| SystemTime::try_from(time).ok());
            time.ok_or("its expirationTimestamp is no time")
        });
        let token = text("token").map(str::to_owned);
        Ok(Credential { token, tls, expires: expires.transpose()? })
    }
}

const API_VERSIONS: [&str; 2] =
    ["client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1"];
/// How long a plugin may run. It usually calls an identity provider.
const RUN_TIMEOUT: Duration = Duration::from_secs(60);
/// Keeps the retries of all watches from calling the identity provider many times a second.
const RERUN_PAUSE: Duration = Duration::from_secs(5);
