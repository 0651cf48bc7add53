//! Rewrites the target's address in response headers to the address that the client requested.
//!
//! An application that builds URLs from its own address, or from the Host and the path that a rule
//! rewrites, would send its clients to a place that they cannot reach.
//!
//! Header values need not be UTF-8. Each byte is therefore mapped as the character with the same
//! number, and turned back into that byte afterwards.

use std::borrow::Cow;

use http::header::{
    CONTENT_LOCATION, HeaderMap, HeaderName, HeaderValue, LOCATION, REFRESH, SET_COOKIE,
};
use http::{Method, StatusCode, request};
use percent_encoding::{CONTROLS, percent_encode};
use tradewind_matching::matcher::MatchInput;
use tradewind_model::rule::{PathRewrite, Rewrite, Scheme, TargetAddress};
use tradewind_rules::filters::kinds::rewrite::changes_host;

use crate::exchange::{Exchange, url};
use crate::routes::active::RouteTraffic;
use crate::transport::fields::header_presence::HeaderPresence;

/// A path that detects catch-all rules: a rule that matches it is assumed to match every path.
const ARBITRARY_PATH: &str = "/any-path/of.tradewind";

/// The mapping from the target's names and paths to those that the client uses.
struct Mapping<'r> {
    target: &'r TargetAddress,
    /// The Host that the target saw, if it is not the requested one.
    rewritten: Option<&'r str>,
    /// Whether the rule has `hostHeader: target`.
    is_own_host: bool,
    /// The scheme and the authority that the client asked for.
    scheme: &'static str,
    requested: &'r str,
    /// The target's path prefix, and the client's prefix that replaces it.
    prefix: Option<(&'r str, &'r str)>,
    /// Whether to also map relative URLs, URLs of the requested host, and cookie paths.
    relative: bool,
    /// Tests whether a scheme and path on the requested host belong to another rule.
    is_of_other_rule: &'r dyn Fn(&str, &str) -> bool,
}

/// Rewrites Location, Content-Location, Refresh and Set-Cookie in a response from `target`.
pub(crate) fn map(
    status: StatusCode,
    headers: &mut HeaderMap,
    presence: HeaderPresence,
    target: &TargetAddress,
    exchange: &Exchange,
) {
    // An auth service does not serve the requested host, so its URLs must not be mapped to it.
    if !presence.location && !presence.set_cookie || exchange.is_subrequest {
        return;
    }

    let rewrite = exchange.filters().and_then(|it| it.rewrite.applying(&exchange.input).next());
    let is_of_other_rule = |scheme: &str, path: &str| is_of_other_rule(exchange, scheme, path);
    let own_host = own_host(target, exchange);
    let Some(mut mapping) = Mapping::of(target, exchange, rewrite, &is_of_other_rule) else {
        return;
    };
    mapping.rewritten = mapping.rewritten.or(own_host.as_deref());
    mapping.is_own_host = own_host.is_some();

    if presence.location {
        let repeated = repeated_url(status, presence.set_cookie, &exchange.parts);
        edit(headers, &LOCATION, |url| mapping.location(url, repeated));
        edit(headers, &CONTENT_LOCATION, |url| mapping.url(url));
        edit(headers, &REFRESH, |refresh| mapping.refresh(refresh));
    }
    if presence.set_cookie && (mapping.rewritten.is_some() || mapping.relative) {
        edit(headers, &SET_COOKIE, |cookie| mapping.cookie(cookie));
    }
}

/// Returns the request's path and query if a redirect to them would loop.
///
/// After a POST, most redirects lead to a GET instead. A temporary redirect that sets a cookie
/// changes the next request too, and is how applications test whether a client accepts cookies.
fn repeated_url(status: StatusCode, sets_cookie: bool, request: &request::Parts) -> Option<&str> {
    let keeps_method = matches!(request.method, Method::GET | Method::HEAD)
        || matches!(status, StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT);
    let is_permanent =
        matches!(status, StatusCode::MOVED_PERMANENTLY | StatusCode::PERMANENT_REDIRECT);
    if !status.is_redirection() || !keeps_method || sets_cookie && !is_permanent {
        return None;
    }
    request.uri.path_and_query().map(|url| url.as_str())
}

/// Returns the `Host` that this target received if the rule has `hostHeader: target`, and otherwise
/// `None`.
fn own_host(target: &TargetAddress, exchange: &Exchange) -> Option<String> {
    // The recorder has the newer route if the request has waited for a target.
    let rule = &exchange.recorder.route().or(exchange.route.as_ref())?.payload;
    if !rule.policy.forwarding.sends_target_host {
        return None;
    }

    let upstream = rule.upstreams.iter().find(|it| *it.known.endpoint.address == *target)?;
    Some(upstream.known.endpoint.own_host())
}

/// Whether a URL on the requested host would match another rule because of its path. Catch-all
/// rules are ignored. `rest` is the part of the URL after the authority.
fn is_of_other_rule(exchange: &Exchange, scheme: &str, rest: &str) -> bool {
    let rest = as_requested(rest);
    let (path, query) =
        rest.split_once('?').map_or((&*rest, None), |(path, query)| (path, Some(query)));
    let Ok(path) = url::normal_path(path) else { return false };

    let routes = exchange.worker.routes.load();
    let requested = exchange.url();
    let next = MatchInput {
        scheme,
        method: "GET",
        path: &path,
        query,
        ..exchange.match_input(&requested)
    };
    let Some(taker) = routes.first_wanted(&next, &|it| !it.route.is_maintenance()) else {
        return false;
    };

    let as_catch_all = routes.first_wanted(&MatchInput { path: ARBITRARY_PATH, ..next }, &|it| {
        it.route.id == taker.route.id && it.alternative == taker.alternative
    });
    as_catch_all.is_none()
        && exchange.route.as_ref().is_some_and(|own| own.matched().id != taker.route.id)
}

/// Converts the part of a URL after its authority to the path and query that a browser requests.
fn as_requested(rest: &str) -> String {
    let rest = rest.split_once('#').map_or(rest, |(rest, _)| rest);
    let slash = if rest.starts_with('/') { "" } else { "/" };
    format!("{slash}{}", percent_encode(&to_bytes(rest), CONTROLS))
}

fn from_bytes(value: &[u8]) -> Cow<'_, str> {
    match str::from_utf8(value) {
        Ok(text) if text.is_ascii() => Cow::Borrowed(text),
        _ => value.iter().copied().map(char::from).collect(),
    }
}

/// Reverses `from_bytes`. Text that a mapping has added is ASCII.
fn to_bytes(text: &str) -> Vec<u8> {
    text.chars().map(|character| character as u8).collect()
}

/// Replaces each value of the header `name` for which `map` returns a new value.
fn edit(headers: &mut HeaderMap, name: &HeaderName, map: impl Fn(&str) -> Option<String>) {
    let http::header::Entry::Occupied(mut values) = headers.entry(name) else { return };
    for value in values.iter_mut() {
        let mapped = map(&from_bytes(value.as_bytes()));
        if let Some(Ok(mapped)) = mapped.map(|text| HeaderValue::from_bytes(&to_bytes(&text))) {
            *value = mapped;
        }
    }
}

impl<'r> Mapping<'r> {
    /// Builds the mapping for a request. Returns `None` for an HTTP/1.0 request without a host.
    fn of(
        target: &'r TargetAddress,
        exchange: &'r Exchange,
        rewrite: Option<&'r Rewrite>,
        is_of_other_rule: &'r dyn Fn(&str, &str) -> bool,
    ) -> Option<Mapping<'r>> {
        let stated = exchange.trusted.as_deref().and_then(|trusted| trusted.host.as_ref());
        let requested = stated.or(exchange.stored_url.authority.as_ref())?.to_str().ok()?;

        let removed =
            exchange.outgoing.removed_prefix.as_ref().map_or(Some(""), |it| it.to_str().ok())?;
        let prefix = match rewrite.and_then(|rewrite| rewrite.path.as_ref()) {
            Some(PathRewrite::Prefix(new)) => Some((new.trim_end_matches('/'), removed)),
            _ => None,
        };

        let rewritten =
            if rewrite.is_some_and(changes_host) { exchange.outgoing.host.as_ref() } else { None };
        Some(Mapping {
            target,
            rewritten: rewritten.and_then(|host| host.to_str().ok()),
            is_own_host: false,
            scheme: exchange.scheme(),
            requested,
            prefix,
            relative: rewrite.is_some_and(|rewrite| rewrite.map_paths),
            is_of_other_rule,
        })
    }

    /// Maps the URL of a `Location`. `repeated` is the result of `repeated_url`.
    ///
    /// An HTTPS URL of the target usually becomes an HTTP URL for an HTTP client. If the client
    /// would then send the same request again, the target meant to send it to HTTPS.
    fn location(&self, url: &str, repeated: Option<&str>) -> Option<String> {
        let mapped = self.url(url)?;

        let is_https = url.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https:"));
        let rest = mapped.strip_prefix("http://").and_then(|it| it.strip_prefix(self.requested));
        if is_https
            && let Some((rest, repeated)) = rest.zip(repeated)
            && as_requested(rest) == as_requested(&from_bytes(repeated.as_bytes()))
        {
            return Some(format!("https://{}{rest}", url::split_port(self.requested).0));
        }
        Some(mapped)
    }

    /// Maps the URL in a value such as `5; url=/next`, in which `url=` and quotes around the URL are
    /// optional (HTML, "shared declarative refresh steps").
    fn refresh(&self, value: &str) -> Option<String> {
        let rest = value.trim_start_matches(|it: char| it.is_ascii_digit() || it == '.');
        let rest = rest.trim_ascii_start();
        let mut rest = rest.trim_prefix([';', ',']).trim_ascii_start();
        if let Some((name, url)) = rest.split_once('=')
            && name.trim_ascii_end().eq_ignore_ascii_case("url")
        {
            rest = url.trim_ascii_start();
        }

        let (rest, end) = match rest.chars().next()? {
            quote @ ('\'' | '"') => (&rest[1..], rest[1..].find(quote)),
            _ => (rest, None),
        };
        let before = &value[..value.len() - rest.len()];
        let (url, after) = rest.split_at(end.unwrap_or(rest.len()));
        Some(format!("{before}{}{after}", self.url(url)?))
    }

    /// Returns the URL as the client must see it, or `None` if the URL needs no mapping.
    fn url(&self, url: &str) -> Option<String> {
        if url.starts_with('/') && !url.starts_with("//") {
            return self.relative.then(|| self.path(url).into_owned());
        }

        // Split the absolute URL.
        let (scheme, rest) = match url.strip_prefix("//") {
            Some(rest) if self.relative || self.is_own_host => (self.scheme, rest),
            _ => url.split_once("://")?,
        };
        let default = match scheme.to_ascii_lowercase().as_str() {
            "http" => 80,
            "https" => 443,
            _ => return None,
        };

        let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
        let (authority, path) = rest.split_at(end);
        // A redirect from HTTP to HTTPS must keep its scheme.
        let is_upgrade = default == 443 && self.scheme == "http";

        // Map the path.
        let mapped = match self.prefix {
            _ if path.starts_with('/') => self.path(path),
            Some(_) if self.relative => self.path(&format!("/{path}")).into_owned().into(),
            _ => Cow::Borrowed(path),
        };

        // Look up rules with the scheme that the client will use, not the URL's. An application
        // behind TLS may write `http` for a page that only has a rule for HTTPS.
        let next_scheme = if is_upgrade { "https" } else { self.scheme };

        // Map the scheme and authority, if the URL names the target or the requested host.
        let (scheme, authority) = if self.names_target(authority, default) {
            if is_upgrade && self.is_own_host && self.target.scheme != Scheme::Https {
                ("https", url::split_port(self.requested).0)
            } else {
                (self.scheme, self.requested)
            }
        } else if self.relative
            && self.names_requested(authority, default)
            && (mapped == path || !(self.is_of_other_rule)(next_scheme, path))
        {
            if is_upgrade { (scheme, authority) } else { (self.scheme, self.requested) }
        } else {
            return None;
        };

        Some(format!("{scheme}://{authority}{mapped}"))
    }

    /// Whether `authority` names the requested host, with the requested or the default port.
    fn names_requested(&self, authority: &str, default: u16) -> bool {
        let Ok(named) = url::parse(authority) else { return false };
        let Ok(requested) = url::parse(self.requested) else { return false };
        named.host == requested.host
            && named.port().is_none_or(|port| port == default || Some(port) == requested.port())
    }

    /// Whether `authority` refers to the target. It may be the target's address, the Host that the
    /// target received, or the requested host with the target's port.
    fn names_target(&self, authority: &str, default: u16) -> bool {
        let Ok(named) = url::parse(authority) else { return false };
        let port = named.port().unwrap_or(default);
        let is_own = port == self.target.port;

        // This returns the port of `other`, provided that its host is the named host.
        let same_host = |other: &str| {
            let other = url::parse(other).ok();
            other.filter(|other| other.host == named.host).map(|other| other.port())
        };

        if is_own && same_host(&self.target.authority()).is_some() {
            return true;
        }
        if let Some(rewritten_port) = self.rewritten.and_then(same_host)
            && (is_own || rewritten_port.is_none_or(|other| port == other))
        {
            return true;
        }
        is_own && same_host(self.requested).is_some_and(|other| other != named.port())
    }

    /// Maps a path of the target to the client's path.
    ///
    /// A path that already has the client's prefix is unchanged, because applications that read
    /// X-Forwarded-Prefix add the prefix themselves.
    fn path<'p>(&self, path: &'p str) -> Cow<'p, str> {
        let Some((own, clients)) = self.prefix else { return Cow::Borrowed(path) };
        let below = |prefix: &str| {
            let rest = path.strip_prefix(prefix)?;
            (rest.is_empty() || rest.starts_with(['/', '?', '#'])).then_some(rest)
        };

        if !clients.is_empty() && below(clients).is_some() {
            return Cow::Borrowed(path);
        }
        below(own).map_or(Cow::Borrowed(path), |rest| {
            let slash = if clients.is_empty() && !rest.starts_with('/') { "/" } else { "" };
            Cow::Owned(format!("{clients}{slash}{rest}"))
        })
    }

    /// Maps the Domain and Path of a Set-Cookie value. Returns `None` if nothing changes.
    ///
    /// Domain is removed if the requested host is an IP address or has no dot, because browsers
    /// refuse such a domain.
    fn cookie(&self, cookie: &str) -> Option<String> {
        let mut changed = false;
        let mut parts = Vec::new();
        for part in cookie.split(';') {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            let name = name.trim_ascii();
            let value = value.trim_ascii();

            // Map the `Domain` and `Path` attributes. Skip the first part, which is the cookie's
            // own name and value.
            if !parts.is_empty() && name.eq_ignore_ascii_case("domain") && self.is_rewritten(value)
            {
                changed = true;
                let (host, _) = url::split_port(self.requested);
                let is_address = host.starts_with('[') || host.parse::<std::net::IpAddr>().is_ok();
                if host.contains('.') && !is_address {
                    parts.push(Cow::Owned(format!(" {name}={host}")));
                }
            } else if !parts.is_empty() && name.eq_ignore_ascii_case("path") && self.relative {
                let mapped = self.path(value);
                let mapped = if mapped.len() > 1 { mapped.trim_end_matches('/') } else { &mapped };
                let mapped = if value.len() > 1 && value.ends_with('/') && mapped != "/" {
                    format!(" {name}={mapped}/")
                } else {
                    format!(" {name}={mapped}")
                };
                changed |= mapped != part;
                parts.push(Cow::Owned(mapped));
            } else {
                parts.push(Cow::Borrowed(part));
            }
        }

        changed.then(|| parts.join(";"))
    }

    /// Whether the domain of a cookie is the Host that the target saw.
    fn is_rewritten(&self, domain: &str) -> bool {
        let domain = domain.trim_prefix('.');
        self.rewritten.is_some_and(|host| url::split_port(host).0.eq_ignore_ascii_case(domain))
    }
}

#[cfg(test)]
mod tests;
