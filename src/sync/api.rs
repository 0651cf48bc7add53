//! A small client for servers that answer with JSON: the Docker daemon, and the API server of
//! Kubernetes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tower::BoxError;
use tradewind_model::limits::SMALL_FILE_BYTES;
use tradewind_platform::http_client::client::HttpClient;
use tradewind_platform::http_client::dialer::HttpDialer;
use tradewind_platform::http_client::whole_body;
use tradewind_platform::storage::text_file;

use super::connection::{OPTIONS, TIMEOUT};
use super::exec_plugin::{ExecPlugin, PluginCredential};

/// A client for one JSON API server, with its credentials.
#[derive(Clone)]
pub struct Api {
    client: HttpClient,
    /// The bearer token. It is read again for each request, because Kubernetes rotates service
    /// account tokens.
    token: TokenSource,
    /// Further headers of every request, such as those for impersonation.
    pub(super) headers: HeaderMap,
    /// The base URL of all requests. It includes a path if several clusters are behind one server.
    base: String,
    /// Whether Kubernetes is asked to send only the metadata of objects.
    omits_content: bool,
}

/// Where the bearer token comes from.
#[derive(Clone, Default)]
pub(super) enum TokenSource {
    #[default]
    None,
    Text(String),
    File(PathBuf),
    /// An `exec` plugin provides a token or a client certificate.
    Plugin(Arc<ExecPlugin>),
}

/// The error for a request that was refused or received no response.
#[derive(Clone, Debug, PartialEq)]
pub struct ApiRequestError {
    /// The status of the error response, if there was one.
    pub status: Option<StatusCode>,
    pub why: String,
    /// Whether the request was never sent, because the kubeconfig's `exec` plugin provided no
    /// credential.
    pub(super) is_of_plugin: bool,
    /// How long the server asks clients to wait.
    pub(super) retry_after: Option<Duration>,
}

/// The body of an error response from Docker or Kubernetes.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ErrorBody {
    pub(super) code: u16,
    pub(super) message: String,
}

impl Api {
    pub(super) fn new(dialer: HttpDialer, base: String, token: TokenSource) -> Api {
        let agent = HeaderValue::from_static(concat!("tradewind/", env!("CARGO_PKG_VERSION")));
        let headers = HeaderMap::from_iter([(USER_AGENT, agent)]);
        Api { client: HttpClient::new(dialer, OPTIONS), token, headers, base, omits_content: false }
    }

    /// A client whose lists and watches of Kubernetes objects contain only their metadata.
    pub(super) fn for_metadata(&self) -> Api {
        Api { omits_content: true, ..self.clone() }
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiRequestError> {
        self.json(Method::GET, path, None).await
    }

    /// Updates an object with a JSON merge patch (RFC 7396).
    pub async fn patch(&self, path: &str, change: &Value) -> Result<Value, ApiRequestError> {
        self.json(Method::PATCH, path, Some(change)).await
    }

    /// Creates an object, or replaces the fields that this function has written before (server-side apply).
    pub(super) async fn apply(&self, path: &str, object: &Value) -> Result<(), ApiRequestError> {
        self.patch(&format!("{path}{APPLY_QUERY}"), object).await.map(drop)
    }

    /// Deletes an object, unless it has been replaced by an object with a different `uid`.
    pub(super) async fn delete(&self, path: &str, uid: &str) -> Result<Value, ApiRequestError> {
        let options = serde_json::json!({ "preconditions": { "uid": uid } });
        self.json(Method::DELETE, path, Some(&options)).await
    }

    pub(super) async fn post(&self, path: &str, object: &Value) -> Result<Value, ApiRequestError> {
        self.json(Method::POST, path, Some(object)).await
    }

    async fn json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, ApiRequestError> {
        let body = self.send(method, path, body).await?;
        let bytes = read(body, MAX_DOCUMENT_BYTES).await.map_err(lost(path))?;
        serde_json::from_slice(&bytes).map_err(lost(path))
    }

    /// Opens a stream of newline-delimited JSON documents.
    pub(super) async fn lines(&self, path: &str) -> Result<Lines, ApiRequestError> {
        Ok(Lines { body: self.send(Method::GET, path, None).await?, read: BytesMut::new() })
    }

    /// Sends a request, and returns the body of a successful response. With an `exec` plugin, a 401
    /// is retried once with a fresh credential.
    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Incoming, ApiRequestError> {
        let request = self.request(method, path, body)?;
        let TokenSource::Plugin(plugin) = &self.token else {
            let token = self.token.read().map_err(lost(path))?;
            return exchange(&self.client, request, token.as_deref(), path).await;
        };

        let first = plugin.credential(None).await.map_err(ApiRequestError::by_plugin)?;
        match self.send_as(&first, request.clone(), path).await {
            Err(refused) if refused.status == Some(StatusCode::UNAUTHORIZED) => {
                let second =
                    plugin.credential(Some(&first)).await.map_err(ApiRequestError::by_plugin)?;
                self.send_as(&second, request, path).await
            }
            result => result,
        }
    }

    async fn send_as(
        &self,
        credential: &PluginCredential,
        request: Request<Bytes>,
        path: &str,
    ) -> Result<Incoming, ApiRequestError> {
        let client = credential.client.as_ref().unwrap_or(&self.client);
        exchange(client, request, credential.token.as_deref(), path).await
    }

    fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Request<Bytes>, ApiRequestError> {
        // Choose the media types, by which Kubernetes selects metadata and the kind of patch.
        let accept = if !self.omits_content {
            "application/json"
        } else if path.contains("watch=1") {
            "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
        } else {
            "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
        };
        let content_type = if path.ends_with(APPLY_QUERY) {
            "application/apply-patch+yaml"
        } else if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };

        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.base))
            .header(ACCEPT, accept);
        if body.is_some() {
            request = request.header(CONTENT_TYPE, content_type);
        }

        let bytes = body.map_or_else(Bytes::new, |body| Bytes::from(body.to_string()));
        let mut request = request.body(bytes).map_err(lost(path))?;
        request.headers_mut().extend(self.headers.clone());
        Ok(request)
    }
}

async fn exchange(
    client: &HttpClient,
    mut request: Request<Bytes>,
    token: Option<&str>,
    path: &str,
) -> Result<Incoming, ApiRequestError> {
    if let Some(token) = token {
        let value =
            HeaderValue::from_bytes(format!("Bearer {token}").as_bytes()).map_err(lost(path))?;
        request.headers_mut().insert(AUTHORIZATION, value);
    }

    let (head, body) = client.send(request).await.map_err(lost(path))?.into_parts();
    if head.status.is_success() {
        return Ok(body);
    }

    // The status is reported even if the body with the message cannot be read.
    let refused =
        refusal(path, head.status, &read(body, MAX_ERROR_BYTES).await.unwrap_or_default());
    let seconds = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    Err(ApiRequestError { retry_after: seconds.map(Duration::from_secs), ..refused })
}

async fn read(body: Incoming, max_bytes: usize) -> Result<Bytes, BoxError> {
    tokio::time::timeout(TIMEOUT, whole_body::read(body, max_bytes)).await?
}

fn lost<E: std::fmt::Display>(path: &str) -> impl Fn(E) -> ApiRequestError {
    // The query is left out, because it can be so long that it hides the cause of the error.
    let path = path.split_once('?').map_or(path, |(path, _)| path);
    move |error| ApiRequestError::lost(format!("{path}: {error}"))
}

/// Builds the error for an unsuccessful response, using the message in its body.
fn refusal(path: &str, status: StatusCode, body: &[u8]) -> ApiRequestError {
    let ErrorBody { message, .. } = serde_json::from_slice(body).unwrap_or_default();
    ApiRequestError {
        status: Some(status),
        ..ApiRequestError::lost(format!("{path}: {status}: {message}"))
    }
}

impl TokenSource {
    fn read(&self) -> std::io::Result<Option<String>> {
        match self {
            TokenSource::None | TokenSource::Plugin(_) => Ok(None),
            TokenSource::Text(text) => Ok(Some(text.clone())),
            TokenSource::File(path) => {
                Ok(Some(text_file::read(path, SMALL_FILE_BYTES)?.trim().to_owned()))
            }
        }
    }
}

impl ApiRequestError {
    pub(super) fn lost(why: impl Into<String>) -> ApiRequestError {
        ApiRequestError { status: None, why: why.into(), is_of_plugin: false, retry_after: None }
    }

    pub(super) fn is_forbidden(&self) -> bool {
        self.status == Some(StatusCode::FORBIDDEN)
    }

    /// Whether further requests are pointless for now: the server is unreachable or overloaded.
    pub(super) fn affects_all(&self) -> bool {
        matches!(self.status, None | Some(StatusCode::TOO_MANY_REQUESTS))
    }

    fn by_plugin(why: String) -> ApiRequestError {
        ApiRequestError { is_of_plugin: true, ..ApiRequestError::lost(why) }
    }
}

/// A stream of newline-delimited JSON documents.
pub(super) struct Lines {
    body: Incoming,
    read: BytesMut,
}

impl Lines {
    /// Returns the next document, or `None` at the end of the stream. This method is cancel safe.
    pub(super) async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, ApiRequestError> {
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.read) {
                let line = self.read.split_to(end + 1);
                if line.trim_ascii().is_empty() {
                    continue;
                }
                let read = serde_json::from_slice(&line);
                return read.map(Some).map_err(|error| ApiRequestError::lost(error.to_string()));
            }

            if self.read.len() > MAX_DOCUMENT_BYTES {
                return Err(ApiRequestError::lost("response line too long"));
            }
            match self.body.frame().await {
                Some(Ok(frame)) => {
                    self.read.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
                }
                Some(Err(error)) => return Err(ApiRequestError::lost(error.to_string())),
                None => return Ok(None),
            }
        }
    }
}

/// The size limit of a document, which must fit the list of all objects of one kind.
const MAX_DOCUMENT_BYTES: usize = 256 << 20;

/// The query of a server-side apply.
const APPLY_QUERY: &str = "?fieldManager=tradewind&force=true";
/// The size limit for the body of an error response.
const MAX_ERROR_BYTES: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::lost;

    #[test]
    fn connection_error_omits_query_string() {
        assert_eq!(lost("/events?filters=%7B%22")("refused").why, "/events: refused");
        assert_eq!(lost("/version")("refused").why, "/version: refused");
    }
}
