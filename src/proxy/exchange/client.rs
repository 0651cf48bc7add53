//! The client of a connection: its address, the server certificate that it was shown, and the hosts
//! and schemes that it may request. The socket belongs to `listener/connection.rs`.

use std::cell::{Cell, OnceCell};
use std::net::{IpAddr, SocketAddr};
use std::rc::{Rc, Weak};

use http::header::HeaderValue;
use http::{Uri, uri};
use tradewind_model::network;
use tradewind_platform::tls::store::SelectedCertificate;

use crate::exchange::body::tunnel::Tunnel;
use crate::exchange::client_chain::ClientChain;
use crate::exchange::expiry::SenderClock;
use crate::transport::activity::ConnectionActivity;
use crate::transport::node_identity::NodePeer;
use crate::transport::reused_timer::TimerSlot;
use crate::transport::share::Claim;
use crate::transport::splice::connection::Splicing;
use crate::upstream::connection_auth::BoundConnections;

/// What is known of a load balancer or proxy between the client and this node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gateway {
    /// Whether the gateway begins connections with a PROXY header, which states the client's
    /// address.
    pub(crate) announces: bool,
    /// Whether the gateway is a trusted proxy, whose forwarding headers are used.
    pub(crate) is_trusted: bool,
    /// Whether the client connected to the gateway over TLS.
    pub(crate) ended_tls: bool,
    /// The client's port, if the PROXY header states it.
    pub(crate) port: Option<u16>,
    /// The address to which the client has connected, if the PROXY header states it.
    pub(crate) destination: Option<Rc<SocketAddr>>,
}

/// The client of a connection; shared by all requests on it. What only some clients have is behind
/// a pointer, because an idle connection keeps this value.
pub(crate) struct Client {
    address: IpAddr,
    /// The named port to which the client has connected.
    pub(crate) port: Option<&'static str>,
    /// The address as text.
    text: HeaderValue,
    /// The server certificate that the client was shown. `None` without TLS.
    identity: Option<Box<SelectedCertificate>>,
    /// The client's certificates, if the handshake requested any.
    chain: Option<Box<ClientChain>>,
    gateway: Gateway,
    /// Whether the peer may be a gateway that terminates TLS. True for known gateways, and for any
    /// peer with a private address.
    may_be_gateway: bool,
    /// Whether the client used TLS, to this node or to the gateway.
    uses_tls: bool,
    /// Whether there was a request on this connection.
    pub(crate) has_sent_request: Cell<bool>,
    /// The connection's part of a rule's share, which its running requests keep alive. `None` until
    /// the connection is first charged to a rule.
    pub(super) claim: Cell<Option<Weak<Claim>>>,
    pub(crate) activity: Rc<ConnectionActivity>,
    /// A timer that successive responses on this connection reuse.
    pub(crate) timer: TimerSlot,
    /// The tunnel that the connection becomes once the 101 response is written.
    pub(crate) tunnel: Cell<Option<Box<Tunnel>>>,
    /// Whether the client's socket is a `SplicingStream`.
    pub(crate) can_splice: Cell<bool>,
    /// The state that the socket shares with spliced bodies. Created on first use, because most
    /// clients never need it.
    pub(crate) splicing: OnceCell<Rc<Splicing>>,
    /// The target connections that connection-bound authentication ties to this client. Most
    /// clients have none.
    bound: OnceCell<Rc<BoundConnections>>,
    /// The peer's identity and clock, if the client is another node.
    node: Option<Box<(NodePeer, SenderClock)>>,
}

impl Client {
    pub(crate) fn new(
        address: IpAddr,
        identity: Option<SelectedCertificate>,
        gateway: Gateway,
    ) -> Client {
        let activity = Rc::new(ConnectionActivity::new());
        let is_known = gateway.announces || gateway.is_trusted;

        Client {
            address,
            port: None,
            text: address_text(address),
            may_be_gateway: is_known || network::is_private(address),
            uses_tls: identity.is_some() || gateway.ended_tls,
            gateway,
            identity: identity.map(Box::new),
            chain: None,
            has_sent_request: Cell::new(false),
            claim: Cell::new(None),
            activity,
            timer: TimerSlot::default(),
            tunnel: Cell::default(),
            can_splice: Cell::new(false),
            splicing: OnceCell::new(),
            bound: OnceCell::new(),
            node: None,
        }
    }

    /// Creates the client for another node, which is trusted to report the real clients of its
    /// requests.
    pub(crate) fn of_node(address: IpAddr, node: NodePeer, clock: SenderClock) -> Client {
        let gateway = Gateway { is_trusted: true, ended_tls: true, ..Gateway::default() };
        Client { node: Some(Box::new((node, clock))), ..Client::new(address, None, gateway) }
    }

    /// Makes this client replace `plain`, the `Client` with which the connection began. Takes over
    /// its port and its activity tracker, because the socket's `StallGuard` already reports to that
    /// tracker.
    pub(crate) fn succeeding(self, plain: &Client) -> Rc<Client> {
        Rc::new(Client { port: plain.port, activity: plain.activity.clone(), ..self })
    }

    /// Attaches the client's certificates, if the handshake requested any.
    pub(crate) fn with_chain(self, chain: Option<ClientChain>) -> Client {
        Client { chain: chain.map(Box::new), ..self }
    }

    /// The client's certificates. `None` if the handshake did not request any.
    pub(crate) fn chain(&self) -> Option<&ClientChain> {
        self.chain.as_deref()
    }

    /// The server name (SNI) from the TLS handshake.
    pub(crate) fn server_name(&self) -> Option<&str> {
        self.identity.as_ref()?.requested_name()
    }

    /// The node at the other end, if the client is another node.
    pub(crate) fn node(&self) -> Option<&NodePeer> {
        self.node.as_deref().map(|(node, _)| node)
    }

    /// The clock of the node at the other end.
    pub(crate) fn sender_clock(&self) -> Option<&SenderClock> {
        self.node.as_deref().map(|(_, clock)| clock)
    }

    /// Whether the connection carries the requests of many clients, because it comes from a node or
    /// a trusted proxy. A connection with the PROXY protocol belongs to a single client.
    pub(crate) fn is_shared(&self) -> bool {
        self.gateway.is_trusted && !self.gateway.announces
    }

    /// The load balancer or proxy in front of this node.
    pub(crate) fn gateway(&self) -> &Gateway {
        &self.gateway
    }

    /// Whether the connection uses TLS.
    pub(crate) fn is_secured(&self) -> bool {
        self.identity.is_some() || self.node.is_some()
    }

    /// Whether the client may also reach this node over HTTP/3. A gateway might not forward UDP,
    /// and named ports do not accept it.
    pub(crate) fn may_use_http3(&self) -> bool {
        self.is_secured()
            && self.port.is_none()
            && !self.gateway.announces
            && !self.gateway.is_trusted
    }

    /// The scheme of a request. Without TLS, `https` in the URI is trusted only if the peer may be
    /// a gateway.
    pub(crate) fn scheme(&self, uri: &Uri) -> &'static str {
        let said = self.may_be_gateway && uri.scheme() == Some(&uri::Scheme::HTTPS);
        if self.uses_tls || said { "https" } else { "http" }
    }

    /// Whether requests for this host may use this connection.
    pub(crate) fn may_use_host(&self, host: &str) -> bool {
        self.identity.as_ref().is_none_or(|identity| host.is_empty() || identity.serves(host))
    }

    /// Whether requests with this URI's scheme may use this connection. Only a gateway may request
    /// `https` without TLS (RFC 9110, section 7.4).
    pub(crate) fn may_use_scheme(&self, uri: &Uri) -> bool {
        self.uses_tls || self.may_be_gateway || uri.scheme() != Some(&uri::Scheme::HTTPS)
    }

    /// The tunnel that the connection becomes, if it stops being HTTP.
    pub(crate) fn take_tunnel(&self) -> Option<Tunnel> {
        self.tunnel.take().map(|tunnel| *tunnel)
    }

    /// The connections to targets that belong to this client alone, if it has had any.
    pub(crate) fn known_bound_connections(&self) -> Option<&Rc<BoundConnections>> {
        self.bound.get()
    }

    /// Returns the set of target connections that belong to this client alone, creating it if
    /// necessary.
    pub(crate) fn bound_connections(&self) -> &Rc<BoundConnections> {
        self.bound.get_or_init(Rc::default)
    }

    pub(crate) fn address(&self) -> IpAddr {
        self.address
    }

    pub(crate) fn text(&self) -> &HeaderValue {
        &self.text
    }
}

/// Formats an address as a header value. IPv4 is formatted by hand, because the standard library
/// would take 5 % of the instructions of a connection with one request.
fn address_text(address: IpAddr) -> HeaderValue {
    let text = match address.to_canonical() {
        IpAddr::V4(address) => {
            let mut text = [b'.'; "255.255.255.255.".len()];
            let mut length = 0;
            for octet in address.octets() {
                for unit in [100, 10, 1] {
                    if octet >= unit || unit == 1 {
                        text[length] = b'0' + octet / unit % 10;
                        length += 1;
                    }
                }
                length += ".".len();
            }

            HeaderValue::from_bytes(&text[..length - 1])
        }
        IpAddr::V6(address) => HeaderValue::from_bytes(address.to_string().as_bytes()),
    };

    // The fallback is never used, because an address is always visible ASCII.
    text.unwrap_or(HeaderValue::from_static("unknown"))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn ip_address_formatting_matches_std() {
        for octet in 0..=255 {
            let address = Ipv4Addr::new(octet, 0, 255 - octet, octet);
            assert_eq!(address_text(address.into()), address.to_string());
            assert_eq!(address_text(address.to_ipv6_mapped().into()), address.to_string());
        }
        assert_eq!(address_text("2001:db8:0::1".parse().unwrap()), "2001:db8::1");
    }
}
