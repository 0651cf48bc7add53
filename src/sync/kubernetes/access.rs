//! Where the API server is and how to authenticate: a kubeconfig, or the service account of a pod.

use std::path::Path;
use std::time::Duration;

use http::StatusCode;
use tokio::time::{sleep, timeout};
use tradewind_client::failure::CommandFailure;
use tradewind_platform::http_client::dialer::HttpDialer;

use super::kubeconfig;
use crate::api::{Api, ApiRequestError, TokenSource};
use crate::connection;

/// The directory in which a pod finds the credentials of its service account.
const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// How long to wait for a starting API server. The wait is bounded, because some servers never
/// report that they are ready.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Finds the API server. It tries the given kubeconfig, then the cluster that this process runs in,
/// and then `~/.kube/config`.
pub fn find(kubeconfig: Option<&Path>) -> Result<Api, CommandFailure> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    if let Some(path) = kubeconfig {
        return kubeconfig::api(path);
    }

    // Inside a pod, use its service account.
    if let Some(host) = variable("KUBERNETES_SERVICE_HOST")
        && let Some(port) = variable("KUBERNETES_SERVICE_PORT")
    {
        let port: u16 = port.parse().map_err(|_| {
            CommandFailure::usage("KUBERNETES_SERVICE_PORT is not a valid port number")
        })?;

        let account = Path::new(SERVICE_ACCOUNT_DIR);
        let server_ca = kubeconfig::read(&account.join("ca.crt"))?;
        let dialer = HttpDialer {
            tls: Some(connection::tls(Some(&server_ca), None)?),
            ..HttpDialer::default()
        };
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let token = TokenSource::File(account.join("token"));
        return Ok(Api::new(dialer, format!("https://{host}:{port}"), token));
    }

    let home = variable("HOME").map(|home| Path::new(&home).join(".kube/config"));
    match home.filter(|path| path.exists()) {
        Some(path) => kubeconfig::api(&path),
        None => Err(CommandFailure::usage("no Kubernetes cluster configured")
            .next("pass --kubeconfig FILE")),
    }
}

/// Waits until the API server is ready, for at most `START_TIMEOUT`. The server answers every
/// request with 403 until it has loaded its roles, so only a later 403 indicates a missing
/// permission.
pub(super) async fn wait_until_started(api: &Api) {
    let is_starting = |it: StatusCode| it == StatusCode::FORBIDDEN || it.is_server_error();
    let started = async {
        while api.lines("/readyz").await.is_err_and(|it| it.status.is_some_and(is_starting)) {
            sleep(POLL_INTERVAL).await;
        }
    };
    drop(timeout(START_TIMEOUT, started).await);
}

/// Converts a failed request to the API server into a `CommandFailure`, with advice that fits the cause.
pub(super) fn failure(what: &str, refused: &ApiRequestError) -> CommandFailure {
    let next = match refused.status {
        _ if refused.is_of_plugin => {
            "check that the kubeconfig's exec plugin is installed and signed in: run `kubectl get \
             namespace kube-system` as the `sync` user. The plugin's output is in the `sync` log"
        }
        Some(StatusCode::UNAUTHORIZED) => {
            "renew the kubeconfig or service account credentials, then restart `sync`"
        }
        Some(StatusCode::FORBIDDEN) => {
            "grant the account the role described in docs/guides/kubernetes.md#permissions"
        }
        _ => {
            "check that the API server is healthy and reachable from `sync`: kubectl get --raw \
             /readyz"
        }
    };

    CommandFailure::failed(what).evidence(refused.why.clone()).next(next)
}
