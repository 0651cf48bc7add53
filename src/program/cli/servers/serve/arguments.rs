//! The flags of `tradewind serve`, and their conversion to the settings of its two servers.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use clap::Args;
use tradewind_client::failure::CommandFailure;
use tradewind_client::local_data;
use tradewind_model::ids::NodeId;
use tradewind_node::NodeOptions;
use tradewind_node::lifecycle::shutdown::DrainPace;
use tradewind_orchestrator::{AcmeSettings, OrchestratorOptions};
use tradewind_platform::net::sockets::all_interfaces;

use super::source::RuleSource;
use crate::build_info::local_orchestrator;
use crate::cli::servers::acme::AcmeArguments;
use crate::cli::servers::node::{drain_pace, node_options};
use crate::cli::servers::node_arguments::{CommonArguments, NodeArguments};
use crate::cli::servers::notify::NotifyArguments;
use crate::cli::values::{advertised, listener};

#[derive(Debug, Args)]
pub(crate) struct ServeArguments {
    /// A TOML settings file with this command's flags as keys; flags and environment variables take
    /// precedence
    #[arg(long, env = "TRADEWIND_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Validate the settings and the files that they name, then exit without starting
    #[arg(long)]
    pub(super) check: bool,
    /// The hosts to proxy to the --to targets [default: every host]
    #[arg(long, env = "TRADEWIND_FROM", value_name = "HOST,…")]
    from: Vec<String>,
    /// The targets for the --from hosts, each as HOST:PORT, as :PORT on this machine, or as a URL
    #[arg(long, env = "TRADEWIND_TO", value_name = "TARGET,…")]
    to: Vec<String>,
    /// The Host header to send to the --to targets: the client's original header, or the
    /// target's host name, as hosting platforms require [default: client]
    #[arg(long, env = "TRADEWIND_HOST_HEADER", value_name = "client|target")]
    #[arg(value_parser = ["client", "target"], hide_possible_values = true)]
    host_header: Option<String>,
    /// A rules file, reapplied when it changes
    #[arg(long, env = "TRADEWIND_RULES", value_name = "FILE")]
    rules: Option<PathBuf>,
    /// The directory that stores rules, keys and certificates [default: $XDG_DATA_HOME/tradewind,
    /// or ~/.local/share/tradewind]
    #[arg(long, env = "TRADEWIND_DATA", value_name = "DIRECTORY")]
    data: Option<PathBuf>,
    /// The node's name: [a-z0-9-]{1,63}. It cannot be changed after the first start [default: the
    /// name of this machine]
    #[arg(long, env = "TRADEWIND_ID")]
    id: Option<String>,
    /// An address to listen on for HTTP (repeatable). With --acme or --certificate, HTTPS is served
    /// on port 443 of the same addresses, unless --listen-tls is set
    #[arg(
        long,
        env = "TRADEWIND_LISTEN",
        value_name = "ADDRESS",
        default_value = ":80",
        value_delimiter = ',',
        value_parser = listener
    )]
    listen: Vec<SocketAddr>,
    #[command(flatten)]
    node: CommonArguments,
    #[command(flatten)]
    acme: AcmeArguments,
    #[command(flatten)]
    notify: NotifyArguments,
    /// The host that nodes on other machines use to join this fleet. Opens the control
    /// ports on all interfaces, with TLS: see `tradewind join-token`
    #[arg(long, env = "TRADEWIND_ADVERTISE", value_name = "HOST[:PORT]", value_parser = advertised)]
    advertise: Option<String>,
    /// The orchestrator's gRPC port [default: 127.0.0.1:7400; with --advertise :7400]
    #[arg(long, env = "TRADEWIND_GRPC_LISTEN", value_name = "ADDRESS", value_parser = listener)]
    grpc_listen: Option<SocketAddr>,
    /// The orchestrator's HTTP port, with the dashboard [default: 127.0.0.1:7401; with --advertise :7401]
    #[arg(long, env = "TRADEWIND_HTTP_LISTEN", value_name = "ADDRESS", value_parser = listener)]
    http_listen: Option<SocketAddr>,
    /// The node's peer port [default: 127.0.0.1:7500; with --advertise :7500]
    #[arg(long, env = "TRADEWIND_PEER_LISTEN", value_name = "ADDRESS", value_parser = listener)]
    peer_listen: Option<SocketAddr>,
}

/// The validated settings of `tradewind serve`.
pub(super) struct ServeSettings {
    pub(super) orchestrator: OrchestratorOptions,
    /// The options of the node, still without its certificate. That is added once the orchestrator
    /// runs.
    pub(super) node: NodeOptions,
    /// Whether `--id` was given.
    pub(super) is_named: bool,
    /// Whether `--advertise` was given.
    pub(super) is_advertised: bool,
    pub(super) source: RuleSource,
    /// The delay and the timeout of a graceful shutdown.
    pub(super) drain: DrainPace,
}

impl ServeArguments {
    /// Validates the flags and converts them to settings. The only file that this creates is the
    /// access log.
    pub(super) fn settings(mut self) -> Result<ServeSettings, CommandFailure> {
        let acme = self.acme.settings()?.map(|acme| AcmeSettings { from_rules: true, ..acme });
        self.choose_https(acme.is_some())?;
        let source = RuleSource::new(
            &self.from,
            &self.to,
            self.host_header.as_deref(),
            self.rules,
            acme.as_ref(),
        )?;

        // Choose the data directory, and the default address of the control ports.
        let data = self.data.or_else(local_data::of_user).ok_or_else(|| {
            CommandFailure::usage("cannot determine the data directory: home directory not found")
                .next("specify a directory with --data")
        })?;
        let is_advertised = self.advertise.is_some();
        let control = if is_advertised { all_interfaces() } else { LOOPBACK };
        let or_default = |given: Option<SocketAddr>, port| given.unwrap_or((control, port).into());

        // Configure the node.
        let is_named = self.id.is_some();
        let id = self.id.unwrap_or_else(|| node_name(&machine_name()));
        let node = NodeArguments {
            peer_listen: Some(or_default(self.peer_listen, 7500)),
            ..NodeArguments::alone(id, self.listen, data.join("node"), self.node)
        };
        let drain = drain_pace(&node)?;
        let node = node_options(&node, None)?;

        // Configure the orchestrator, which shares some of the node's settings.
        let grpc_listen = or_default(self.grpc_listen, 7400);
        let orchestrator = OrchestratorOptions {
            grpc_listen,
            http_listen: or_default(self.http_listen, 7401),
            advertise: self.advertise.or_else(|| Some(own_host(grpc_listen.ip()))),
            traces: node.traffic.traces.clone(),
            acme,
            control_certificates: node.control_certificates.clone(),
            notify: self.notify.webhook()?,
            ..local_orchestrator(data)
        };

        Ok(ServeSettings { orchestrator, node, is_named, is_advertised, source, drain })
    }

    /// Enables HTTPS if there is a source of certificates, or a TLS port for uploaded certificates.
    /// Otherwise, refuses flags that need HTTPS.
    fn choose_https(&mut self, has_acme: bool) -> Result<(), CommandFailure> {
        let traffic = &mut self.node.traffic;
        if has_acme || traffic.asks_for_https() {
            let addresses = self.listen.iter().map(|plain| SocketAddr::new(plain.ip(), 443));
            traffic.default_to_https(addresses.collect());
        } else if let Some(flag) = traffic.flag_for_https() {
            return Err(CommandFailure::configuration(format!("{flag} needs certificates")).next(
                "use --acme letsencrypt, --certificate FILE, or --listen-tls with uploaded \
                 certificates",
            ));
        }
        Ok(())
    }
}

/// Returns the URL host with which local programs reach a listener on this address.
pub(super) fn own_host(listen: IpAddr) -> String {
    match listen {
        ip if ip.is_unspecified() => LOOPBACK.to_string(),
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    }
}

fn machine_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Derives a node name from the first label of the host name. Falls back to `first` if that label
/// is not usable.
fn node_name(machine: &str) -> String {
    let label = machine.split('.').next().unwrap_or_default().to_ascii_lowercase();
    // The name `local` is reserved, because `tradewind revoke local` refers to the operator's
    // token.
    let is_usable = NodeId::parse(&label).is_some() && label != "local";
    if is_usable { label } else { "first".to_owned() }
}

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

#[cfg(test)]
mod tests {
    use clap::Parser;
    use tradewind_node::HttpsRedirect;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        serve: ServeArguments,
    }

    fn settings(words: &str) -> Result<ServeSettings, String> {
        let words = format!("serve --data unused --access-log off {words}");
        let arguments = Command::parse_from(words.split_whitespace()).serve;
        arguments.settings().map_err(|failure| failure.to_string())
    }

    fn control_ports(settings: &ServeSettings) -> [SocketAddr; 3] {
        let OrchestratorOptions { grpc_listen, http_listen, .. } = settings.orchestrator;
        [grpc_listen, http_listen, settings.node.peer_listen]
    }

    #[test]
    fn serve_defaults_to_public_web_ports_and_loopback_control_ports() {
        let https = settings("--from shop.example.com --to :3000 --acme letsencrypt").unwrap();
        assert_eq!(https.node.listen, [SocketAddr::new(all_interfaces(), 80)]);
        assert_eq!(https.node.traffic.listen_tls, [SocketAddr::new(all_interfaces(), 443)]);
        assert_eq!(https.node.traffic.redirect_https, HttpsRedirect::On);
        assert!(control_ports(&https).iter().all(|at| at.ip().is_loopback()));

        let plain = settings("--to :3000 --advertise one.example.com").unwrap();
        assert!(plain.node.traffic.listen_tls.is_empty());
        assert_eq!(plain.node.traffic.redirect_https, HttpsRedirect::Off);
        assert!(control_ports(&plain).iter().all(|at| at.ip().is_unspecified()));
    }

    #[test]
    fn https_flags_require_certificates() {
        for flag in ["--http3", "--redirect-https"] {
            let why = settings(flag).err().unwrap();
            assert!(why.contains("needs certificates") && why.contains("--acme"), "{why}");
        }
        assert!(settings("--redirect-https off").is_ok());
    }

    #[test]
    fn node_name_defaults_to_hostname_if_valid() {
        assert_eq!(node_name("Web-1.example.com"), "web-1");
        for machine in ["", "my_box", "local"] {
            assert_eq!(node_name(machine), "first");
        }
    }
}
