//! Redirects, with the semantics of HTTPRoute's `requestRedirect` (Gateway API). A redirect to
//! another host keeps the request's port only with `keepPort`.
//!
//! A redirect to the requested URL would loop, so such a rule is skipped if another rule matches
//! the request.

use std::borrow::Cow;
use std::fmt::Write;

use http::header::{HeaderValue, LOCATION};
use http::{Method, Response, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tradewind_matching::matcher::MatchInput;
use tradewind_matching::table::Matched;
use tradewind_matching::{matcher, path_prefix};
use tradewind_model::rule::{Action, PathRewrite, Redirect};
use tradewind_rules::filters::FilterInput;

use crate::exchange::body::response::ProxyBody;
use crate::exchange::reply::LocalReply;
use crate::exchange::url::RequestUrl;
use crate::exchange::{Exchange, url};
use crate::phases::acme;
use crate::phases::url_template::Filler;
use crate::routes::active::ActiveRule;

/// Characters that a path or a query must not contain (RFC 3986, section 3.3). Brackets stay
/// unencoded, as is common practice. Non-ASCII characters are always encoded.
const NOT_IN_URIS: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'<')
    .add(b'>')
    .add(b'\\')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');

/// The URL that a redirect leads to.
struct RedirectUrl<'r> {
    scheme: &'r str,
    /// The host, which is empty if an HTTP/1.0 request named none.
    host: &'r str,
    /// The port, or `None` for the scheme's default.
    port: Option<u16>,
    path: Cow<'r, str>,
    /// The query, or `None` if it would be empty.
    query: Option<&'r str>,
}

/// Whether a matching rule may serve the request. This is false only if the rule would redirect the
/// request to its own URL.
pub(crate) fn may_match(
    matched: &Matched<'_, ActiveRule>,
    url: &RequestUrl<'_>,
    method: &Method,
    asked: &MatchInput<'_>,
) -> bool {
    !matched.route.payload.upstreams.is_empty() || leads_elsewhere(matched, url, method, asked)
}

/// Returns `false` only if the matched rule would redirect the request to itself. Unlike
/// `may_match`, this does not need an active rule.
pub(crate) fn leads_elsewhere<T>(
    matched: &Matched<'_, T>,
    url: &RequestUrl<'_>,
    method: &Method,
    asked: &MatchInput<'_>,
) -> bool {
    match &matched.route.rule.action {
        Action::Redirect(rule) => {
            let captured = matched.route.capture(matched.alternative, asked);
            let input = FilterInput::of_captured(captured);
            // If the templates cannot be filled in, the rule still matches and refuses the request
            // later.
            let rule = Filler { url, asked, input: &input, headers: asked }.redirect(rule);
            rule.map_or(true, |rule| is_elsewhere(&rule, matched.prefix, url, method))
        }
        _ => true,
    }
}

/// The response of a redirect, unless it leads to the request itself.
pub(crate) fn respond_elsewhere(
    rule: &Redirect,
    prefix: Option<usize>,
    url: &RequestUrl<'_>,
    method: &Method,
) -> Option<Response<ProxyBody>> {
    is_elsewhere(rule, prefix, url, method).then(|| respond(rule, prefix, url, method))
}

/// Redirects a plain HTTP request to the same URL with HTTPS at `port`, if a port is given.
///
/// Requests at a named port and HTTP/1.0 requests without a host are exempt, because they have no
/// equivalent URL at `port`.
pub(crate) fn require_https(port: Option<u16>, exchange: &Exchange) -> Result<(), LocalReply> {
    let Some(port) = port else { return Ok(()) };
    if exchange.client.port.is_some() {
        return Ok(());
    }

    let url = exchange.url();
    match to_https(port, &url) {
        Some(response) if !acme::is_for_passed_host(&exchange.worker.routes.load(), &url) => {
            Err(response.into())
        }
        _ => Ok(()),
    }
}

/// Builds the redirect to HTTPS. Returns `None` if the URL already uses HTTPS or has no host.
pub(super) fn to_https(port: u16, url: &RequestUrl<'_>) -> Option<Response<ProxyBody>> {
    if url.scheme == "https" || url.authority.host.is_empty() {
        return None;
    }

    let redirect = Redirect {
        scheme: Some("https".to_owned()),
        host: None,
        port: Some(port),
        keeps_port: false,
        path: None,
        status: Some(StatusCode::PERMANENT_REDIRECT.as_u16()),
        templates: None,
    };
    Some(respond(&redirect, None, url, &Method::GET))
}

fn is_elsewhere(
    rule: &Redirect,
    prefix: Option<usize>,
    url: &RequestUrl<'_>,
    method: &Method,
) -> bool {
    let status = rule.status_for(method.as_str());
    becomes_get(status, method) || !RedirectUrl::of(rule, prefix, url).is(url)
}

/// Whether the client changes its method to GET when it follows the redirect (RFC 9110, sections
/// 15.4.2 to 15.4.4). In that case, a redirect to the same URL is not a loop.
fn becomes_get(status: u16, method: &Method) -> bool {
    match status {
        303 => !matches!(*method, Method::GET | Method::HEAD),
        301 | 302 => *method == Method::POST,
        _ => false,
    }
}

pub(crate) fn respond(
    rule: &Redirect,
    prefix: Option<usize>,
    url: &RequestUrl<'_>,
    method: &Method,
) -> Response<ProxyBody> {
    let status = rule.status_for(method.as_str());
    let mut response = Response::new(ProxyBody::empty());
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::FOUND);
    if let Ok(location) =
        HeaderValue::from_bytes(RedirectUrl::of(rule, prefix, url).text().as_bytes())
    {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

impl<'r> RedirectUrl<'r> {
    fn of(rule: &'r Redirect, prefix: Option<usize>, url: &'r RequestUrl<'_>) -> RedirectUrl<'r> {
        let scheme = rule.scheme.as_deref().unwrap_or(url.scheme);
        let (host, named) = match &rule.host {
            Some(host) => url::split_port(host),
            None => (&*url.authority.host, None),
        };

        // Choose the port. By default, the request's port is kept only if the scheme and the host
        // stay the same.
        let kept_port = || {
            let is_same_origin = rule.host.is_none() && scheme == url.scheme;
            if is_same_origin { url.authority.port() } else { None }
        };
        let port = if rule.keeps_port {
            url.authority.port()
        } else {
            rule.port.or(named).or_else(kept_port)
        };

        // Choose the path and the query. `*` becomes `/`, because it is not a path: it addresses
        // the server as a whole (RFC 9112, section 3.2.4).
        let sent = if url.uri.path() == "*" { "/" } else { url.uri.path() };
        let sent_query = url.uri.query();
        let (path, query) = match &rule.path {
            None => (Cow::Borrowed(sent), sent_query),
            Some(PathRewrite::Whole(path)) => match path.split_once('?') {
                Some((path, new_query)) => (Cow::Borrowed(path), Some(new_query)),
                None => (Cow::Borrowed(&**path), sent_query),
            },
            Some(PathRewrite::Prefix(new)) => {
                let taken = &url.path[..prefix.unwrap_or(0)];
                (Cow::Owned(path_prefix::replace(sent, taken, new)), sent_query)
            }
        };
        let query = query.filter(|query| !query.is_empty());

        RedirectUrl { scheme, host, port: unless_default(port, scheme), path, query }
    }

    /// Whether this location equals the requested URL.
    fn is(&self, url: &RequestUrl<'_>) -> bool {
        let query = url.uri.query().filter(|query| !query.is_empty());
        self.scheme == url.scheme
            && self.host == url.authority.host
            && self.port == unless_default(url.authority.port(), url.scheme)
            && same(&self.path, url.uri.path(), |path| url::normal_path(path).ok())
            && same(self.query.unwrap_or(""), query.unwrap_or(""), |it| Some(matcher::normal(it)))
    }

    fn text(&self) -> String {
        let RedirectUrl { scheme, host, port, path, query } = self;
        let mut text = String::new();
        if !host.is_empty() {
            let _ = write!(text, "{scheme}://{host}");
            if let Some(port) = port {
                let _ = write!(text, ":{port}");
            }
        } else if path.starts_with("//") {
            // Put `/.` first, because the client would read `//x` as the host `x` (RFC 3986,
            // section 4.2).
            text.push_str("/.");
        }

        // Encode the path and the query, because the request parser accepts characters that a URI
        // must not contain.
        text.extend(utf8_percent_encode(path, NOT_IN_URIS));
        if let Some(query) = query {
            text.push('?');
            text.extend(utf8_percent_encode(query, NOT_IN_URIS));
        }
        text
    }
}

fn unless_default(port: Option<u16>, scheme: &str) -> Option<u16> {
    let default = if scheme == "https" { 443 } else { 80 };
    port.filter(|port| *port != default)
}

/// Whether two parts of URLs are equal once they are encoded as `Location` is.
fn same(one: &str, other: &str, normal: impl Fn(&str) -> Option<Cow<'_, str>>) -> bool {
    let form = |part: &str| {
        let encoded = Cow::from(utf8_percent_encode(part, NOT_IN_URIS));
        normal(&encoded).map(Cow::into_owned)
    };
    one == other || form(one).is_some_and(|one| Some(one) == form(other))
}
