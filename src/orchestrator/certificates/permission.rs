//! Asks the operator's application (`--acme-ask`) whether a name may get a certificate on demand.
//!
//! Redirects are not followed: the 200 of a sign-in page would be taken for an agreement.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tower::BoxError;
use tradewind_platform::http_client::client::{HttpClient, HttpClientOptions};
use tradewind_platform::http_client::dialer::HttpDialer;

/// Requests `URL?domain=NAME`, and returns whether the application agrees. Returns `None` if it
/// does not answer.
pub(crate) async fn agrees(dialer: &HttpDialer, url: &str, name: &str) -> Option<bool> {
    match ask(dialer, url, name).await {
        Ok(status) => Some(status.is_success()),
        Err(error) => {
            tracing::warn!(url, name, %error, "request to the --acme-ask endpoint failed");
            None
        }
    }
}

async fn ask(dialer: &HttpDialer, url: &str, name: &str) -> Result<StatusCode, BoxError> {
    let between = if url.contains('?') { '&' } else { '?' };
    let name = utf8_percent_encode(name, NON_ALPHANUMERIC);
    let request = Request::get(format!("{url}{between}domain={name}")).body(Bytes::new())?;
    let client = HttpClient::new(dialer.clone(), HttpClientOptions::new(TIMEOUT));
    Ok(client.fetch(request, MAX_RESPONSE_BYTES).await?.status())
}

/// The time limit for the application's answer. It is short, because a client is waiting in its TLS
/// handshake.
const TIMEOUT: Duration = Duration::from_secs(2);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
