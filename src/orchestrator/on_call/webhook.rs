//! The receiver of `--notify`. Its path and its credentials are secret, so errors name only its host.

use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use serde_json::Value;
use tradewind_platform::http_client::client::{HttpClient, Options};
use tradewind_platform::http_client::dialer::Dialer;
use tradewind_platform::http_client::service_url::ServiceUrl;

/// Shorter than an orchestrator's turn, so that the next one knows the result.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// Where notifications are posted.
#[derive(Clone)]
pub struct Webhook {
    pub url: ServiceUrl,
    pub dialer: Dialer,
}

/// The receiver has not confirmed a message.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{origin} does not accept notifications: {why}")]
pub(crate) struct Undelivered {
    origin: String,
    why: String,
}

impl Undelivered {
    pub(crate) const NEXT: &str =
        "check the URL of --notify, and HTTPS_PROXY or --notify-ca if it needs them";
}

impl Webhook {
    /// Posts one message. The response's body is not shown, because it may repeat the path.
    pub(super) async fn post(&self, message: &Value) -> Result<(), Undelivered> {
        let ServiceUrl { origin, path, authorization } = &self.url;
        let undelivered = |why: String| Undelivered { origin: origin.clone(), why };
        let mut request = Request::post(format!("{origin}{path}"))
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, "tradewind");
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request.body(Bytes::from(message.to_string()));
        let request = request.map_err(|error| undelivered(error.to_string()))?;
        let client = HttpClient::new(self.dialer.clone(), Options::new(RESPONSE_TIMEOUT));
        match client.send(request).await {
            Ok(response) if response.status().is_success() => Ok(()),
            Ok(response) => Err(undelivered(format!("it responded {}", response.status()))),
            Err(error) => Err(undelivered(error.to_string())),
        }
    }
}
