//! Starts the contenders of a benchmark, and prepares their requests.
//!
//! The contenders are either different proxies that get the same requests, or variants of
//! Tradewind: with few and many rules, or with the access log on and off.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use clap::ValueEnum;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tradewind_client::output::say;

use super::certificate::{BenchCertificate, NAME};
use super::machine::on_first_cpu;
use super::peers::{Description, RunningProxy, rule};
use super::site::browsers::Browsers;
use crate::lab::load::{AnyError, LoadClientPool, LoadProfile, LoadResults, RequestSet, request};

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Work {
    /// Requests over keep-alive connections, sent as fast as the proxy responds
    Keepalive,
    /// The keepalive workload with all proxies sharing one core, to reveal small differences
    Together,
    /// Requests at a fixed rate, with latency measured from the scheduled send time
    Rate,
    /// Requests at the same average rate as `rate`, but at random intervals (a Poisson process)
    Random,
    /// 100 KiB responses
    Large,
    /// 1 MiB uploads; ratios are relative to HAProxy
    Upload,
    /// A new connection for each request
    Connect,
    /// Requests over keep-alive TLS connections (TLS 1.3, AES-128-GCM, X25519, a P-256 certificate)
    Tls,
    /// A new connection with a full TLS handshake for each request
    Handshake,
    /// Browser page views over TLS and HTTP/2, with gzip, security headers, a rate limit and the
    /// access log
    Site,
    /// Memory use per idle connection
    Idle,
    /// Tradewind only: the keepalive workload with few and with many rules, matched by host and by
    /// path
    Rules,
    /// Tradewind only: compare nodes with the access log off and on, running concurrently
    Log,
}

impl Work {
    /// Whether other proxies take part, as opposed to variants of this program.
    pub(super) fn compares_proxies(self) -> bool {
        !matches!(self, Work::Rules | Work::Log)
    }
}

/// The settings with which the contenders of a workload are started.
pub(super) struct ContenderSetup<'a> {
    pub(super) origin: SocketAddr,
    /// The size of the origin's responses, in bytes.
    pub(super) size: usize,
    pub(super) connections: usize,
    /// The rule counts to compare in `Work::Rules`.
    pub(super) rules: &'a [usize],
    pub(super) proxies: &'a [Description],
}

/// A proxy, and its clients.
pub(super) struct Contender {
    pub(super) name: String,
    pub(super) peer: RunningProxy,
    pub(super) clients: Arc<LoadClientPool>,
    /// The browsers that send the measured requests in `Work::Site`.
    pub(super) browsers: Option<Arc<Browsers>>,
}

impl Contender {
    fn new(name: &str, peer: RunningProxy, at: SocketAddr, requests: &RequestSet) -> Contender {
        let clients = LoadClientPool::new(at, requests);
        Contender { name: name.to_string(), peer, clients, browsers: None }
    }

    /// Begins to send requests from the threads of `runtime`.
    pub(super) fn send(
        &self,
        load: LoadProfile,
        runtime: &Handle,
    ) -> JoinHandle<Result<LoadResults, String>> {
        let clients = self.clients.clone();
        let browsers = self.browsers.clone();
        let name = self.name.clone();
        runtime.spawn(async move {
            match browsers {
                Some(browsers) => {
                    browsers.measure(load).await.map_err(|it| format!("{name}: {it}"))
                }
                None => Ok(load.measure(clients).await),
            }
        })
    }
}

/// Starts the contenders of a workload on a dedicated CPU, and waits until each has responded.
pub(super) async fn start(
    work: Work,
    directory: &Path,
    setup: &ContenderSetup<'_>,
) -> Result<Vec<Contender>, AnyError> {
    let usual = RequestSet::get(NAME, "/", Some(setup.size));
    let started = on_first_cpu(|| match work {
        Work::Rules => with_rules(directory, setup.origin, setup.rules, &usual),
        Work::Log => with_logs(directory, setup.origin, &usual),
        Work::Site => with_site(directory, setup, &usual),
        _ => with_proxies(work, directory, setup, usual),
    })?;

    for contender in &started {
        contender.peer.process.wait_until_up(&contender.clients).await?;
    }
    Ok(started)
}

/// Starts all proxies, and adapts `requests` to the workload.
fn with_proxies(
    work: Work,
    directory: &Path,
    setup: &ContenderSetup<'_>,
    mut requests: RequestSet,
) -> Result<Vec<Contender>, AnyError> {
    if work == Work::Upload {
        requests.sent = Arc::from([request("POST", "/", NAME, &"x".repeat(UPLOAD_BYTES))]);
    }
    if matches!(work, Work::Tls | Work::Handshake) {
        requests.tls = Some(BenchCertificate::within(directory)?.clients()?);
    }
    requests.fresh = matches!(work, Work::Connect | Work::Handshake);

    let mut contenders = Vec::new();
    for proxy in setup.proxies {
        let peer = proxy.start(directory, &[setup.origin])?;
        let address = if requests.tls.is_some() { peer.tls } else { Some(peer.at) };
        match address {
            Some(at) => contenders.push(Contender::new(&proxy.name, peer, at, &requests)),
            None => say!("{:11}no TLS address configured: SKIPPED", proxy.name),
        }
    }

    Ok(contenders)
}

/// Starts the proxies that support the site workload, with browsers as their clients.
fn with_site(
    directory: &Path,
    setup: &ContenderSetup<'_>,
    usual: &RequestSet,
) -> Result<Vec<Contender>, AnyError> {
    let tls = BenchCertificate::within(directory)?.clients()?;
    let probe = RequestSet { tls: Some(tls.clone()), ..usual.clone() };

    let mut contenders = Vec::new();
    for proxy in setup.proxies {
        let name = &proxy.name;
        if !proxy.has_site() {
            say!("{name:11}no site configuration (see --show-config): SKIPPED");
            continue;
        }

        let peer = proxy.start_site(directory, setup.origin)?;
        let at = peer
            .tls
            .ok_or_else(|| format!("{name} has a site configuration but no TLS address"))?;
        let browsers = Browsers::new(at, &tls, setup.connections, &proxy.access_log(directory))?;
        let browsers = Some(Arc::new(browsers));
        contenders.push(Contender { browsers, ..Contender::new(name, peer, at, &probe) });
    }

    Ok(contenders)
}

/// Starts two nodes for each rule count: one whose rules differ by host, and one whose rules differ
/// by path.
///
/// Clients request all rules equally often, which defeats caches. For comparison, each larger count
/// gets an additional node whose clients request only a few rules: as many as the first count.
fn with_rules(
    directory: &Path,
    origin: SocketAddr,
    counts: &[usize],
    usual: &RequestSet,
) -> Result<Vec<Contender>, AnyError> {
    let few = counts.first().copied().unwrap_or(1);

    let mut contenders = Vec::new();
    for by in ["hosts", "paths"] {
        for count in counts {
            let text: String =
                (0..*count).map(|number| one_of_many(by, number, origin).0).collect();
            let mut asked_for = vec![few.min(*count), *count];
            asked_for.dedup();
            for met in asked_for {
                let sent: Vec<Bytes> = (0..met).map(|n| one_of_many(by, n, origin).1).collect();
                let requests = RequestSet { sent: sent.into(), ..usual.clone() };

                let own = directory.join(format!("{by}-{count}-{met}"));
                let (peer, _) = RunningProxy::node(None, &own, &text, &["--access-log", "off"])?;
                let of = if met == *count { String::new() } else { format!("{met} of ") };
                let at = peer.at;
                contenders.push(Contender::new(&format!("{of}{count} {by}"), peer, at, &requests));
            }
        }
    }

    Ok(contenders)
}

/// Returns a rule and a request that matches it. Depending on `by`, the rule has its own host, or
/// its own path on one of a few shared hosts.
fn one_of_many(by: &str, number: usize, origin: SocketAddr) -> (String, Bytes) {
    let id = format!("r{number}");
    if by == "hosts" {
        let host = format!("h{number}.example");
        return (rule(&id, &host, &[origin]), request("GET", "/", &host, ""));
    }

    let host = format!("h{}.example", number % HOSTS);
    let path = format!("any: [{{ path: {{ prefix: /{id} }} }}]");
    let rule = rule(&id, &host, &[origin]).replace(" }, targets", &format!(", {path} }}, targets"));
    (rule, request("GET", &format!("/{id}/x"), &host, ""))
}

/// Starts nodes that write the access log to a discarded standard output, to a file, or not at all.
/// Two nodes have no log, to show the variation between identical nodes.
fn with_logs(
    directory: &Path,
    origin: SocketAddr,
    requests: &RequestSet,
) -> Result<Vec<Contender>, AnyError> {
    let file = directory.join("access.log").display().to_string();
    let logs = [
        ("log off", "off"),
        ("log off, another", "off"),
        ("log to /dev/null", "-"),
        ("log to a file", &file),
    ];

    let start = |(number, (name, to)): (usize, (&str, &str))| {
        let own = directory.join(number.to_string());
        let rule = rule("bench", "", &[origin]);
        let (peer, _) = RunningProxy::node(None, &own, &rule, &["--access-log", to])?;
        let at = peer.at;
        Ok(Contender::new(name, peer, at, requests))
    };
    logs.into_iter().enumerate().map(start).collect()
}

pub(super) const UPLOAD_BYTES: usize = 1 << 20;
/// The number of hosts that the path-based rules share.
const HOSTS: usize = 10;

#[cfg(test)]
mod tests {
    use tradewind_rules::documents::document::rules_from_yaml_or_json;

    use super::*;

    #[test]
    fn generates_distinct_request_for_each_benchmark_rule() {
        for by in ["hosts", "paths"] {
            let at = "127.0.0.1:80".parse().unwrap();
            let (text, mut sent): (Vec<String>, Vec<Bytes>) =
                (0..25).map(|number| one_of_many(by, number, at)).unzip();
            let rules = rules_from_yaml_or_json(&text.concat()).unwrap();
            assert_eq!(rules.len(), 25);
            assert!(by == "hosts" || text[7].contains("/r7"));
            sent.sort();
            sent.dedup();
            assert_eq!(sent.len(), 25);
        }
    }
}
