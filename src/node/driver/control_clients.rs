//! The clients with which the driver carries out effects: HTTP to peers, and gRPC to orchestrators.
//!
//! They are built once from the node's options, together with the settings that the driver adds to
//! the engine's `Hello` and reports. The relay directory is also opened here, because the control
//! tasks fill it and the traffic threads read it.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tonic::metadata::MetadataValue;
use tradewind_control::connect::connector::Connector;
use tradewind_control::port::own_address::OwnAddress;
use tradewind_control::port::signature::Signer;
use tradewind_model::protocol::report_details::BalancerSettings;
use tradewind_model::rule::ports::NamedPort;
use tradewind_proxy::listener::threads::ProxyConfig;
use tradewind_telemetry::clock::Clock;

use crate::net::announced_address::AnnouncedAddress;
use crate::options::{NodeOptions, PeerAuth};
use crate::peers::client::PeerClient;
use crate::reports::metrics::NodeMetrics;
use crate::subscriber::writes::OrchestratorClients;
use crate::traffic::relays::{KnownRelays, RelayCredentials};
use crate::traffic::shared_limits::NodeSharedLimits;
use crate::view::NodeView;

pub(crate) struct ControlClients {
    pub(crate) peers: PeerClient,
    pub(crate) orchestrators: OrchestratorClients,
    pub(crate) announced: AnnouncedAddress,
    pub(crate) shared_limits: NodeSharedLimits,
    pub(crate) relays: KnownRelays,
    /// The address of this node's relay port, or `none`. Sent in `Hello`.
    pub(crate) relay_address: String,
    /// Whether this node has a response cache. Sent in `Hello`.
    pub(crate) caches: bool,
    /// Which load balancer flags this node has. Sent in reports.
    pub(crate) balancer: BalancerSettings,
    /// This node's named ports. Sent in reports.
    pub(crate) ports: Vec<NamedPort>,
    /// How this node authenticates to its peers. Sent in `Hello`.
    pub(crate) peer_auth: &'static str,
}

impl ControlClients {
    /// Creates the clients, and fills in `proxy.relaying` so that the traffic threads can relay
    /// requests.
    pub(crate) fn new(
        options: &NodeOptions,
        (own, clock): (OwnAddress, Clock),
        metrics: &NodeMetrics,
        proxy: &mut ProxyConfig,
        view: &Arc<ArcSwap<NodeView>>,
    ) -> ControlClients {
        let connector = Connector::new(options.simulated_delay.clone());
        let tls = options.joined.as_ref().map(|joined| joined.tls.clone());
        // Accept peers without a certificate if the fleet also has a shared token.
        let connector = connector.with_tls(tls, options.token.is_some());

        // Encode the token for gRPC and for HTTP.
        let bearer = options.token.as_ref().map(|token| format!("Bearer {token}"));
        let metadata = bearer.as_ref().and_then(|text| MetadataValue::try_from(text).ok());
        let header =
            bearer.as_ref().and_then(|text| http::HeaderValue::from_bytes(text.as_bytes()).ok());
        let urls = options.orchestrator_urls();

        // Open the directory of relays, and set this node's credentials and relay address.
        let mut relays =
            KnownRelays::open(&options.data, &options.id, &options.region, &options.relays, clock);
        let of_cluster = options.joined.as_ref().map(|joined| {
            let tls = joined.tls.clone();
            let token = options.port_token(view, clock);
            Arc::new(RelayCredentials { tls, token }) as Arc<_>
        });
        relays.identity = of_cluster.or(options.simulated_identity.clone());

        let listen = options.traffic.relay_addresses(&proxy.sockets.addresses);
        let own_relay = options.traffic.relay_advertise.or(listen.first().copied());
        if let Some(address) = own_relay {
            relays.update(|directory, _| directory.set_own_address(address));
        }

        // Give the traffic threads what they need to relay requests.
        proxy.relaying = relays.for_traffic(&options.region, listen);
        proxy.relaying.tunnels = (!options.traffic.without_detours).then(Arc::default);
        proxy.relaying.distance.clone_from(&proxy.distance);

        ControlClients {
            peers: PeerClient::new(
                connector.clone().until_revoked(options.port_token(view, clock)),
                Signer::new(header, options.peer_auth.unwrap_or_default()),
                own,
                metrics.peer_bytes.clone(),
            ),
            orchestrators: OrchestratorClients::new(urls, metadata, connector),
            announced: AnnouncedAddress::new(own),
            shared_limits: NodeSharedLimits::new(
                options.id.clone(),
                &options.data,
                clock,
                proxy.limiter.clone(),
                view.clone(),
            ),
            relay_address: own_relay.map_or("none".to_owned(), |address| address.to_string()),
            caches: proxy.cache_store.is_enabled(),
            ports: proxy.sockets.named.clone(),
            balancer: BalancerSettings {
                trusted_proxies: !proxy.trusted_proxies.is_empty(),
                proxy_protocol: !proxy.proxy_protocol_peers.is_empty(),
            },
            relays,
            peer_auth: reported_peer_auth(options),
        }
    }
}

/// The value of `Hello::peer_auth`.
fn reported_peer_auth(options: &NodeOptions) -> &'static str {
    match options.peer_auth {
        _ if options.token.is_none() => "none",
        Some(PeerAuth::Compatible) => "compatible-by-choice",
        mode => mode.unwrap_or_default().as_str(),
    }
}
