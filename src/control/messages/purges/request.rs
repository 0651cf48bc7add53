//! Requests to purge: the command line, the JSON of `POST /v1/purge`, and the gRPC message.
//!
//! All three are read by `PurgeFields::parse`, which brings hosts and paths into the form in which
//! routing compares them. It does not check permissions.

use std::time::Duration;

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tradewind_matching::matcher;
use tradewind_model::limits;
use tradewind_model::protocol::purge::{Purge, PurgeScope};
use tradewind_model::protocol::purge_batch::MAX_PURGES;
use tradewind_model::rule::HostPattern;
use tradewind_proto::codecs::AsIs;
use tradewind_proto::conversions::purges::{MAX_HOSTS, MAX_TEXT_BYTES};
use tradewind_proto::convert::Field;
use tradewind_proto::{field, message, v1 as proto};
use tradewind_rules::syntax::text::host_pattern;

pub const MAX_REQUEST_BYTES: usize = 1 << 20;
/// The longest time that a purge may wait for nodes. It is below the timeouts of the command and of
/// the peer port.
const MAX_WAIT: Duration = Duration::from_secs(25);
const DEFAULT_WAIT: Duration = Duration::from_secs(20);
/// What browsers percent-encode in a path and in a query, besides non-ASCII characters (WHATWG URL).
const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>');

/// A purge request, before validation. `PurgeRequest` in `purge.proto` describes the fields.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct PurgeFields {
    pub urls: Vec<String>,
    pub hosts: Vec<String>,
    pub prefixes: Vec<String>,
    pub tags: Vec<String>,
    pub all: bool,
    pub soft: bool,
    pub wait: bool,
    pub timeout_ms: u32,
    pub author: String,
}

// The strings are not validated here, because `parse` does so with better messages.
message!(PurgeFields as proto::PurgeRequest {
    urls = AsIs,
    hosts = AsIs,
    prefixes = AsIs,
    tags = AsIs,
    all,
    soft,
    wait,
    timeout_ms,
    author = AsIs,
});

/// A valid request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeRequest {
    /// The purges to issue. Invariant: there are between 1 and `MAX_PURGES`.
    pub purges: Vec<Purge>,
    /// How long to wait for the nodes to apply the purges. `None` means not to wait.
    pub wait: Option<Duration>,
}

/// The reason why a purge request is invalid, with advice on how to correct it. Nothing was purged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPurge(String);

impl PurgeFields {
    pub fn parse(&self) -> Result<PurgeRequest, InvalidPurge> {
        let mut scopes = Vec::new();
        for prefix in &self.prefixes {
            scopes.push(prefix_scope(prefix)?);
        }
        for tag in &self.tags {
            scopes.push(tag_scope(tag)?);
        }
        scopes.extend(self.all.then_some(PurgeScope::All));
        self.check_combination(scopes.len())?;

        let hosts = self.host_patterns()?;
        let mut covered: Vec<_> = scopes.into_iter().map(|scope| (hosts.clone(), scope)).collect();
        for url in &self.urls {
            let (host, scope) = url_scope(url)?;
            covered.push((vec![host], scope));
        }

        let author = field::beginning(&self.author, limits::WORD_BYTES);
        let purges = covered.into_iter().map(|(hosts, scope)| Purge {
            hosts,
            scope,
            soft: self.soft,
            author: author.to_owned(),
            rule_prefixes: Vec::new(),
        });
        Ok(PurgeRequest { purges: purges.collect(), wait: wait(self.wait, self.timeout_ms)? })
    }

    /// Checks that the request's fields fit together and are within their limits. `scopes` is the
    /// number of purges that need `hosts`.
    fn check_combination(&self, scopes: usize) -> Result<(), InvalidPurge> {
        if scopes + self.urls.len() > MAX_PURGES {
            return invalid(format!(
                "a request can contain at most {MAX_PURGES} URLs, prefixes and tags; split it, or \
                 purge a common prefix or tag"
            ));
        }

        match (scopes, self.hosts.len()) {
            (0, 0) if self.urls.is_empty() => {
                invalid("nothing to purge; specify a URL, or a host with a prefix, a tag or `all`")
            }
            (0, 1..) => invalid(
                "a host must be combined with a prefix, a tag or `all`; omit the host when purging \
                 URLs",
            ),
            (1.., 0) => invalid(
                "a host is required to purge a prefix, a tag or `all`; use '*' for all hosts",
            ),
            (_, hosts) if hosts > MAX_HOSTS => invalid(format!(
                "a request can contain at most {MAX_HOSTS} hosts; split it into smaller \
                     requests"
            )),
            _ => Ok(()),
        }
    }

    /// Parses `hosts`. Returns an empty list, which means every host, if one of them is `*`.
    fn host_patterns(&self) -> Result<Vec<HostPattern>, InvalidPurge> {
        let named = self.hosts.iter().filter(|host| *host != "*");
        let patterns = named.map(|host| read_host(host)).collect::<Result<Vec<_>, _>>()?;
        Ok(if patterns.len() < self.hosts.len() { Vec::new() } else { patterns })
    }
}

impl PurgeRequest {
    /// Reads the body of `POST /v1/purge`.
    pub fn from_json(body: &[u8]) -> Result<PurgeRequest, InvalidPurge> {
        match serde_json::from_slice::<PurgeFields>(body) {
            Ok(fields) => fields.parse(),
            Err(error) => invalid(format!(
                "invalid purge request, expected a body such as {{\"urls\": \
                 [\"https://shop.example.com/a\"]}}: {error}"
            )),
        }
    }

    pub fn from_message(message: proto::PurgeRequest) -> Result<PurgeRequest, InvalidPurge> {
        if message.forwarded.is_empty() {
            let fields = PurgeFields::from_wire(&message, "purge");
            return fields.map_err(|error| InvalidPurge(error.to_string()))?.parse();
        }

        let proto::PurgeRequest { urls, hosts, prefixes, tags, all, timeout_ms, .. } = message;
        let has_others = all || [urls, hosts, prefixes, tags].iter().any(|list| !list.is_empty());
        if has_others || message.forwarded.len() > MAX_PURGES {
            return invalid(format!(
                "`forwarded` can contain at most {MAX_PURGES} purges and cannot be combined with \
                 other purge fields"
            ));
        }

        match Vec::from_wire(&message.forwarded, "forwarded") {
            Ok(purges) => Ok(PurgeRequest { purges, wait: wait(message.wait, timeout_ms)? }),
            Err(error) => invalid(format!("invalid forwarded purge: {error}")),
        }
    }

    /// Builds the message with which a node forwards the request to an orchestrator.
    pub fn forwarded(&self) -> proto::PurgeRequest {
        let timeout = self.wait.unwrap_or_default().as_millis();
        proto::PurgeRequest {
            forwarded: self.purges.to_wire(),
            wait: self.wait.is_some(),
            timeout_ms: u32::try_from(timeout).unwrap_or(u32::MAX),
            ..proto::PurgeRequest::default()
        }
    }
}

fn wait(is_awaited: bool, timeout_ms: u32) -> Result<Option<Duration>, InvalidPurge> {
    match Duration::from_millis(timeout_ms.into()) {
        timeout if timeout > MAX_WAIT => {
            invalid(format!("the timeout must be at most {} seconds", MAX_WAIT.as_secs()))
        }
        _ if !is_awaited => Ok(None),
        Duration::ZERO => Ok(Some(DEFAULT_WAIT)),
        timeout => Ok(Some(timeout)),
    }
}

fn url_scope(url: &str) -> Result<(HostPattern, PurgeScope), InvalidPurge> {
    let is_http = |scheme: &str| ["http", "https"].contains(&scheme.to_ascii_lowercase().as_str());
    let Some((_, rest)) = url.split_once("://").filter(|(scheme, _)| is_http(scheme)) else {
        return invalid(format!(
            "invalid URL {url:?}: must start with http:// or https:// (either purges both), for \
             example https://shop.example.com/a"
        ));
    };

    // Drop the fragment, which clients never send.
    let rest = rest.split_once('#').map_or(rest, |(sent, _)| sent);
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
    let host = match authority.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        _ => authority,
    };

    if path.ends_with('*') {
        return invalid(format!(
            "invalid URL {url:?}: wildcards are not supported; purge a prefix to cover everything \
             below a path"
        ));
    }

    let path = read_path(path)?;
    let query = utf8_percent_encode(query, ENCODED).to_string();
    check_length(path.len() + 1 + query.len())?;
    let query = Some(query).filter(|query| !query.is_empty());
    Ok((read_host(host)?, PurgeScope::Url { path, query }))
}

fn prefix_scope(prefix: &str) -> Result<PurgeScope, InvalidPurge> {
    if !prefix.starts_with('/') || prefix.contains(['?', '#']) || prefix.ends_with('*') {
        return invalid(format!(
            "invalid prefix {prefix:?}: must start with a slash and contain no query or wildcard, \
             for example /img"
        ));
    }

    let path = read_path(prefix)?;
    check_length(path.len())?;
    Ok(match path.trim_end_matches('/') {
        "" => PurgeScope::All,
        prefix => PurgeScope::Prefix(prefix.to_owned()),
    })
}

fn tag_scope(tag: &str) -> Result<PurgeScope, InvalidPurge> {
    if tag.is_empty() || tag.chars().any(char::is_control) {
        return invalid(format!(
            "invalid tag {tag:?}: must not be empty or contain control characters"
        ));
    }
    check_length(tag.len())?;
    Ok(PurgeScope::Tag(tag.to_owned()))
}

fn read_host(host: &str) -> Result<HostPattern, InvalidPurge> {
    host_pattern(host).map_err(|error| InvalidPurge(format!("invalid host: {}", error.detail)))
}

/// Normalises an absolute path into the form in which routing compares it.
fn read_path(path: &str) -> Result<String, InvalidPurge> {
    let encoded = utf8_percent_encode(path, ENCODED).to_string();
    let normal = matcher::normal(&encoded);
    if normal.split('/').any(|segment| segment == "..") {
        return invalid(format!(
            "path {path:?} contains the segment \"..\", which is not allowed; normalise the path \
             first"
        ));
    }

    let segments: Vec<&str> = normal.split('/').filter(|segment| *segment != ".").collect();
    let end = if normal.ends_with("/.") { "/" } else { "" };
    Ok(format!("{}{end}", segments.join("/")))
}

fn check_length(bytes: usize) -> Result<(), InvalidPurge> {
    if bytes > MAX_TEXT_BYTES {
        return invalid(format!("each URL, prefix and tag must be at most {MAX_TEXT_BYTES} bytes"));
    }
    Ok(())
}

fn invalid<T>(why: impl Into<String>) -> Result<T, InvalidPurge> {
    Err(InvalidPurge(why.into()))
}
