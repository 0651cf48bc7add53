//! Sends requests over the connections of a connector. Every call has a timeout.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http::header::LOCATION;
use http::uri::Scheme;
use http::{Method, Request, Response, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::Connect;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::time::timeout;
use tower::BoxError;

use super::dialer::HttpDialer;
use super::whole_body;

/// An HTTP client. Its clones share their connections.
#[derive(Clone)]
pub struct HttpClient<C = HttpDialer> {
    pool: Client<C, Full<Bytes>>,
    options: HttpClientOptions,
}

#[derive(Clone, Copy)]
pub struct HttpClientOptions {
    /// The timeout for a whole call, including connection setup and redirects.
    pub timeout: Duration,
    /// How many connections to each server stay open for later requests.
    pub idle_connections: usize,
    /// Whether redirects of GET requests are followed: within the origin, and from HTTP to HTTPS on
    /// the same host.
    pub follows_redirects: bool,
}

/// Why an HTTP call failed. The server may still have processed the request.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("timed out waiting for a response")]
    Timeout,
    #[error("too many redirects (more than {MAX_REDIRECTS})")]
    TooManyRedirects,
    /// The connection failed, or the response is malformed or too large.
    #[error("{}", root_cause(.0.as_ref()))]
    Failed(#[source] BoxError),
}

impl HttpClientOptions {
    /// Creates options that use a new connection for each request and follow no redirects.
    pub fn new(timeout: Duration) -> HttpClientOptions {
        HttpClientOptions { timeout, idle_connections: 0, follows_redirects: false }
    }
}

impl<C: Connect + Clone + Send + Sync + 'static> HttpClient<C> {
    pub fn new(connector: C, options: HttpClientOptions) -> HttpClient<C> {
        let pool = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(options.idle_connections)
            .build(connector);
        HttpClient { pool, options }
    }

    /// Returns the whole response, whatever its status. The timeout includes the body.
    pub async fn fetch(
        &self,
        request: Request<Bytes>,
        max_bytes: usize,
    ) -> Result<Response<Bytes>, HttpError> {
        let call = async {
            let (head, body) = self.follow(request).await?.into_parts();
            let body = whole_body::read(body, max_bytes).await.map_err(HttpError::Failed)?;
            Ok(Response::from_parts(head, body))
        };
        timeout(self.options.timeout, call).await.map_err(|_| HttpError::Timeout)?
    }

    /// Returns the response as soon as its head has arrived. The caller must limit the body's size
    /// and duration.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Incoming>, HttpError> {
        timeout(self.options.timeout, self.follow(request)).await.map_err(|_| HttpError::Timeout)?
    }

    async fn follow(&self, mut request: Request<Bytes>) -> Result<Response<Incoming>, HttpError> {
        let follows = self.options.follows_redirects && request.method() == Method::GET;

        for _ in 0..=MAX_REDIRECTS {
            let response = self.pool.request(request.clone().map(Full::new)).await;
            let response = response.map_err(|error| HttpError::Failed(error.into()))?;

            let next = if follows { redirect(request.uri(), &response) } else { None };
            let Some(next) = next else { return Ok(response) };
            *request.uri_mut() = next;
        }

        Err(HttpError::TooManyRedirects)
    }
}

/// Returns the innermost cause of an error, which is more informative than the wrappers of hyper
/// and tonic.
pub fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

/// The URL that a response redirects to, if the redirect may be followed.
fn redirect(from: &Uri, response: &Response<Incoming>) -> Option<Uri> {
    if !REDIRECT_STATUSES.contains(&response.status().as_u16()) {
        return None;
    }

    let location = response.headers().get(LOCATION)?.to_str().ok()?;
    let base = from.to_string();
    let base = fluent_uri::Uri::parse(base.as_str()).ok()?;
    let url = fluent_uri::UriRef::parse(location).ok()?.resolve_against(&base).ok()?;
    let url: Uri = url.as_str().parse().ok()?;

    let is_same_host = url.host()?.eq_ignore_ascii_case(from.host()?);
    let is_same_port = url.scheme() == from.scheme() && port(&url) == port(from);
    let is_upgrade = !is_https(from) && is_https(&url);
    (is_same_host && (is_same_port || is_upgrade)).then_some(url)
}

fn is_https(url: &Uri) -> bool {
    url.scheme() == Some(&Scheme::HTTPS)
}

fn port(url: &Uri) -> u16 {
    url.port_u16().unwrap_or(if is_https(url) { 443 } else { 80 })
}

/// The statuses that a client may follow by itself (RFC 9110, section 15.4).
const REDIRECT_STATUSES: [u16; 5] = [301, 302, 303, 307, 308];
const MAX_REDIRECTS: usize = 5;
/// How long an unused connection stays open.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);
