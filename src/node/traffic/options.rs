//! Options of the traffic ports besides plain HTTP, and the task that reloads their TLS files.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::watch;
use tradewind_control::port::background;
use tradewind_control::port::tls_files::{reload_on_change, watch_certificates};
use tradewind_model::network::Network;
use tradewind_model::rule::ports::{NamedPort, PORTS_PER_NODE};
use tradewind_platform::net::sockets::InheritedSockets;
use tradewind_platform::tls::client::KeyExchange;
use tradewind_platform::tls::client_files::ClientFiles;
use tradewind_platform::tls::store::Certificates;
use tradewind_proxy::listener::quic::sockets::Http3Sockets;
use tradewind_proxy::listener::threads::{ListenError, TlsListeners};
use tradewind_proxy::upstream::tls::TargetTls;
use tradewind_telemetry::request_metrics::MetricOptions;
use tradewind_telemetry::tracer::TraceOptions;

use super::limits::NodeLimits;
use crate::error::NodeError;

/// Options of the traffic ports besides the addresses for plain HTTP.
#[derive(Clone, Debug, Default)]
pub struct TrafficOptions {
    /// Addresses for TLS.
    pub listen_tls: Vec<SocketAddr>,
    /// Ports that serve only the rules that name them.
    pub ports: Vec<NamedPort>,
    /// The addresses at which this node relays requests from other nodes to targets in its region.
    /// They may overlap with `listen_tls`.
    pub listen_relay: Vec<SocketAddr>,
    /// The address at which other regions reach this relay, if it differs from `listen_relay`.
    pub relay_advertise: Option<SocketAddr>,
    /// Whether detours, which reach a region through a relay of a third region, are off. The node
    /// then neither takes them nor carries them for others.
    pub without_detours: bool,
    /// The certificates that the TLS ports present to clients.
    pub certificates: Option<Arc<Certificates>>,
    /// Whether HTTP/3 is served at the addresses for TLS.
    pub http3: bool,
    /// Whether requests over plain HTTP are redirected to HTTPS.
    pub redirect_https: HttpsRedirect,
    /// Load balancers that send the PROXY protocol.
    pub announcers: Vec<Network>,
    /// Proxies whose `Forwarded` headers are trusted.
    pub believed: Vec<Network>,
    /// PEM files with the CAs that verify `https` targets. If empty, the public roots are used.
    pub target_authorities: Vec<PathBuf>,
    /// The client certificate for targets that require one, as a PEM file.
    pub target_identity: Option<PathBuf>,
    /// The key exchange that the node offers to `https` targets.
    pub target_key_exchange: KeyExchange,
    pub ceilings: NodeLimits,
    pub metrics: MetricOptions,
    /// The settings for exporting traces. `None` disables the export.
    pub traces: Option<TraceOptions>,
}

/// Whether a node redirects requests over plain HTTP to HTTPS, before it looks at its rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HttpsRedirect {
    #[default]
    Off,
    /// Redirects to the port of the first TLS address.
    On,
    /// Redirects to this port, which must lead to one of the TLS addresses.
    To(NonZeroU16),
}

impl TrafficOptions {
    /// Adds a message for each conflict between options.
    pub(crate) fn check(&self, has_joined: bool, wrong: &mut Vec<String>) {
        if self.listen_tls.is_empty() && self.ports.is_empty() && self.certificates.is_some() {
            wrong.push("--certificate requires an HTTPS port; set --listen-tls".to_string());
        }
        if self.listen_tls.is_empty() && self.http3 {
            wrong.push("--http3 requires an HTTPS port; set --listen-tls".to_string());
        }
        if self.listen_tls.is_empty() && self.redirect_https != HttpsRedirect::Off {
            wrong.push("--redirect-https requires an HTTPS port; set --listen-tls".to_string());
        }

        if self.listen_relay.is_empty() && self.relay_advertise.is_some() {
            wrong.push("--relay-advertise requires a relay port; set --relay-listen".into());
        }
        if !self.listen_relay.is_empty() && !has_joined {
            wrong.push(format!("--relay-listen {NEEDS_CERTIFICATE}"));
        }

        let lacks_files = self.certificates.as_ref().is_some_and(|all| all.are_of_fleet());
        if !self.listen_tls.is_empty() && lacks_files && !has_joined {
            wrong.push(
                "--listen-tls requires --certificate, unless the node joins a fleet (--join \
                 TOKEN) and gets its certificates from the orchestrator"
                    .to_string(),
            );
        }
    }

    /// Checks that no port has the address of another kind of port, such as one of `listen`. The
    /// kernel would distribute the clients over both.
    pub(crate) fn check_ports(&self, listen: &[SocketAddr]) -> Result<(), String> {
        if let Some(both) = self.listeners().iter().find(|at| at.port() != 0 && listen.contains(at))
        {
            return Err(format!("two listeners use {both}"));
        }

        let named: Vec<NamedPort> = self.ports.iter().flat_map(NamedPort::singles).collect();
        if named.len() > PORTS_PER_NODE {
            return Err(format!(
                "--port opens {} ports, but the limit is {PORTS_PER_NODE}",
                named.len()
            ));
        }

        let ordinary = [listen, &self.listeners()].concat();
        for (index, port) in named.iter().enumerate().filter(|(_, it)| it.address.port() != 0) {
            let ip = port.address.ip().to_canonical();
            let is_same = |other: &SocketAddr| {
                let both_take_all = ip.is_unspecified() && other.ip().is_unspecified();
                other.port() == port.address.port()
                    && (both_take_all || other.ip().to_canonical() == ip)
            };

            let others =
                named[..index].iter().filter(|it| (&it.name, it.only) != (&port.name, port.only));
            if others.map(|it| &it.address).chain(&ordinary).any(is_same) {
                return Err(format!(
                    "--port {port}: the address is already used by another flag; choose a \
                     different address"
                ));
            }
        }
        Ok(())
    }

    /// The TLS settings for connections to targets.
    pub(crate) fn target_tls(&self) -> Result<Arc<TargetTls>, NodeError> {
        ClientFiles::offering(
            self.target_key_exchange,
            &self.target_authorities,
            self.target_identity.as_deref(),
        )
        .map(TargetTls::of)
        .map(Arc::new)
        .map_err(|why| NodeError::Settings(vec![format!("TLS with targets: {why}")]))
    }

    /// Opens the HTTP/3 sockets, if HTTP/3 is enabled. `addresses` lists all listeners: plain HTTP,
    /// then TLS, then relay-only.
    pub(crate) fn http3(
        &self,
        addresses: &[SocketAddr],
        threads: usize,
        passed: &mut InheritedSockets,
    ) -> Result<Option<Http3Sockets>, ListenError> {
        let addresses = self.of_clients(addresses);
        let plain = addresses.len().saturating_sub(self.listen_tls.len());
        let open = || {
            Http3Sockets::open(&addresses[plain..], threads, std::mem::take(&mut passed.datagrams))
        };
        self.http3.then(open).transpose()
    }

    /// Returns the TLS settings for the traffic threads. `addresses` lists all listeners: plain
    /// HTTP, then TLS, then relay-only.
    pub(crate) fn tls(&self, addresses: &[SocketAddr]) -> Option<TlsListeners> {
        let certificates = self.certificates.clone()?;
        let addresses = self.of_clients(addresses);
        let plain = addresses.len().saturating_sub(self.listen_tls.len());
        let addresses = addresses[plain..].to_vec();

        let redirect_port = match self.redirect_https {
            HttpsRedirect::Off => None,
            HttpsRedirect::On => addresses.first().map(SocketAddr::port),
            HttpsRedirect::To(port) => Some(port.get()),
        };
        Some(TlsListeners { addresses, certificates, redirect_port })
    }

    /// The listeners besides plain HTTP, in the order of the sockets.
    pub(crate) fn listeners(&self) -> Vec<SocketAddr> {
        self.listen_tls.iter().chain(self.only_for_nodes()).copied().collect()
    }

    /// Returns the listeners in `addresses` that serve clients, which excludes relay-only ones.
    pub(crate) fn of_clients<'a>(&self, addresses: &'a [SocketAddr]) -> &'a [SocketAddr] {
        &addresses[..addresses.len().saturating_sub(self.only_for_nodes().count())]
    }

    /// Returns the listeners at which this node is a relay. `addresses` lists all listeners.
    pub(crate) fn relay_addresses(&self, addresses: &[SocketAddr]) -> Vec<SocketAddr> {
        let shared = self.listen_relay.iter().filter(|at| self.listen_tls.contains(at));
        shared.chain(&addresses[self.of_clients(addresses).len()..]).copied().collect()
    }

    fn only_for_nodes(&self) -> impl Iterator<Item = &SocketAddr> {
        self.listen_relay.iter().filter(|at| !self.listen_tls.contains(at))
    }
}

/// Reloads TLS files when they change, until the node ends.
pub(crate) fn watch_files(
    options: &TrafficOptions,
    target_tls: &Arc<TargetTls>,
    ended: &watch::Receiver<bool>,
) {
    if let Some(certificates) = options.certificates.clone() {
        watch_certificates("--certificate", certificates, ended);
    }
    if options.target_identity.is_some() || !options.target_authorities.is_empty() {
        let target_tls = target_tls.clone();
        let reload = move || target_tls.reload();
        background::spawn(reload_on_change("TLS with targets", reload, ended.clone()));
    }
}

pub(crate) const NEEDS_CERTIFICATE: &str =
    "requires a fleet certificate; pass --join TOKEN with a token from `tradewind join-token`";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_overlapping_ports_and_oversized_ranges() {
        for (ports, is_valid) in [
            ("a=10.0.0.5:80 b=10.0.0.6:80", true),
            ("a=0.0.0.0:22 a=[::]:22", true),
            ("a=[::]:0 b=[::]:0", true),
            ("a=0.0.0.0:80", false),
            ("a=[::1]:20-29 b=[::1]:22", false),
            ("a=[::]:1000-2023", true),
            ("a=[::]:1000-2024", false),
        ] {
            let parsed = ports.split(' ').map(|it| NamedPort::parse(it).unwrap()).collect();
            let options = TrafficOptions { ports: parsed, ..TrafficOptions::default() };

            assert_eq!(
                options.check_ports(&["[::]:80".parse().unwrap()]).is_ok(),
                is_valid,
                "{ports}"
            );
        }
    }
}
