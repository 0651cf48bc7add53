//! Credential plugins of a kubeconfig (`exec`): programs that print a token or a client
//! certificate.
//!
//! As in client-go, a credential is used until it expires or the API server answers 401. Invariant:
//! the output of the program appears in no message, because it is a secret.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_platform::http_client::client::HttpClient;
use tradewind_platform::http_client::dialer::HttpDialer;
use tradewind_platform::storage::text_file;

use super::connection;

/// The `exec` section of a user in a kubeconfig.
#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct ExecSettings {
    api_version: String,
    command: String,
    /// The plugin's arguments. They are untyped, because YAML parses some of them as numbers.
    args: Vec<Value>,
    env: Vec<ExecEnvVar>,
    install_hint: String,
    interactive_mode: String,
    provide_cluster_info: bool,
}

#[derive(Clone, Deserialize)]
struct ExecEnvVar {
    name: String,
    value: Value,
}

/// The JSON document that a plugin prints.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ExecCredential {
    kind: String,
    api_version: String,
    status: ExecCredentialStatus,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ExecCredentialStatus {
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
    expiration_timestamp: Option<String>,
}

/// Runs a credential plugin, and caches its latest result.
pub(super) struct ExecPlugin {
    command: PathBuf,
    settings: ExecSettings,
    /// The ExecCredential object that the program gets in `KUBERNETES_EXEC_INFO`.
    request: Value,
    /// The dialer for the API server. It is used with `server_ca` if the plugin returns a client
    /// certificate.
    dialer: HttpDialer,
    server_ca: Option<Vec<u8>>,
    /// Locked while the program runs, so that concurrent requests start it only once.
    last_run: Mutex<Option<PluginRun>>,
}

/// A token or client certificate from a plugin.
pub(super) struct PluginCredential {
    pub(super) token: Option<String>,
    /// An HTTP client that presents the client certificate, if there is one.
    pub(super) client: Option<HttpClient>,
    expires: Option<SystemTime>,
}

struct PluginRun {
    result: Result<Arc<PluginCredential>, String>,
    /// Until this time, the plugin is not run again after a failure or a 401.
    paused_until: Instant,
}

impl ExecPlugin {
    /// Validates the settings of a plugin. `folder` is the directory of the kubeconfig. `cluster`
    /// is passed to the plugin if `provideClusterInfo` is set.
    pub(super) fn new(
        settings: ExecSettings,
        folder: &Path,
        cluster: Value,
        dialer: HttpDialer,
        server_ca: Option<Vec<u8>>,
    ) -> Result<ExecPlugin, String> {
        let command = &settings.command;
        if command.is_empty() {
            return Err("exec.command is required".to_owned());
        }
        if !API_VERSIONS.contains(&settings.api_version.as_str()) {
            return Err(format!("exec.apiVersion must be {}", API_VERSIONS.join(" or ")));
        }
        if settings.interactive_mode == "Always" {
            return Err("exec.interactiveMode is Always, but sync has no terminal".to_owned());
        }

        let mut request = json!({
            "apiVersion": settings.api_version,
            "kind": "ExecCredential",
            "spec": { "interactive": false },
        });
        if settings.provide_cluster_info {
            request["spec"]["cluster"] = cluster;
        }

        // A name without a slash is looked up in PATH.
        let command = if command.contains('/') { folder.join(command) } else { command.into() };
        Ok(ExecPlugin { command, settings, request, dialer, server_ca, last_run: Mutex::new(None) })
    }

    /// Returns the cached credential, or runs the plugin if a new one is needed. `refused` is a
    /// credential that the server has just rejected with 401.
    pub(super) async fn credential(
        &self,
        refused: Option<&Arc<PluginCredential>>,
    ) -> Result<Arc<PluginCredential>, String> {
        let mut last_run = self.last_run.lock().await;
        if let Some(PluginRun { result, paused_until }) = &*last_run {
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
        let result = result.map_err(|why| format!("exec plugin {}: {why}", self.command.display()));

        let pause = if refused.is_some() || result.is_err() { RERUN_PAUSE } else { Duration::ZERO };
        *last_run =
            Some(PluginRun { result: result.clone(), paused_until: Instant::now() + pause });
        result
    }

    async fn run(&self) -> Result<PluginCredential, String> {
        let text = |value: &Value| value.as_str().map_or(value.to_string(), str::to_owned);
        let mut child = Command::new(&self.command)
            .args(self.settings.args.iter().map(text))
            .envs(self.settings.env.iter().map(|one| (&one.name, text(&one.value))))
            .env("KUBERNETES_EXEC_INFO", self.request.to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            // Show stderr to the user, because plugins print their errors and sign-in URLs there.
            .stderr(Stdio::inherit())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| {
                let hint = &self.settings.install_hint;
                format!("failed to start: {error}. {hint}").trim_end().to_owned()
            })?;

        let stdout = child.stdout.take().expect("stdout is piped");
        let run = async {
            tokio::try_join!(text_file::read_output(stdout, SMALL_FILE_BYTES), child.wait())
        };
        let outcome = tokio::time::timeout(RUN_TIMEOUT, run).await.map_err(|_| "timed out")?;
        let (output, status) = outcome.map_err(|error| error.to_string())?;
        if !status.success() {
            return Err(format!("command failed ({status})"));
        }

        self.parse(&output)
    }

    fn parse(&self, output: &[u8]) -> Result<PluginCredential, String> {
        let printed: ExecCredential = serde_json::from_slice(output).unwrap_or_default();
        let version = &self.settings.api_version;
        if printed.kind != "ExecCredential" || printed.api_version != *version {
            return Err(format!("output is not an ExecCredential with apiVersion {version}"));
        }

        let given = |text: Option<String>| text.filter(|text| !text.is_empty());
        let status = printed.status;
        let dialer = self.dialer.clone();
        let token = given(status.token);
        let client = match (given(status.client_certificate_data), given(status.client_key_data)) {
            (None, None) if token.is_some() => None,
            (Some(chain), Some(key)) => {
                let tls =
                    connection::tls(self.server_ca.as_deref(), Some((chain.into(), key.into())));
                let tls = Some(tls.map_err(|failure| failure.summary())?);
                Some(HttpClient::new(HttpDialer { tls, ..dialer }, connection::OPTIONS))
            }
            _ => {
                return Err(
                    "output must contain either a token or a client certificate and key".to_owned()
                );
            }
        };

        let expires = given(status.expiration_timestamp).map(|time| {
            let time = time.parse::<prost_types::Timestamp>().ok();
            let time = time.and_then(|time| SystemTime::try_from(time).ok());
            time.ok_or("expirationTimestamp is not a valid timestamp")
        });
        Ok(PluginCredential { token, client, expires: expires.transpose()? })
    }
}

const API_VERSIONS: [&str; 2] =
    ["client.authentication.k8s.io/v1", "client.authentication.k8s.io/v1beta1"];
/// How long a plugin may run. It usually calls an identity provider.
const RUN_TIMEOUT: Duration = Duration::from_mins(1);
/// The pause before a plugin runs again after a failure or a 401. Without it, retrying watches
/// would call the identity provider many times a second.
const RERUN_PAUSE: Duration = Duration::from_secs(5);
