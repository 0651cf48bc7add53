//! A small client for servers that answer with JSON: the Docker daemon, and the API server of
//! Kubernetes.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tower::BoxError;
use tradewind_platform::http_client::client::HttpClient;
use tradewind_platform::http_client::dialer::Dialer;

use super::connection::{OPTIONS, TIMEOUT};
use super::exec_plugin::{Credential, ExecPlugin};

/// A server, and how to authenticate there.
#[derive(Clone)]
pub(crate) struct Api {
    client: HttpClient,
    /// A token, read anew for each request: Kubernetes replaces those of service accounts.
    token: Token,
    /// Further headers of every request, such as those for impersonation.
    pub(super) headers: HeaderMap,
    /// The URL before each path. It has a path itself for clusters behind a common server.
    base: String,
    /// Whether Kubernetes is asked to send only the metadata of objects.
    omits_content: bool,
}

/// Where the bearer token comes from.
#[derive(Clone, Default)]
pub(super) enum Token {
    #[default]
    None,
    Text(String),
    File(PathBuf),
    /// A program prints it, or prints a client certificate instead.
    Plugin(Arc<ExecPlugin>),
}

/// A request that was not answered, or refused.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Refused {
    /// None where no answer came.
    pub(crate) status: Option<StatusCode>,
    pub(crate) why: String,
    /// No request was sent, because the kubeconfig's `exec` plugin gave no credential.
    pub(super) is_of_plugin: bool,
    /// How long the server asks clients to wait.
    pub(super) retry_after: Option<Duration>,
}

/// How both servers describe an error.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ErrorBody {
    pub(super) code: u16,
    pub(super) message: String,
}

impl Api {
    pub(super) fn new(dialer: Dialer, base: String, token: Token) -> Api {
        let agent = HeaderValue::from_static(concat!("tradewind/", env!("CARGO_PKG_VERSION")));
        let headers = HeaderMap::from_iter([(USER_AGENT, agent)]);
        Api { client: HttpClient::new(dialer, OPTIONS), token, headers, base, omits_content: false }
    }

    /// A client whose lists and watches of Kubernetes objects contain only their metadata.
    pub(super) fn for_metadata(&self) -> Api {
        Api { omits_content: true, ..self.clone() }
    }

    /// GET a document.
    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Refused> {
        self.json(Method::GET, path, None).await
    }

    /// Changes a part of an object: a merge patch (RFC 7396).
    pub(crate) async fn patch(&self, path: &str, change: &Value) -> Result<Value, Refused> {
        self.json(Method::PATCH, path, Some(change)).await
    }

    /// Creates an object, or replaces the fields that this function has written before (server-side apply).
    pub(super) async fn apply(&self, path: &str, object: &Value) -> Result<(), Refused> {
        self.patch(&format!("{path}{APPLY}"), object).await.map(drop)
    }

    /// Deletes an object, unless another one has taken its name.
    pub(super) async fn delete(&self, path: &str, uid: &str) -> Result<Value, Refused> {
        let options = serde_json::json!({ "preconditions": { "uid": uid } });
        self.json(Method::DELETE, path, Some(&options)).await
    }

    /// Creates an object.
    pub(super) async fn post(&self, path: &str, object: &Value) -> Result<Value, Refused> {
        self.json(Method::POST, path, Some(object)).await
    }

    async fn json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, Refused> {
        let body = self.send(method, path, body).await?;
        let bytes = read(body, MAX_DOCUMENT_BYTES).await.map_err(lost(path))?;
        serde_json::from_slice(&bytes).map_err(lost(path))
    }

    /// Follows documents as the server writes them, one on each line.
    pub(super) async fn lines(&self, path: &str) -> Result<Lines, Refused> {
        Ok(Lines { body: self.send(Method::GET, path, None).await?, read: BytesMut::new() })
    }

    /// Returns the body of a successful response. After a 401, it tries a new credential of the
    /// plugin.
    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Incoming, Refused> {
        let request = self.request(method, path, body)?;
        let Token::Plugin(plugin) = &self.token else {
            let token = self.token.read().map_err(lost(path))?;
            return exchange(&self.client, request, token.as_deref(), path).await;
        };
        let first = plugin.credential(None).await.map_err(Refused::by_plugin)?;
        match self.send_as(&first, request.clone(), path).await {
            Err(refused) if refused.status == Some(StatusCode::UNAUTHORIZED) => {
                let second = plugin.credential(Some(&first)).await.map_err(Refused::by_plugin)?;
                self.send_as(&second, request, path).await
            }
            result => result,
        }
    }

    async fn send_as(
        &self,
        credential: &Credential,
        request: Request<Bytes>,
        path: &str,
    ) -> Result<Incoming, Refused> {
        let client = credential.client.as_ref().unwrap_or(&self.client);
        exchange(client, request, credential.token.as_deref(), path).await
    }

    fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Request<Bytes>, Refused> {
        let accept = if !self.omits_content {
            "application/json"
        } else if path.contains("watch=1") {
            "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
        } else {
            "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
        };
        let content_type = if path.ends_with(APPLY) {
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
) -> Result<Incoming, Refused> {
    if let Some(token) = token {
        let value = HeaderValue::try_from(format!("Bearer {token}")).map_err(lost(path))?;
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
    Err(Refused { retry_after: seconds.map(Duration::from_secs), ..refused })
}

async fn read(body: Incoming, max_bytes: usize) -> Result<Bytes, BoxError> {
    let collected = tokio::time::timeout(TIMEOUT, Limited::new(body, max_bytes).collect()).await;
    Ok(collected??.to_bytes())
}

fn lost<E: std::fmt::Display>(path: &str) -> impl Fn(E) -> Refused {
    // An encoded query can be so long that it hides the cause.
    let path = path.split_once('?').map_or(path, |(path, _)| path);
    move |error| Refused::lost(format!("{path}: {error}"))
}

/// The error for a response that is no success, with the message in its body.
fn refusal(path: &str, status: StatusCode, body: &[u8]) -> Refused {
    let ErrorBody { message, .. } = serde_json::from_slice(body).unwrap_or_default();
    Refused { status: Some(status), ..Refused::lost(format!("{path}: {status}: {message}")) }
}

impl Token {
    fn read(&self) -> std::io::Result<Option<String>> {
        match self {
            Token::None | Token::Plugin(_) => Ok(None),
            Token::Text(text) => Ok(Some(text.clone())),
            Token::File(path) => Ok(Some(std::fs::read_to_string(path)?.trim().to_owned())),
        }
    }
}

impl Refused {
    pub(super) fn lost(why: impl Into<String>) -> Refused {
        Refused { status: None, why: why.into(), is_of_plugin: false, retry_after: None }
    }

    pub(super) fn is_forbidden(&self) -> bool {
        self.status == Some(StatusCode::FORBIDDEN)
    }

    /// Whether further requests are pointless for now: the server is unreachable or overloaded.
    pub(super) fn affects_all(&self) -> bool {
        matches!(self.status, None | Some(StatusCode::TOO_MANY_REQUESTS))
    }

    fn by_plugin(why: String) -> Refused {
        Refused { is_of_plugin: true, ..Refused::lost(why) }
    }
}

/// Documents that arrive one after another.
pub(super) struct Lines {
    body: Incoming,
    read: BytesMut,
}

impl Lines {
    /// The next one; none when the server has ended. Nothing is lost where this is dropped before.
    pub(super) async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Refused> {
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.read) {
                let line = self.read.split_to(end + 1);
                if line.trim_ascii().is_empty() {
                    continue;
                }
                let read = serde_json::from_slice(&line);
                return read.map(Some).map_err(|error| Refused::lost(error.to_string()));
            }
            if self.read.len() > MAX_DOCUMENT_BYTES {
                return Err(Refused::lost("a line is too long"));
            }
            match self.body.frame().await {
                Some(Ok(frame)) => {
                    self.read.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
                }
                Some(Err(error)) => return Err(Refused::lost(error.to_string())),
                None => return Ok(None),
            }
        }
    }
}

/// The largest document: a list of all objects of a kind.
const MAX_DOCUMENT_BYTES: usize = 256 << 20;

/// The query of a server-side apply.
const APPLY: &str = "?fieldManager=tradewind&force=true";
/// The largest error that is read.
const MAX_ERROR_BYTES: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::lost;

    #[test]
    fn the_error_of_a_lost_connection_has_the_path_without_its_query() {
        assert_eq!(lost("/events?filters=%7B%22")("refused").why, "/events: refused");
        assert_eq!(lost("/version")("refused").why, "/version: refused");
    }
}
