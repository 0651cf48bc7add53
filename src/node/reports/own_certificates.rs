//! Reports on this node's certificates: which have expired or are overdue for renewal, which names
//! the certificate files cover, and for which hosts TLS does not work.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tradewind_identity::tls::ControlTls;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::{Moment, WallTime};
use tradewind_model::reports::connections::{Connections, TlsHost};
use tradewind_model::reports::expiry::{
    Expiry, FileCertificate, FileCertificates, OWN_CERTIFICATE, is_ending, is_imminent,
};
use tradewind_model::rule::HostPattern;
use tradewind_model::rule::passthrough::Carried;
use tradewind_model::rule::ports::{DEFAULT_PORT, NamedPort, PortProtocol, RulePorts};
use tradewind_platform::tls::store::Certificates;
use tradewind_proxy::routes::sites::Routes;
use tradewind_telemetry::counters::connection::Handshakes;
use tradewind_telemetry::request_metrics::RequestMetrics;

use crate::traffic::options::TrafficOptions;

/// The node's certificates, and the results of their last check.
pub(crate) struct OwnCertificates {
    /// The certificates of the traffic ports.
    for_clients: Option<Arc<Certificates>>,
    /// Whether the node has `--listen-tls`.
    has_tls_port: bool,
    ports: Vec<NamedPort>,
    /// Whether plain HTTP is redirected to HTTPS.
    redirects: bool,
    /// The node's own certificate, which the orchestrator issued.
    own: Option<Arc<ControlTls>>,
    found: Option<(Moment, Vec<Expiry>)>,
    imminent: Vec<WallTime>,
    files: FileCertificates,
}

impl OwnCertificates {
    pub(crate) fn new(
        traffic: &TrafficOptions,
        redirects: bool,
        own: Option<Arc<ControlTls>>,
    ) -> OwnCertificates {
        OwnCertificates {
            for_clients: traffic.certificates.clone(),
            has_tls_port: !traffic.listen_tls.is_empty(),
            ports: traffic.ports.clone(),
            redirects,
            own,
            found: None,
            imminent: Vec::new(),
            files: FileCertificates::default(),
        }
    }

    /// Returns the certificates that need attention, the first to expire first. The result is
    /// cached for a minute.
    pub(crate) fn expiring(&mut self, now: Moment, wall: WallTime) -> Vec<Expiry> {
        if let Some((at, found)) = &self.found
            && now.since(*at) < CHECK_INTERVAL
        {
            return found.clone();
        }

        let found = self.find_expiring(wall);
        self.found = Some((now, found.clone()));
        self.files = self.file_certificates(wall);
        found
    }

    /// Returns the expiry times of the urgent certificates, as of the last check by `expiring`.
    pub(crate) fn imminent_expiries(&self) -> Vec<WallTime> {
        self.imminent.clone()
    }

    /// Returns the names in the certificate files, as of the last check by `expiring`.
    pub(crate) fn files(&self) -> FileCertificates {
        self.files.clone()
    }

    /// Summarises the connections since the last call. Also lists the hosts in `routes` that lack a
    /// certificate, or whose clients reject it.
    pub(crate) fn connections(&self, metrics: &RequestMetrics, routes: &Routes) -> Connections {
        let (connections, names) = metrics.connection_outcomes.take();
        let Some(certificates) = &self.for_clients else { return connections };

        let mut failing = Vec::new();
        let mut uncovered = Vec::new();
        let host = |name: &str, rule: &RuleId, counts: Handshakes| TlsHost {
            name: name.to_owned(),
            rule: rule.clone(),
            has_certificate: certificates.covers(name),
            handshakes: counts.all,
            failed: counts.failed,
        };

        // Find the hosts of rules that need a certificate and have none.
        for route in routes.routes().filter(|it| !it.is_site() && !it.rule.hosts.is_empty()) {
            for pattern in &route.rule.hosts {
                if let HostPattern::Exact(name) = pattern
                    && uncovered.len() < MAX_NAMES
                    && needs_certificate(name)
                    && RulePorts::of(&route.rule)
                        .names()
                        .any(|port| self.expects_tls(routes, port, name))
                    && !certificates.covers(name)
                {
                    uncovered.push(host(name, &route.id, Handshakes::default()));
                }
            }
        }

        // Find the hosts of rules whose handshakes fail, the worst first.
        for (name, counts) in names {
            match routes.naming(&name) {
                Some(route) => failing.push(host(&name, &route.id, counts)),
                None => metrics.connection_outcomes.forget(&name),
            }
        }
        failing.sort_by_key(|host| std::cmp::Reverse(host.failed));

        // A missing certificate is not a problem if certificates are issued on demand.
        let mut hosts = [failing, uncovered].concat();
        hosts.retain(|host| host.has_certificate || !certificates.are_on_demand());
        let redirects = self.redirects && !hosts.is_empty();
        Connections { hosts, redirects, ..connections }
    }

    /// Whether this node needs a certificate for `host` at `port`. A named port that accepts both
    /// TLS and plain HTTP is not reason enough, because its clients may never use TLS.
    fn expects_tls(&self, routes: &Routes, port: &str, host: &str) -> bool {
        let named = self.ports.iter().find(|own| own.has_name(port));
        let is_for_tls = named.map_or(port == DEFAULT_PORT && self.has_tls_port, |it| {
            it.only == Some(PortProtocol::Tls)
        });
        match routes.passthrough(Some(port), Some(host)) {
            Some(it) => it.carried == Carried::TerminatedTls && (is_for_tls || named.is_some()),
            None => is_for_tls,
        }
    }

    fn file_certificates(&self, now: WallTime) -> FileCertificates {
        let all = self.for_clients.iter().flat_map(|all| all.names_of_files());
        let file = |(name, from, to)| FileCertificate {
            name,
            ends: at(to),
            is_ending: is_ending(at(from), at(to), now),
        };
        let mut names: Vec<FileCertificate> = all.map(file).collect();

        names.sort_by_key(|file| file.ends);
        let is_partial = names.len() > MAX_NAMES;
        names.truncate(MAX_NAMES);
        FileCertificates { names, is_partial }
    }

    fn find_expiring(&mut self, now: WallTime) -> Vec<Expiry> {
        let for_clients = self.for_clients.iter().flat_map(|all| all.used());
        let for_clients = for_clients
            .map(|(path, from, to)| (format!("the certificate {}", path.display()), from, to));
        let own = self.own.iter().filter_map(|tls| tls.validity());
        let own = own.map(|(from, to)| (OWN_CERTIFICATE.to_owned(), from, to));

        let all = for_clients.chain(own).map(|(what, from, to)| (what, at(from), at(to)));
        let mut ending = Vec::from_iter(all.filter(|(_, from, to)| is_ending(*from, *to, now)));
        ending.sort_by_key(|(.., to)| *to);

        let imminent = ending.iter().filter(|(_, from, to)| is_imminent(*from, *to, now));
        self.imminent = imminent.map(|(.., to)| *to).collect();
        ending.into_iter().map(|(what, _, to)| (what, to)).collect()
    }
}

/// Whether clients can request this host by SNI. They cannot request IP addresses, or the
/// placeholder hosts under `.invalid` that `sync` and auth services use.
fn needs_certificate(host: &str) -> bool {
    !host.ends_with(".invalid") && !host.starts_with('[') && host.parse::<IpAddr>().is_err()
}

fn at(seconds: u64) -> WallTime {
    WallTime(seconds.saturating_mul(1_000))
}

/// The most names that fit into a list of a summary.
const MAX_NAMES: usize = 16;
const CHECK_INTERVAL: Duration = Duration::from_mins(1);
