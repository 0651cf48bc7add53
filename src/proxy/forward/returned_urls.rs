//! Rewrites the target's address in response headers to the address that the client requested.
//!
//! An application that builds URLs from its own address, or from the Host and the path that a rule
//! rewrites, would send its clients to a place that they cannot reach.

use std::borrow::Cow;

use http::header::{CONTENT_LOCATION, HeaderMap, HeaderName, HeaderValue, LOCATION, SET_COOKIE};
use tradewind_model::rule::{PathRewrite, Rewrite, Scheme, TargetAddress};
use tradewind_routing::matching::matcher::MatchInput;
use tradewind_rules::filters::kinds::rewrite::changes_host;

use crate::exchange::{Exchange, url};
use crate::transport::header_presence::HeaderPresence;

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

/// Rewrites Location, Content-Location and Set-Cookie in a response from `target`.
pub(crate) fn map(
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
        edit(headers, &LOCATION, |url| mapping.url(url));
        edit(headers, &CONTENT_LOCATION, |url| mapping.url(url));
    }
    if presence.set_cookie && (mapping.rewritten.is_some() || mapping.relative) {
        edit(headers, &SET_COOKIE, |cookie| mapping.cookie(cookie));
    }
}

/// Returns the `Host` that this target received if the rule has `hostHeader: target`, and otherwise
/// `None`.
fn own_host(target: &TargetAddress, exchange: &Exchange) -> Option<String> {
    let rule = &exchange.route.as_ref()?.payload;
    if !rule.policy.forwarding.sends_target_host {
        return None;
    }

    let upstream = rule.upstreams.iter().find(|it| *it.known.endpoint.address == *target)?;
    Some(upstream.known.endpoint.own_host())
}

/// Whether a URL on the requested host would match another rule because of its path. Catch-all
/// rules are ignored. `rest` is the part of the URL after the authority.
fn is_of_other_rule(exchange: &Exchange, scheme: &str, rest: &str) -> bool {
    let rest = rest.split_once('#').map_or(rest, |(rest, _)| rest);
    let (path, query) =
        rest.split_once('?').map_or((rest, None), |(path, query)| (path, Some(query)));
    let Ok(path) = url::normal_path(if path.is_empty() { "/" } else { path }) else { return false };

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
    as_catch_all.is_none() && exchange.route.as_ref().is_some_and(|own| own.id != taker.route.id)
}

/// Replaces each value of the header `name` for which `map` returns a new value.
fn edit(headers: &mut HeaderMap, name: &HeaderName, map: impl Fn(&str) -> Option<String>) {
    let http::header::Entry::Occupied(mut values) = headers.entry(name) else { return };
    for value in values.iter_mut() {
        let mapped = value.to_str().ok().and_then(&map);
        if let Some(Ok(mapped)) = mapped.map(|text| HeaderValue::from_bytes(text.as_bytes())) {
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
            let name = name.trim();
            let value = value.trim();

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
        let domain = domain.strip_prefix('.').unwrap_or(domain);
        self.rewritten.is_some_and(|host| url::split_port(host).0.eq_ignore_ascii_case(domain))
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn target() -> TargetAddress {
        TargetAddress { scheme: Scheme::Http, host: "10.0.0.1".to_string(), port: 9000, via: None }
    }

    fn mapping<'r>(target: &'r TargetAddress, prefix: Option<(&'r str, &'r str)>) -> Mapping<'r> {
        Mapping {
            target,
            rewritten: Some("shop.internal"),
            is_own_host: false,
            scheme: "https",
            requested: "shop.example:8443",
            prefix,
            relative: false,
            is_of_other_rule: &|_, _| false,
        }
    }

    #[test]
    fn a_target_with_its_own_host_can_send_a_visitor_to_https() {
        for (scheme, expected) in [
            (Scheme::Http, "https://shop.example/a"),
            (Scheme::Https, "http://shop.example:8443/a"),
        ] {
            let target = TargetAddress { scheme, ..target() };
            let mapping = Mapping { scheme: "http", is_own_host: true, ..mapping(&target, None) };
            assert_eq!(mapping.url("https://shop.internal/a").unwrap(), expected);
            assert_eq!(mapping.url("//shop.internal/a").unwrap(), "http://shop.example:8443/a");
        }
    }

    #[test]
    fn urls_that_name_the_target_are_mapped_and_no_others() {
        let target = target();
        let mapping = mapping(&target, None);
        let cases = [
            ("http://10.0.0.1:9000/a?b#c", Some("https://shop.example:8443/a?b#c")),
            ("http://10.0.0.1:9000", Some("https://shop.example:8443")),
            ("https://Shop.Internal/a", Some("https://shop.example:8443/a")),
            ("http://shop.internal:9000?x", Some("https://shop.example:8443?x")),
            ("http://shop.example:9000/a", Some("https://shop.example:8443/a")),
            ("http://10.0.0.1/a", None),
            ("http://10.0.0.2:9000/a", None),
            ("http://shop.example/a", None),
            ("https://login.example/?to=http://10.0.0.1:9000/a", None),
            ("/a", None),
            ("a", None),
            ("//10.0.0.1:9000/a", None),
            ("ftp://10.0.0.1:9000/a", None),
        ];
        for (url, expected) in cases {
            assert_eq!(mapping.url(url).as_deref(), expected, "{url}");
        }
    }

    #[test]
    fn map_paths_also_maps_urls_of_the_requested_host() {
        let target = target();
        let mapping = Mapping { relative: true, ..mapping(&target, Some(("", "/docs"))) };
        for (url, expected) in [
            ("http://shop.example:8443/a/", Some("https://shop.example:8443/docs/a/")),
            ("http://Shop.Example/a?b", Some("https://shop.example:8443/docs/a?b")),
            ("https://shop.example:8443/docs/a", Some("https://shop.example:8443/docs/a")),
            ("//shop.example:8443/a", Some("https://shop.example:8443/docs/a")),
            ("http://shop.example?a", Some("https://shop.example:8443/docs/?a")),
            ("https://shop.example:7443/a", None),
            ("https://login.example/a", None),
        ] {
            assert_eq!(mapping.url(url).as_deref(), expected, "{url}");
        }
        let plain = Mapping { scheme: "http", requested: "shop.example:8080", ..mapping };
        let upgrade = plain.url("https://shop.example/a");
        assert_eq!(upgrade.as_deref(), Some("https://shop.example/docs/a"), "no redirect loop");
    }

    #[test]
    fn a_replaced_prefix_comes_back_once() {
        let target = target();
        for (own, clients, path, expected) in [
            ("", "/docs", "/guide/", "/docs/guide/"),
            ("", "/docs", "/docs/guide/", "/docs/guide/"),
            ("", "/docs", "/docsets", "/docs/docsets"),
            ("", "/docs", "/", "/docs/"),
            ("/v2", "/v1", "/v2/a?b", "/v1/a?b"),
            ("/v2", "/v1", "/v2", "/v1"),
            ("/v2", "/v1", "/other", "/other"),
            ("/v2", "", "/v2", "/"),
            ("/v2", "", "/v2/a", "/a"),
        ] {
            let mapping = mapping(&target, Some((own, clients)));
            assert_eq!(mapping.path(path), expected, "{own} {clients} {path}");
        }
    }

    #[test]
    fn cookies_get_the_requested_domain_and_on_request_its_paths() {
        let target = target();
        let domain = mapping(&target, Some(("", "/docs")));
        let cookie = "s=1; Domain=.shop.internal; Path=/; Secure";
        let mapped = domain.cookie(cookie);
        assert_eq!(mapped.as_deref(), Some("s=1; Domain=shop.example; Path=/; Secure"));
        assert_eq!(domain.cookie("domain=shop.internal; Path=/a"), None, "that is its name");
        let paths = Mapping { requested: "127.0.0.1:80", relative: true, ..domain };
        assert_eq!(paths.cookie(cookie).as_deref(), Some("s=1; Path=/docs; Secure"));
        assert_eq!(paths.cookie("s=1; path=/a/").as_deref(), Some("s=1; path=/docs/a/"));
        assert_eq!(paths.url("/guide").as_deref(), Some("/docs/guide"));
        let at_root = Mapping { prefix: Some(("/app", "")), ..paths };
        assert_eq!(at_root.cookie("s=1; Path=/app/").as_deref(), Some("s=1; Path=/"));
    }
}
