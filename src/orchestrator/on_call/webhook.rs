//! The webhook of `--notify`. Its path and its credentials are secret, so errors name only its
//! host.

use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER, USER_AGENT};
use serde_json::Value;
use tradewind_platform::http_client::client::{HttpClient, HttpClientOptions};
use tradewind_platform::http_client::dialer::HttpDialer;
use tradewind_platform::http_client::service_url::ServiceUrl;

use super::message::MessageFormat;

/// The timeout of a delivery. Orchestrators take turns to send, and a delivery must end within one
/// turn so that the next orchestrator knows its result.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// The longest `Retry-After` that is obeyed. It is limited because no errors are reported during
/// the pause.
const MAX_RETRY_AFTER: Duration = Duration::from_mins(2);
/// The default for how long an error that is not urgent has to last before it is posted.
pub(super) const DEFAULT_DELAY: Duration = Duration::from_mins(10);

/// Where notifications are posted.
#[derive(Clone)]
pub struct Webhook {
    pub url: ServiceUrl,
    pub dialer: HttpDialer,
    pub format: MessageFormat,
    /// For how long an error that is not urgent has to last before it is posted.
    pub delay: Duration,
}

/// The receiver has not confirmed a message.
#[derive(Clone, Debug, thiserror::Error)]
#[error("failed to deliver notifications to {origin}: {why}")]
pub(crate) struct Undelivered {
    origin: String,
    why: String,
    /// The delay that the receiver has requested, measured from the start of the failed attempt.
    pub(super) retry_after: Duration,
}

impl Undelivered {
    pub(crate) const NEXT: &str =
        "check the --notify URL, and set HTTPS_PROXY or --notify-ca if required";
}

impl Webhook {
    /// A receiver with the format that its URL suggests, and the default delay.
    pub fn new(url: ServiceUrl, dialer: HttpDialer) -> Webhook {
        Webhook { format: MessageFormat::of_url(&url), url, dialer, delay: DEFAULT_DELAY }
    }

    /// Posts one message. Errors do not include the response's body, because it may repeat the
    /// URL's secret path.
    pub(super) async fn post(&self, message: &Value) -> Result<(), Undelivered> {
        let ServiceUrl { origin, path, authorization } = &self.url;
        let undelivered =
            |why: String| Undelivered { origin: origin.clone(), why, retry_after: Duration::ZERO };

        let mut request = Request::post(format!("{origin}{path}"))
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, "tradewind");
        if let Some(authorization) = authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request.body(Bytes::from(message.to_string()));
        let request = request.map_err(|error| undelivered(error.to_string()))?;
        let client = HttpClient::new(self.dialer.clone(), HttpClientOptions::new(RESPONSE_TIMEOUT));

        let begun = Instant::now();
        match client.send(request).await {
            Ok(response) if response.status().is_success() => Ok(()),
            Ok(response) => Err(Undelivered {
                retry_after: retry_after(response.headers())
                    .map_or(Duration::ZERO, |it| begun.elapsed() + it),
                ..undelivered(format!("it responded with {}", response.status()))
            }),
            Err(error) => Err(undelivered(error.to_string())),
        }
    }
}

/// Parses `Retry-After`, which is a date or a number of seconds.
///
/// For a URL without an API version, Discord sends milliseconds there. Its own header is always in
/// seconds, so the shorter of the two delays applies.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let standard = delay(headers.get(RETRY_AFTER)?)?;
    let of_discord = headers.get("x-ratelimit-reset-after").and_then(delay);
    Some(standard.min(of_discord.unwrap_or(standard)).min(MAX_RETRY_AFTER))
}

fn delay(value: &HeaderValue) -> Option<Duration> {
    let text = value.to_str().ok()?;
    match text.parse() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn webhook_retry_after_is_capped_at_two_minutes() {
        for (value, expected) in [
            ("30", Some(30.0)),
            ("1.5", Some(1.5)),
            ("-1", None),
            ("soon", None),
            ("Fri, 31 Dec 9999 23:59:59 GMT", Some(120.0)),
        ] {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, value.parse().unwrap())]);
            assert_eq!(retry_after(&headers).map(|it| it.as_secs_f64()), expected, "{value}");
        }
    }

    #[test]
    fn discord_retry_after_in_milliseconds_is_not_read_as_seconds() {
        let mut headers = HeaderMap::from_iter([(RETRY_AFTER, 2_000.into())]);
        headers.insert("x-ratelimit-reset-after", 2.into());
        assert_eq!(retry_after(&headers), Some(Duration::from_secs(2)));
    }
}
