//! The HTTPS client for a certificate authority. An order takes a dozen requests, each on a new
//! connection.

use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::RETRY_AFTER;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use instant_acme::{BodyWrapper, BytesResponse, Error};
use tradewind_model::lock::Locked;
use tradewind_platform::http_client::client::{HttpClient, HttpClientOptions};
use tradewind_platform::http_client::dialer::HttpDialer;

#[derive(Clone)]
pub(super) struct AuthorityClient {
    http: HttpClient,
    /// The `Retry-After` of the CA's last response, if that response was an error.
    wait: Arc<Mutex<Option<Duration>>>,
}

impl AuthorityClient {
    /// Creates a client that trusts the CAs in this PEM file, or else the public CAs.
    pub(super) fn new(authorities: Option<&Path>) -> Result<AuthorityClient, String> {
        let dialer = HttpDialer::external(authorities).map_err(|error| error.to_string())?;
        let http = HttpClient::new(dialer, HttpClientOptions::new(TIMEOUT));
        Ok(AuthorityClient { http, wait: Arc::default() })
    }

    /// Returns the `Retry-After` of the CA's last response, if that response was an error.
    pub(super) fn last_retry_after(&self) -> Option<Duration> {
        *self.wait.locked()
    }

    /// Returns the whole response, whatever its status.
    pub(super) async fn fetch(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        let host = request.uri().host().unwrap_or_default().to_owned();
        let response = self.http.fetch(request, MAX_RESPONSE_BYTES).await;
        let response = response.map_err(|why| Error::Other(format!("{host}: {why}").into()))?;
        self.record_retry_after(&response);
        Ok(response)
    }

    fn record_retry_after(&self, response: &Response<Bytes>) {
        let is_refusal = response.status().is_client_error() || response.status().is_server_error();
        let retry_after = if is_refusal { response.headers().get(RETRY_AFTER) } else { None };
        let wait = retry_after.and_then(|value| read_wait(value.to_str().ok()?, SystemTime::now()));
        *self.wait.locked() = wait;
    }
}

impl instant_acme::HttpClient for AuthorityClient {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let client = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let response = client.fetch(Request::from_parts(head, body.to_bytes())).await?;
            Ok(BytesResponse::from(response.map(Full::new)))
        })
    }
}

/// Parses a `Retry-After` value, which is a number of seconds or a date.
fn read_wait(text: &str, now: SystemTime) -> Option<Duration> {
    let text = text.trim();
    let seconds = text.parse().ok().map(Duration::from_secs);
    seconds.or_else(|| httpdate::parse_http_date(text).ok()?.duration_since(now).ok())
}

/// The time limit of a request, from connecting to the end of the response.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The size limit of a response. A certificate with its chain has only a few kilobytes.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn parses_retry_after_as_seconds_or_date() {
        let now = UNIX_EPOCH + Duration::from_secs(784_111_770);
        assert_eq!(read_wait("120", now), Some(Duration::from_mins(2)));
        let date = "Sun, 06 Nov 1994 08:49:37 GMT";
        assert_eq!(read_wait(date, now), Some(Duration::from_secs(7)));
        assert_eq!(read_wait("soon", now), None);
    }
}
