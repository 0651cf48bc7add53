//! An HTTP client for a node's peer port and the demo's control port.

use std::error::Error;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderName, Method, Request, StatusCode};
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tradewind_control::connect::connector::Connector;
use tradewind_control::messages::problem_document::ProblemDocument;
use tradewind_identity::grant::Grant;
use tradewind_identity::stream::is_other_cluster;
use tradewind_platform::http_client::client::{HttpClient, HttpClientOptions};

use super::bearer::Bearer;
use super::credential::{after_refusal, connector};
use super::failure::CommandFailure;
use super::output;

/// A client of one server.
#[derive(Clone)]
pub struct Http {
    client: HttpClient<Connector>,
    base: String,
    token: Bearer,
}

pub struct HttpResponse {
    pub status: StatusCode,
    pub body: Bytes,
}

impl Http {
    /// Creates a client for the server at `base`, which has the form `http://HOST:PORT`.
    pub fn new(base: &str, token: Option<&str>) -> Http {
        let options =
            HttpClientOptions { idle_connections: usize::MAX, ..HttpClientOptions::new(TIMEOUT) };
        Http {
            client: HttpClient::new(connector(token), options),
            base: without_scheme_of_tls(base.trim_end_matches('/'), token),
            token: Bearer::new(token),
        }
    }

    /// Creates a client that shares another client's token, including later replacements.
    pub(super) fn sharing(base: &str, token: &Bearer) -> Http {
        Http { token: token.clone(), ..Http::new(base, token.current().as_deref()) }
    }

    /// Sends a request and returns the response, whatever its status.
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<HttpResponse, CommandFailure> {
        self.exchange(method, path, body, Vec::new()).await
    }

    async fn exchange(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        headers: Vec<(HeaderName, String)>,
    ) -> Result<HttpResponse, CommandFailure> {
        let request = self.request(method, path, body, headers)?;
        let response = self.client.fetch(request, MAX_RESPONSE_BYTES).await;
        let response = response.map_err(|error| self.unreachable(&error))?;
        Ok(HttpResponse { status: response.status(), body: response.into_body() })
    }

    /// Calls `handle` with the JSON data of each server-sent event, until the stream ends.
    pub async fn events(
        &self,
        path: &str,
        mut handle: impl FnMut(Value),
    ) -> Result<(), CommandFailure> {
        let request = self.request(Method::GET, path, None, Vec::new())?;
        let response = self.client.send(request).await;
        let response = response.map_err(|error| self.unreachable(&error))?;
        if !response.status().is_success() {
            let base = &self.base;
            let status = response.status();
            let failure = CommandFailure::failed(format!("{base}{path} returned {status}"));
            return Err(self.with_next_step(failure, status));
        }

        // Split the stream into lines, and pass on the JSON of each `data:` line.
        let mut body = response.into_body();
        let mut text = Vec::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| self.unreachable(&error))?;
            text.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));

            while let Some(end) = text.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = text.drain(..=end).collect();
                let data = line.strip_prefix(b"data: ");
                if let Some(Ok(value)) = data.map(serde_json::from_slice) {
                    handle(value);
                }
            }

            if text.len() > MAX_LINE_BYTES {
                return Err(self.unreachable(&io::Error::other("response line too long")));
            }
        }

        Ok(())
    }

    fn with_next_step(&self, failure: CommandFailure, status: StatusCode) -> CommandFailure {
        if status == StatusCode::UNAUTHORIZED {
            failure.next(after_refusal(self.token.current().as_deref()))
        } else {
            failure
        }
    }

    fn unreachable(&self, error: &(dyn Error + 'static)) -> CommandFailure {
        let cause = format!("failed to connect to {}", self.base);
        let next = if is_other_cluster(error) {
            format!(
                "check the address and the token. A provisional node has no fleet certificate yet; \
                 to check the node's state, run: curl '{}/readyz?verbose'",
                self.base
            )
        } else {
            PEER_PORT_ADVICE.to_owned()
        };

        CommandFailure::failed(cause).evidence(error.to_string()).next(next)
    }

    fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        headers: Vec<(HeaderName, String)>,
    ) -> Result<Request<Bytes>, CommandFailure> {
        check_url(&self.base, "http://HOST:7500")?;

        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.base));
        if let Some(token) = self.token.current() {
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        for (name, value) in headers {
            request = request.header(name, value.into_bytes());
        }
        if body.is_some() {
            request = request.header(CONTENT_TYPE, "application/json");
        }

        let bytes = body.map_or_else(Bytes::new, |body| Bytes::from(body.to_string()));
        request
            .body(bytes)
            .map_err(|error| CommandFailure::usage(format!("{}: {error}", self.base)))
    }

    pub async fn get(&self, path: &str) -> Result<Value, CommandFailure> {
        self.json(Method::GET, path, None).await
    }

    /// Fetches the status of a node, and checks that the response really is one. If the URL is a
    /// traffic port by mistake, a target behind it may answer with other JSON.
    pub async fn node_status(&self) -> Result<Value, CommandFailure> {
        let status = self.get("/v1/status").await?;
        if status["node"].is_string() {
            return Ok(status);
        }

        let cause = format!("unexpected response from {}: expected a node status", self.base);
        Err(CommandFailure::failed(cause).next(PEER_PORT_ADVICE))
    }

    /// Sends a request and returns the JSON of a successful response.
    pub async fn json(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, CommandFailure> {
        self.json_with(method, path, body, Vec::new()).await
    }

    /// Like `json`, but with additional headers such as `If-Match: "v7"`.
    pub async fn json_with(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        headers: Vec<(HeaderName, String)>,
    ) -> Result<Value, CommandFailure> {
        let answer = self.exchange(method, path, body, headers).await?;
        if answer.status.is_success() {
            if answer.body.is_empty() {
                return Ok(Value::Null);
            }
            return serde_json::from_slice(&answer.body).map_err(|_| {
                let cause = format!("the response from {}{path} is not valid JSON", self.base);
                CommandFailure::failed(cause).next(PEER_PORT_ADVICE)
            });
        }

        // The request has failed. Take the cause and the evidence from the problem document.
        let said = ProblemDocument::from_json(&answer.body).map_err(|_| {
            CommandFailure::failed(format!("{}{path} returned {}", self.base, answer.status))
                .next(PEER_PORT_ADVICE)
        })?;
        let mut lines: Vec<String> = said
            .errors()
            .iter()
            .map(|error| format!("  {}: {}: {}", error.pointer, error.code, error.detail))
            .collect();
        if let Some(version) = said.member("currentVersion").and_then(Value::as_u64) {
            lines.push(format!("  the current version is v{version}"));
        }

        let detail = if said.detail_text().is_empty() { said.title() } else { said.detail_text() };
        let base = &self.base;
        let status = answer.status;
        let code = said.code();
        let failure =
            CommandFailure::failed(format!("{base}{path} returned {status} {code}: {detail}"));

        // Add advice for a wrong port or a refused token.
        let is_other_port = answer.status == 404 && is_from_orchestrator(&said);
        let failure = if is_other_port { failure.next(PEER_PORT_ADVICE) } else { failure };
        // `node_not_allowed` is about the node's own certificate, so do not suggest another token.
        let is_of_node = code == "node_not_allowed";
        let failure = if is_of_node { failure } else { self.with_next_step(failure, status) };

        Err(if lines.is_empty() { failure } else { failure.evidence(output::lines(lines)) })
    }
}

/// Whether a 404 is an orchestrator's response to an unknown path.
fn is_from_orchestrator(problem: &ProblemDocument) -> bool {
    problem.member("endpoints").is_some() && problem.code() == "not_found"
}

/// Deserialises the JSON of a response.
pub fn read<T: DeserializeOwned>(json: &Value) -> Result<T, CommandFailure> {
    T::deserialize(json)
        .map_err(|error| CommandFailure::failed(format!("malformed response: {error}")))
}

/// Rewrites `https://` to `http://` if `token` is a personal token. The connector uses TLS for such
/// a token regardless of the scheme.
pub(super) fn without_scheme_of_tls(url: &str, token: Option<&str>) -> String {
    let has_own = token.is_some_and(|token| Grant::parse(token).is_some());
    if has_own { url.replacen("https://", "http://", 1) } else { url.to_owned() }
}

/// Accepts only a valid `http://` URL.
///
/// `https://` is refused, because the connection would be unencrypted although the user expects
/// TLS. TLS needs a personal token, and `without_scheme_of_tls` rewrites the URL if there is one.
pub fn check_url(url: &str, example: &str) -> Result<(), CommandFailure> {
    let uri = url.parse::<http::Uri>().ok().filter(|uri| uri.authority().is_some());
    match uri.as_ref().and_then(http::Uri::scheme_str) {
        Some("http") => Ok(()),
        Some("https") => {
            let cause = format!("cannot connect to {url}: HTTPS requires a fleet token");
            let next = "run `tradewind login TOKEN` or pass --token-file FILE; no request was sent";
            Err(CommandFailure::usage(cause).next(next))
        }
        _ => Err(CommandFailure::usage(format!(
            "invalid URL {url:?}: expected a URL such as {example}"
        ))),
    }
}

/// The advice when the server is not a node's peer port.
const PEER_PORT_ADVICE: &str = "--node must point to a node's peer port (7500 by default)";
const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 256 << 20;
/// The maximum length of a line in a server-sent event.
const MAX_LINE_BYTES: usize = 1 << 20;

#[cfg(test)]
mod tests {
    use tradewind_identity::stream::OtherCluster;
    use tradewind_platform::http_client::client::HttpError;

    use super::*;

    #[tokio::test]
    async fn untrusted_certificate_error_hints_at_provisional_node() {
        let http = Http::new("http://127.0.0.1:7500", None);
        let error = HttpError::Failed(io::Error::other(OtherCluster).into());
        let said = http.unreachable(&error).to_string();
        assert!(said.contains("provisional") && said.contains(":7500/readyz?verbose"), "{said}");
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        assert_eq!(http.unreachable(&refused).next_step(), Some(PEER_PORT_ADVICE));
    }
}
