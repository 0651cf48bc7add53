//! The flags of a node's traffic ports, and their conversion to typed settings.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use tradewind_model::network::Network;
use tradewind_model::rule::ports::NamedPort;
use tradewind_node::{HttpsRedirect, NodeLimits, TrafficOptions};
use tradewind_platform::tls::client::KeyExchange;
use tradewind_platform::tls::store::Certificates;
use tradewind_proxy::exchange::bounds::{DEFAULT_STREAMS, MAX_STREAMS, SPARE_CONNECTIONS};
use tradewind_proxy::exchange::shedding;
use tradewind_rules::syntax::quantity::{parse_duration, parse_size};
use tradewind_telemetry::request_metrics::MetricOptions;

use super::traces::TraceArguments;
use crate::cli::values::{entries, listener, paths};

#[derive(Debug, Args)]
pub(crate) struct TrafficArguments {
    /// An address to listen on for HTTPS (repeatable). Certificates come from --certificate, or
    /// from the fleet: see `tradewind certificate`
    #[arg(
        long = "listen-tls",
        env = "TRADEWIND_LISTEN_TLS",
        value_name = "ADDRESS",
        value_delimiter = ',',
        value_parser = listener
    )]
    listen_tls: Vec<SocketAddr>,
    /// A named port that serves only the rules that list it in match.ports, such as ssh=:2222
    /// (repeatable). It accepts both HTTP and TLS unless you append /http or /tls.
    /// spare=:20000-20063 opens spare-0 to spare-63
    #[arg(long = "port", env = "TRADEWIND_PORT", value_name = "NAME=ADDRESS")]
    #[arg(value_delimiter = ',', value_parser = |text: &str| NamedPort::read(text, listener))]
    ports: Vec<NamedPort>,
    /// Also serve HTTP/3 over UDP on the --listen-tls addresses
    #[arg(long, env = "TRADEWIND_HTTP3")]
    http3: bool,
    /// The HTTP/3 congestion control algorithm; `tolerant` maintains throughput under the light
    /// packet loss of wireless links
    #[arg(long, env = "TRADEWIND_HTTP3_CONGESTION", value_name = "KIND")]
    #[arg(value_parser = ["tolerant", "cubic"], default_value = "tolerant")]
    http3_congestion: String,
    /// Redirect all plain HTTP requests to HTTPS, before any rule applies. Pass a port if clients
    /// reach --listen-tls through a port mapping [default: off; on for `serve` with HTTPS]
    #[arg(
        long,
        env = "TRADEWIND_REDIRECT_HTTPS",
        value_name = "on|off|PORT",
        num_args = 0..=1,
        default_missing_value = "on",
        value_parser = https_redirect
    )]
    redirect_https: Option<HttpsRedirect>,
    /// The relay listen address, through which other nodes reach this region's private targets
    /// (`via: region` in rules); may be the same as a --listen-tls address (repeatable)
    #[arg(
        long = "relay-listen",
        env = "TRADEWIND_RELAY_LISTEN",
        value_name = "ADDRESS",
        value_delimiter = ',',
        value_parser = listener
    )]
    listen_relay: Vec<SocketAddr>,
    /// The IP address and port that other regions use to reach --relay-listen, such as a TCP
    /// load balancer's address; several nodes in a region may share one address [default: same as
    /// --relay-listen]
    #[arg(
        long,
        env = "TRADEWIND_RELAY_ADVERTISE",
        value_name = "ADDRESS",
        value_parser = relay_address
    )]
    relay_advertise: Option<SocketAddr>,
    /// Allow `via: region` requests to be rerouted through a third region when the direct path
    /// is down or slower, and let this relay forward such requests for other nodes
    #[arg(long, env = "TRADEWIND_DETOURS", value_name = "on|off", default_value = "on", value_parser = ["on", "off"], hide_possible_values = true)]
    detours: String,
    /// A PEM file with a certificate chain and its key, or a directory of such files, including a
    /// certbot or Kubernetes Secret directory. The key can also be in a .key file with the same
    /// base name. The client's server name (SNI) selects the certificate, and the first one is
    /// the default. Files are reloaded when they change (repeatable)
    #[arg(
        long = "certificate",
        env = "TRADEWIND_CERTIFICATE",
        value_name = "PATH",
        value_delimiter = ','
    )]
    certificates: Vec<PathBuf>,
    /// A network of load balancers that send a PROXY protocol header (repeatable)
    #[arg(
        long = "proxy-protocol",
        env = "TRADEWIND_PROXY_PROTOCOL",
        value_name = "CIDR",
        value_delimiter = ','
    )]
    proxy_protocol: Vec<String>,
    /// A network of proxies whose X-Forwarded-* and Forwarded headers are trusted (repeatable)
    #[arg(
        long = "trusted-proxies",
        env = "TRADEWIND_TRUSTED_PROXIES",
        value_name = "CIDR",
        value_delimiter = ','
    )]
    trusted_proxies: Vec<String>,
    /// Verify https targets with the CAs in this PEM file, or in a directory of such files
    /// (repeatable) [default: the public and system CAs]
    #[arg(
        long = "target-ca",
        env = "TRADEWIND_TARGET_CA",
        value_name = "PATH",
        value_delimiter = ','
    )]
    target_ca: Vec<PathBuf>,
    /// A client certificate and its key for https targets that request one, in the same formats as
    /// --certificate
    #[arg(long = "target-certificate", env = "TRADEWIND_TARGET_CERTIFICATE", value_name = "PATH")]
    target_certificate: Option<PathBuf>,
    /// The TLS key exchange offered to https targets; use `classic` with middleboxes that drop the
    /// larger post-quantum ClientHello
    #[arg(long, env = "TRADEWIND_TARGET_KEY_EXCHANGE", value_name = "KIND")]
    #[arg(value_parser = ["post-quantum", "classic"], default_value = "post-quantum")]
    target_key_exchange: String,
    /// The idle timeout for client connections; set it higher than that of any load balancer in
    /// front of this node
    #[arg(long, env = "TRADEWIND_KEEP_ALIVE", value_name = "DURATION", default_value = "75s")]
    keep_alive: String,
    /// The maximum number of client connections; 0 means the default [default: based on the open
    /// file limit]
    #[arg(long, env = "TRADEWIND_MAX_CONNECTIONS", value_name = "N")]
    max_connections: Option<u32>,
    /// The maximum number of concurrent requests per HTTP/2 or HTTP/3 client connection, up to 2048
    #[arg(long, env = "TRADEWIND_MAX_STREAMS", value_name = "N", default_value_t = DEFAULT_STREAMS)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_STREAMS)))]
    max_streams: u32,
    /// The maximum number of idle connections across all targets; those least likely to be
    /// reused are closed first.
    /// 0 means no limit [default: 4096 or 256 per thread, plus the recent peak of concurrent requests]
    #[arg(long, env = "TRADEWIND_MAX_IDLE_TARGET_CONNECTIONS", value_name = "N")]
    max_idle_target_connections: Option<usize>,
    /// The maximum number of distant addresses for which a connection is opened ahead of the next
    /// request. 0 turns this off
    #[arg(long, env = "TRADEWIND_SPARE_CONNECTIONS", value_name = "N", default_value_t = SPARE_CONNECTIONS)]
    spare_connections: usize,
    /// The maximum number of concurrent requests; excess requests are rejected with 503. 0 means
    /// no limit
    #[arg(
        long,
        env = "TRADEWIND_MAX_REQUESTS",
        value_name = "N",
        default_value_t = shedding::DEFAULT_MAX_REQUESTS
    )]
    max_requests: u32,
    /// The node's memory limit; requests are rejected with 503 while usage exceeds 90 % of it. 0
    /// means no limit
    /// [default: the memory limit of the system]
    #[arg(long, env = "TRADEWIND_MAX_MEMORY", value_name = "SIZE")]
    max_memory: Option<String>,
    /// The memory available to the response cache (the `cache` filter). The cache shrinks while the
    /// node uses more than 80 % of --max-memory. 0 disables the cache [default: an eighth of
    /// --max-memory]
    #[arg(long, env = "TRADEWIND_CACHE_MEMORY", value_name = "SIZE")]
    cache_memory: Option<String>,
    /// The maximum size of a request body; a rule can set a lower limit. 0 means no limit [default:
    /// no limit]
    #[arg(long, env = "TRADEWIND_MAX_REQUEST_BODY", value_name = "SIZE")]
    max_request_body: Option<String>,
    /// Record response time histograms per target, or only per rule, which produces far fewer
    /// series
    #[arg(long, env = "TRADEWIND_METRICS_HISTOGRAMS", value_name = "target|rule")]
    #[arg(default_value = "target", value_parser = ["target", "rule"], hide_possible_values = true)]
    metrics_histograms: String,
    /// Also count each rule's responses by exact status code
    #[arg(long, env = "TRADEWIND_METRICS_STATUS_CODES")]
    metrics_status_codes: bool,
    #[command(flatten)]
    traces: TraceArguments,
}

impl TrafficArguments {
    /// Whether `--certificate` or `--listen-tls` is given.
    pub(super) fn asks_for_https(&self) -> bool {
        !self.certificates.is_empty() || !self.listen_tls.is_empty()
    }

    /// Returns the first given flag that requires HTTPS.
    pub(super) fn flag_for_https(&self) -> Option<&'static str> {
        let redirects = self.redirect_https.is_some_and(|how| how != HttpsRedirect::Off);
        let flags = [(self.http3, "--http3"), (redirects, "--redirect-https")];
        flags.into_iter().find(|(is_given, _)| *is_given).map(|(_, flag)| flag)
    }

    /// Turns on HTTPS at `addresses`, and the redirect to it, unless `--listen-tls` or
    /// `--redirect-https` says otherwise.
    pub(super) fn default_to_https(&mut self, addresses: BTreeSet<SocketAddr>) {
        if self.listen_tls.is_empty() {
            self.listen_tls.extend(addresses);
        }
        self.redirect_https.get_or_insert(HttpsRedirect::On);
    }

    /// Reads the files of `--certificate`. Without files, a node that may serve TLS uses the
    /// fleet's certificates.
    fn read_certificates(&self, note: &mut impl FnMut(String)) -> Option<Certificates> {
        if self.certificates.is_empty() {
            let may_use_tls = !self.listen_tls.is_empty() || !self.ports.is_empty();
            return may_use_tls.then(Certificates::of_fleet);
        }

        let read = Certificates::read(paths(&self.certificates));
        read.map_err(|why| note(format!("--certificate {why}"))).ok()
    }

    /// Converts the flags to traffic options. Reports each invalid flag to `note`.
    pub(crate) fn options(&self, note: &mut impl FnMut(String)) -> TrafficOptions {
        let certificates = self.read_certificates(note).map(Arc::new);
        let announcers = networks("--proxy-protocol", &self.proxy_protocol, note);
        let believed = networks("--trusted-proxies", &self.trusted_proxies, note);

        let memory = size_limit("--max-memory", self.max_memory.as_deref(), note);
        let body = size_limit("--max-request-body", self.max_request_body.as_deref(), note);
        // `size_limit` turns 0 into "no limit". Undo that for the cache, which 0 turns off.
        let cache = size_limit("--cache-memory", self.cache_memory.as_deref(), note);
        let cache = cache.map(|size| if size == u64::MAX { 0 } else { size });
        if cache.zip(memory).is_some_and(|(cache, memory)| cache >= memory) {
            note("--cache-memory must be smaller than --max-memory".to_owned());
        }

        let idle = parse_duration(&self.keep_alive).ok().filter(|idle| !idle.is_zero());
        if idle.is_none() {
            let what = "must be a duration greater than zero, such as 75s";
            note(format!("--keep-alive {:?} {what}", self.keep_alive));
        }

        let connections = self.max_connections.filter(|most| *most > 0);
        let requests = if self.max_requests == 0 { u32::MAX } else { self.max_requests };
        TrafficOptions {
            ceilings: NodeLimits {
                connections: connections.and_then(|most| usize::try_from(most).ok()),
                idle_connections: self
                    .max_idle_target_connections
                    .map(|most| if most == 0 { usize::MAX } else { most }),
                spare_connections: Some(self.spare_connections),
                streams: Some(self.max_streams),
                requests: Some(requests),
                memory,
                cache,
                body,
                idle,
                uses_plain_cubic: self.http3_congestion == "cubic",
            },
            announcers,
            believed,
            listen_tls: self.listen_tls.clone(),
            ports: self.ports.clone(),
            http3: self.http3,
            redirect_https: self.redirect_https.unwrap_or_default(),
            listen_relay: self.listen_relay.clone(),
            relay_advertise: self.relay_advertise,
            without_detours: self.detours == "off",
            certificates,
            target_authorities: paths(&self.target_ca),
            target_key_exchange: match &*self.target_key_exchange {
                "classic" => KeyExchange::Classic,
                _ => KeyExchange::PostQuantum,
            },
            target_identity: self.target_certificate.clone(),
            metrics: MetricOptions {
                histograms_by_rule: self.metrics_histograms == "rule",
                status_codes: self.metrics_status_codes,
            },
            traces: self.traces.options(note),
        }
    }
}

/// Parses a size limit, in which 0 means no limit and becomes `u64::MAX`. Reports an invalid size
/// to `note`.
fn size_limit(flag: &str, size: Option<&str>, note: &mut impl FnMut(String)) -> Option<u64> {
    let size = size?.trim();
    if size == "0" {
        return Some(u64::MAX);
    }

    let parsed = parse_size(size).map(|size| if size == 0 { u64::MAX } else { size });
    if let Err(why) = &parsed {
        let hint = why.hint.as_deref().map_or(String::new(), |hint| format!(" ({hint})"));
        note(format!("{flag} {size}: {}{hint}", why.detail));
    }
    parsed.ok()
}

fn relay_address(text: &str) -> Result<SocketAddr, &'static str> {
    let address = text.trim().parse::<SocketAddr>().ok();
    address.filter(|address| !address.ip().is_unspecified() && address.port() != 0).ok_or(
        "expected the IP address and port that other regions connect to, such as 203.0.113.7:7600; \
         host names are not supported",
    )
}

fn https_redirect(text: &str) -> Result<HttpsRedirect, &'static str> {
    match text.trim() {
        "on" | "true" => Ok(HttpsRedirect::On),
        "off" | "false" => Ok(HttpsRedirect::Off),
        port => port
            .parse()
            .map(HttpsRedirect::To)
            .map_err(|_| "expected on, off or a port such as 443"),
    }
}

/// Parses the networks of a flag. Reports each invalid value to `note`.
pub(super) fn networks(
    flag: &str,
    texts: &[String],
    note: &mut impl FnMut(String),
) -> Vec<Network> {
    parse_each(texts, Network::parse, note, |text| {
        format!("invalid {flag} {text:?}: expected a network such as 10.0.0.0/8")
    })
}

/// Parses each entry of a list. For an invalid entry, passes the message from `wrong` to `note`.
pub(super) fn parse_each<T>(
    texts: &[String],
    read: impl Fn(&str) -> Option<T>,
    note: &mut impl FnMut(String),
    wrong: impl Fn(&str) -> String,
) -> Vec<T> {
    let mut all = Vec::new();
    for text in entries(texts) {
        match read(&text) {
            Some(one) => all.push(one),
            None => note(wrong(&text)),
        }
    }
    all
}
