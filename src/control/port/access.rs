//! Checks the head of a request to a control port: its host, its origin, and the cluster's token.
//!
//! A web page can point its own host name at loopback, and so make a browser send requests to local
//! ports (DNS rebinding). A port on loopback therefore accepts only host names that a third party
//! cannot control. Any other port always requires the token, and accepts any host name.

use std::net::{IpAddr, SocketAddr};

use http::header::{
    AUTHORIZATION, CONTENT_TYPE, HOST, HeaderMap, HeaderValue, ORIGIN, VIA, WWW_AUTHENTICATE,
};
use http::{Method, Request, StatusCode, Version};
use http_body::Body;
use tradewind_identity::tls::CertifiedPeer;
use tradewind_model::ids::PeerAddr;
use tradewind_model::network::without_brackets;

use super::caller::{Caller, Right, matches_pattern, required};
use super::connections::ConnectionDetails;
use super::problem;
use super::revocable_body::RevocableBody;
use super::signature::{ACCEPT_SIGNATURE, ContentDigest, PeerAuth, SIGNATURE, names_own};
use super::token::PortAuthenticator;
use crate::messages::problem_document::ProblemDocument;

/// Decides which requests a control port accepts.
#[derive(Clone)]
pub struct PortAccess {
    token: PortAuthenticator,
    /// The names that are accepted in `Host`, besides IP addresses and `localhost`. `None` accepts
    /// any name.
    names: Option<Vec<String>>,
    /// How other nodes prove that they have the token.
    peer_auth: PeerAuth,
    /// The address at which other nodes reach this port, if one is configured.
    advertised: Option<SocketAddr>,
}

impl PortAccess {
    /// Creates the checks for a port that listens on `listen` and has the host names `names`.
    pub fn new(token: PortAuthenticator, listen: IpAddr, names: Vec<String>) -> PortAccess {
        let names = listen.is_loopback().then_some(names);
        PortAccess { token, names, peer_auth: PeerAuth::default(), advertised: None }
    }

    /// Sets how other nodes authenticate, and the address at which they reach this port.
    pub fn for_peers(self, peer_auth: PeerAuth, advertised: Option<PeerAddr>) -> PortAccess {
        PortAccess { peer_auth, advertised: advertised.map(|peer| peer.0), ..self }
    }

    /// Refuses requests for an unknown host, requests that a node forwarded, and cross-origin
    /// requests with an unsafe method.
    pub fn check_host<B>(&self, request: &Request<B>) -> Result<(), Box<ProblemDocument>> {
        if is_proxied(request.headers()) {
            let detail = "control ports do not accept requests proxied by a node";
            return problem::refusal(StatusCode::FORBIDDEN, "proxied", detail);
        }
        if !request.method().is_safe() {
            PortAccess::check_origin(request)?;
        }

        // Determine the host, which must be unambiguous.
        let bad = |detail| problem::refusal(StatusCode::BAD_REQUEST, "bad_host", detail);
        let mut hosts = request.headers().get_all(HOST).iter();
        // HTTP/2 carries the host in the authority of the URI.
        let in_uri = request.uri().authority().map(|authority| authority.as_str());
        let host = match (hosts.next(), hosts.next(), in_uri) {
            (Some(_), Some(_), _) => return bad("the request has more than one Host header"),
            (Some(host), None, None) => host.to_str().unwrap_or_default(),
            (Some(host), None, Some(in_uri)) if host.as_bytes() != in_uri.as_bytes() => {
                return bad("the Host header does not match the host in the URL");
            }
            (_, _, Some(in_uri)) => in_uri,
            // HTTP/1.0 needs no `Host` (RFC 9112, section 3.2), and the health checks of HAProxy
            // and gdnsd send none.
            (None, _, None) if request.version() == Version::HTTP_10 && is_health(request) => {
                return Ok(());
            }
            (None, _, None) => return bad("missing Host header"),
        };

        // Refuse a foreign host name, to prevent DNS rebinding. TLS needs no such check, because
        // the certificate lacks the attacker's name.
        let is_tls =
            request.extensions().get::<ConnectionDetails>().is_some_and(|ends| ends.is_tls);
        match &self.names {
            Some(names) if !is_tls && !is_own(host, names) => problem::refusal(
                StatusCode::MISDIRECTED_REQUEST,
                "unknown_host",
                "invalid Host header: a loopback port accepts only IP addresses, localhost and \
                 its own host names",
            ),
            _ => Ok(()),
        }
    }

    /// Refuses a POST that is neither JSON nor protobuf, because a web page can make a browser send
    /// such a request to any address without a preflight (Fetch, section 4.9).
    ///
    /// A POST without content and without `Origin` comes from a program, and is accepted.
    pub fn check_post<B: Body>(request: &Request<B>) -> Result<(), Box<ProblemDocument>> {
        let headers = request.headers();
        let kind = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
        let is_data = kind.is_some_and(|kind| {
            let kind = kind.split(|byte| *byte == b';').next().unwrap_or_default();
            let kind = kind.trim_ascii().to_ascii_lowercase();
            // A form on another site cannot send these two content types.
            kind.ends_with(b"json") || kind == b"application/x-protobuf"
        });
        let is_bare =
            kind.is_none() && !headers.contains_key(ORIGIN) && request.body().is_end_stream();

        if request.method() != Method::POST || is_data || is_bare {
            return Ok(());
        }
        let detail = "the content type must be application/json";
        problem::refusal(StatusCode::UNSUPPORTED_MEDIA_TYPE, "not_json", detail)
    }

    /// Authenticates a request by its signature or by its token. For a signed request, also returns
    /// the content digest that the body must match.
    ///
    /// `digest` is unrelated to the content digest. It is true if the request announces a digest of
    /// rules, which only nodes do. `--peer-auth signed` refuses the plain token for such a request.
    pub fn check_signature_or_token<B>(
        &self,
        request: &Request<B>,
        digest: bool,
    ) -> Result<(Caller, Option<ContentDigest>), Box<ProblemDocument>> {
        let caller = || self.check_token(request).map(|caller| (caller, None));
        let Some(verifier) = self.token.verifier() else { return caller() };

        let unauthorized =
            |detail| Err(Box::new(problem::of(StatusCode::UNAUTHORIZED, "unauthorized", detail)));
        if request.headers().contains_key(SIGNATURE) {
            return match verifier.verify(request, &self.own_addresses(request)) {
                Some(digest) => Ok((Caller::Trusted, Some(digest))),
                None => unauthorized(
                    "invalid signature: wrong token, wrong address, or signed before this node started",
                ),
            };
        }

        let is_known = request.extensions().get::<CertifiedPeer>().is_some();
        if digest && !is_known && self.peer_auth == PeerAuth::Signed {
            return unauthorized("this request must be signed by a node (--peer-auth signed)");
        }

        caller()
    }

    /// Prepares the response's `Accept-Signature` header, which gives a node the challenge to sign.
    /// It is sent after a refusal, and after a signature for an old challenge.
    ///
    /// A refusal has no such header if the request was sent to an address that is not known to be
    /// this port's, because a signature for that address would be invalid.
    pub fn accept_signature<B>(&self, request: &Request<B>) -> AcceptSignature {
        let Some(verifier) = self.token.verifier() else { return AcceptSignature::default() };

        let host = request.headers().get(HOST).and_then(|host| host.to_str().ok());
        let is_own = host.is_some_and(|host| names_own(host, &self.own_addresses(request)));
        AcceptSignature {
            refused: if is_own { verifier.accept_signature() } else { None },
            accepted: verifier.next_challenge(request.headers()),
        }
    }

    fn own_addresses<B>(&self, request: &Request<B>) -> Vec<SocketAddr> {
        let local = request.extensions().get::<ConnectionDetails>().map(|ends| ends.local);
        local.into_iter().chain(self.advertised).collect()
    }

    /// Checks the credentials of a request and logs a refusal. Used by ports that receive no signed
    /// requests from nodes.
    pub fn require_token<B>(&self, request: &Request<B>) -> Result<Caller, Box<ProblemDocument>> {
        self.check_token(request).inspect_err(|_| self.log_refusal(request))
    }

    fn log_refusal<B>(&self, request: &Request<B>) {
        self.token
            .log_refusal(request.extensions().get().map(|ends: &ConnectionDetails| ends.remote));
    }

    /// Authenticates the caller, and checks that it has the right that the endpoint requires. The
    /// dashboard's endpoints also accept a login cookie.
    fn check_token<B>(&self, request: &Request<B>) -> Result<Caller, Box<ProblemDocument>> {
        let method = request.method();
        let path = request.uri().path();

        // For a write, accept the cookie only from the dashboard's own origin, because a browser
        // also sends it for other pages on the same host.
        let is_trusted = method.is_safe() || has_own_origin(request) == Some(true);
        let accepts_cookie = is_trusted && is_dashboard_endpoint(method, path);
        let logged_in =
            || if accepts_cookie { self.token.logged_in(request.headers()) } else { None };

        let caller = self.caller(request).or_else(|why| logged_in().ok_or(why));
        let caller = caller
            .map_err(|why| Box::new(problem::of(StatusCode::UNAUTHORIZED, "unauthorized", why)))?;

        let right = required(method, path);
        if caller.has(right) {
            return Ok(caller);
        }
        Err(Box::new(problem::of(StatusCode::FORBIDDEN, "forbidden", &caller.refusal(right))))
    }

    /// Whether the request comes from a node with a valid certificate, regardless of any token.
    pub fn is_certified_node<B>(&self, request: &Request<B>) -> bool {
        self.token.is_certified_node(request.extensions().get())
    }

    fn caller<B>(&self, request: &Request<B>) -> Result<Caller, &'static str> {
        let authorization = request.headers().get(AUTHORIZATION).map(HeaderValue::as_bytes);
        let peer = request.extensions().get::<CertifiedPeer>();
        self.token.caller(authorization, peer, is_exposed(request)).map_err(|why| why.as_str())
    }

    /// Returns the dashboard's HTTPS URL if the port has TLS and the request came over a connection
    /// on which others could read a token.
    pub(super) fn page_with_tls<B>(&self, request: &Request<B>) -> Option<String> {
        let host = request.headers().get(HOST)?.to_str().ok()?;
        let ends = request.extensions().get::<ConnectionDetails>()?;
        let has_tls = self.token.has_tls() || ends.has_certificate_files;
        (has_tls && ends.is_exposed).then(|| format!("https://{host}/"))
    }

    /// Makes a streaming response end once the caller's credential is no longer valid. `request` is
    /// the head of the original request.
    pub fn end_with_credential(
        &self,
        request: Request<()>,
        response: axum::response::Response,
    ) -> axum::response::Response {
        // Leave two kinds of response alone: one of known length, and one whose request had no
        // valid token. That request was signed, and a signature stays valid until the response
        // ends.
        let is_short = response.body().size_hint().exact().is_some();
        if is_short || self.check_token(&request).is_err() {
            return response;
        }

        let access = self.clone();
        response.map(|body| {
            let may_read = Box::new(move || access.check_token(&request).is_ok());
            axum::body::Body::new(RevocableBody::new(body, may_read, None))
        })
    }

    /// Returns the caller if it may see the fleet in the dashboard. For `None`, the dashboard shows
    /// its login form.
    pub(super) fn reader<B>(&self, request: &Request<B>) -> Option<Caller> {
        let caller = self.caller(request).ok();
        let caller = caller.or_else(|| self.token.logged_in(request.headers()));
        caller.filter(|caller| caller.has(Right::Read))
    }

    /// Returns the login cookie for `token`, or the reason why the token is refused.
    pub(super) fn log_in<B>(
        &self,
        request: &Request<B>,
        token: &str,
    ) -> Result<String, &'static str> {
        let is_tls =
            request.extensions().get::<ConnectionDetails>().is_some_and(|ends| ends.is_tls);
        let origin = request.headers().get(ORIGIN).map(HeaderValue::as_bytes);
        // A reverse proxy in front of the port may terminate TLS.
        let is_secure = is_tls || origin.is_some_and(|origin| origin.starts_with(b"https://"));
        self.token.log_in(token, is_secure).inspect_err(|_| self.log_refusal(request))
    }

    /// The cookie that ends a login.
    pub(super) fn log_out(&self) -> String {
        self.token.log_out()
    }

    /// Refuses a request that another web page made a browser send.
    pub(crate) fn check_origin<B>(request: &Request<B>) -> Result<(), Box<ProblemDocument>> {
        // Browsers mark cross-site requests (Fetch Metadata), even if they send no `Origin`.
        let site = request.headers().get("sec-fetch-site").map(HeaderValue::as_bytes);
        let is_foreign = matches!(site, Some(b"cross-site" | b"same-site"));
        if has_own_origin(request) != Some(false) && !is_foreign {
            return Ok(());
        }

        let detail = "the Origin header does not match this port; reverse proxies must preserve \
                      the Host header, including the port number (in nginx: $http_host)";
        problem::refusal(StatusCode::FORBIDDEN, "other_origin", detail)
    }
}

/// Copies the head of a request, for `PortAccess::end_with_credential`.
pub fn head_of<B>(request: &Request<B>) -> Request<()> {
    let mut head = Request::new(());
    *head.method_mut() = request.method().clone();
    *head.uri_mut() = request.uri().clone();
    *head.headers_mut() = request.headers().clone();
    *head.extensions_mut() = request.extensions().clone();
    head
}

/// The values of `Accept-Signature` for a refused and for an accepted request.
#[derive(Default)]
pub struct AcceptSignature {
    refused: Option<HeaderValue>,
    accepted: Option<HeaderValue>,
}

impl AcceptSignature {
    /// Adds the `Accept-Signature` header that fits the status of `response`.
    pub fn apply(self, response: &mut axum::response::Response) {
        let refused = response.status() == StatusCode::UNAUTHORIZED;
        if let Some(value) = if refused { self.refused } else { self.accepted } {
            response.headers_mut().insert(ACCEPT_SIGNATURE, value);
        }
    }
}

/// Whether `Origin` names the host that the request was sent to. Returns `None` without an
/// `Origin`.
fn has_own_origin<B>(request: &Request<B>) -> Option<bool> {
    let origin = request.headers().get(ORIGIN)?.as_bytes();
    let origin = [b"http://".as_slice(), b"https://"]
        .into_iter()
        .find_map(|scheme| origin.strip_prefix(scheme));
    let host = request.headers().get(HOST).map(HeaderValue::as_bytes);
    let host = host.or_else(|| request.uri().authority().map(|host| host.as_str().as_bytes()));
    Some(origin.zip(host).is_some_and(|(origin, host)| origin.eq_ignore_ascii_case(host)))
}

fn is_health<B>(request: &Request<B>) -> bool {
    matches!(request.uri().path(), "/livez" | "/readyz" | "/healthz")
}

fn is_exposed<B>(request: &Request<B>) -> bool {
    request.extensions().get::<ConnectionDetails>().is_some_and(|ends| ends.is_exposed)
}

/// Whether the endpoint belongs to the dashboard, and therefore accepts a login cookie.
fn is_dashboard_endpoint(method: &Method, path: &str) -> bool {
    let patterns = match *method {
        Method::GET => PAGE_READS,
        Method::POST => PAGE_WRITES,
        _ => &[],
    };
    patterns.iter().any(|pattern| matches_pattern(pattern, path))
}

const PAGE_READS: &[&str] = &[
    "/v1/fleet",
    "/v1/fleet/events",
    "/v1/history",
    "/v1/changes",
    "/v1/ended-problems",
    "/v1/requests",
    "/v1/nodes/{}/requests",
    "/v1/explain",
    "/v1/configuration/{}",
];
const PAGE_WRITES: &[&str] = &[
    "/v1/nodes/{}/{}",
    "/v1/regions/{}/{}",
    "/v1/maintenance/{}/{}",
    "/v1/rules/{}/rollback",
    "/v1/revisions/{}/rollback",
    "/v1/purge",
    "/v1/silences",
];

/// Whether the `Via` header shows that a node forwarded the request. Control ports refuse such
/// requests, so that no rule can expose a control port to clients.
pub fn is_proxied(headers: &HeaderMap) -> bool {
    let lines = headers.get_all(VIA).iter().map(HeaderValue::as_bytes);
    let mut words = lines.flat_map(|line| line.split(|byte| matches!(byte, b',' | b' ' | b'\t')));
    words.any(|word| word.starts_with(b"tradewind-"))
}

/// The response to a request that was refused.
pub fn refused(problem: &ProblemDocument) -> axum::response::Response {
    let mut response = problem::answer(problem);
    if response.status() == StatusCode::UNAUTHORIZED {
        response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

/// Whether `host` is an IP address, `localhost` or one of `names`, with or without a port.
fn is_own(host: &str, names: &[String]) -> bool {
    if host.parse::<SocketAddr>().is_ok() || host.parse::<IpAddr>().is_ok() {
        return true;
    }

    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };

    let literal = without_brackets(name);
    literal.parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || names.iter().any(|own| own.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(listen: [u8; 4]) -> PortAccess {
        PortAccess::new(
            PortAuthenticator::new(Some("secret")),
            listen.into(),
            vec!["fra1".to_owned()],
        )
    }

    fn status(access: &PortAccess, uri: &str, hosts: &[&str]) -> u16 {
        let mut request = Request::builder().uri(uri);
        for host in hosts {
            request = request.header(HOST, host.as_bytes());
        }
        access
            .check_host(&request.body(()).unwrap())
            .map_or_else(|problem| problem.status(), |()| 200)
    }

    #[test]
    fn loopback_port_rejects_unknown_host_header() {
        let local = access([127, 0, 0, 1]);
        for host in
            ["127.0.0.1", "127.0.0.1:7401", "10.0.0.1", "[::1]:7401", "LOCALHOST:1", "Fra1:7500"]
        {
            assert_eq!(status(&local, "/", &[host]), 200, "{host}");
            assert_eq!(status(&local, &format!("http://{host}/"), &[]), 200, "{host} over HTTP/2");
        }
        for host in ["evil.example", "evil.example:7401", "localhost.evil.example", "", "é"] {
            assert_eq!(status(&local, "/", &[host]), 421, "{host}");
        }
        assert_eq!(status(&local, "http://evil.example/", &[]), 421);
        assert_eq!(status(&access([0, 0, 0, 0]), "/", &["fra1.prod.example:7500"]), 200);
    }

    #[test]
    fn control_port_rejects_requests_proxied_by_node() {
        let ask = |via: &str| {
            let request = Request::get("/").header(HOST, "localhost").header(VIA, via);
            let request = request.body(()).unwrap();
            access([127, 0, 0, 1]).check_host(&request).is_ok()
        };
        assert!(ask("1.1 balancer, 1.1 google"));
        assert!(!ask("1.1 tradewind-fra1") && !ask("2 other, 1.1 tradewind-fra1"));
    }

    #[test]
    fn rejects_post_requests_that_web_pages_can_forge() {
        let post = |fields: &[(&str, &str)], body: &'static str| {
            let mut request = Request::post("/v1/drain");
            for (name, value) in fields {
                request = request.header(*name, *value);
            }
            let body = http_body_util::Full::new(bytes::Bytes::from_static(body.as_bytes()));
            PortAccess::check_post(&request.body(body).unwrap()).is_ok()
        };
        assert!(post(&[("content-type", "application/json; charset=utf-8")], "{}"));
        assert!(post(&[], ""), "curl -X POST");
        for kind in ["text/plain", "application/x-www-form-urlencoded", "text/plain;json"] {
            assert!(!post(&[("content-type", kind)], ""), "{kind}");
        }
        assert!(!post(&[("origin", "https://evil.example")], "") && !post(&[], "{}"));
    }

    #[test]
    fn session_cookie_grants_access_only_to_dashboard_endpoints() {
        let access = access([0, 0, 0, 0]);
        let form =
            Request::post("/login").header(ORIGIN, "https://fleet.example").body(()).unwrap();
        assert!(access.log_in(&form, "other").is_err());
        let cookie = access.log_in(&form, "secret").unwrap();
        assert!(cookie.ends_with("; Secure") && !cookie.contains("secret"), "{cookie}");

        let cookie = cookie.split(';').next().unwrap();
        let is_open = |method: &str, path: &str, origin: Option<&str>| {
            let mut request = Request::builder().method(method).uri(path);
            request = request.header(HOST, "fleet.example").header(http::header::COOKIE, cookie);
            if let Some(origin) = origin {
                request = request.header(ORIGIN, origin);
            }
            let request = request.body(()).unwrap();
            let is_open = access.require_token(&request).is_ok();
            assert_eq!(access.check_signature_or_token(&request, false).is_ok(), is_open);
            is_open
        };

        assert!(is_open("GET", "/v1/fleet", None) && is_open("GET", "/v1/history?rule=a", None));
        for path in ["/metrics", "/v1/rules", "/v1/configuration", "/v1/fleets", "/v1/status"] {
            assert!(!is_open("GET", path, None), "{path}");
        }

        let own = Some("https://fleet.example");
        assert!(is_open("POST", "/v1/nodes/fra1/drain", own));
        assert!(is_open("POST", "/v1/rules/shop/rollback?to=2", own));
        for path in ["/v1/configuration", "/v1/drain", "/v1/nodes/fra1", "/v1/fleet"] {
            assert!(!is_open("POST", path, own), "{path}");
        }
        assert!(!is_open("DELETE", "/v1/configuration/shop", own));

        for other in
            [None, Some("https://evil.example"), Some("https://fleet.example:8443"), Some("null")]
        {
            assert!(!is_open("POST", "/v1/nodes/fra1/drain", other), "{other:?}");
        }
    }

    #[test]
    fn rejects_cross_origin_requests() {
        let check = |origin: &str, host: &str| {
            let request = Request::post("/login").header(ORIGIN, origin).header(HOST, host);
            PortAccess::check_origin(&request.body(()).unwrap()).is_ok()
        };
        assert!(check("http://localhost:7401", "LOCALHOST:7401"));
        assert!(check("https://fleet.example", "fleet.example"));
        for origin in ["http://localhost:7402", "http://evil.example", "null", "localhost:7401"] {
            assert!(!check(origin, "localhost:7401"), "{origin}");
        }
        assert!(
            PortAccess::check_origin(&Request::post("/login").body(()).unwrap()).is_ok(),
            "curl"
        );
    }

    #[test]
    fn rejects_missing_or_conflicting_host_header() {
        let local = access([127, 0, 0, 1]);
        assert_eq!(status(&local, "/", &[]), 400);
        assert_eq!(status(&local, "/", &["localhost", "localhost"]), 400);
        assert_eq!(status(&local, "http://localhost/", &["127.0.0.1"]), 400);
        assert_eq!(status(&local, "http://localhost/", &["localhost"]), 200);
    }

    #[test]
    fn only_http_1_0_health_checks_may_omit_host() {
        let is_served = |version, path: &str| {
            let request = Request::get(path).version(version).body(()).unwrap();
            access([127, 0, 0, 1]).check_host(&request).is_ok()
        };
        for path in ["/livez", "/readyz", "/healthz", "/readyz?verbose"] {
            assert!(is_served(Version::HTTP_10, path), "{path}");
            assert!(!is_served(Version::HTTP_11, path), "{path}");
        }
        assert!(!is_served(Version::HTTP_10, "/v1/configuration"));
    }
}
