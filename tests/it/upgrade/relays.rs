//! The headers between a node and a relay, both of this build. The relay advertises a pass-through,
//! which uses the certificates of the two nodes and records the heads of their messages.

use std::assert_matches;
use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};

use http::{HeaderMap, Request};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName};
use rustls::server::Acceptor;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serde::Deserialize;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};

use crate::access::identity::Cluster;
use crate::harness::{DEADLINE, Process, eventually, free_ports, http};
use crate::target::{response, serve};

const REQUEST_PROTOCOL: &[u8] = b"tradewind-relay";
const PROBE_PROTOCOL: &[u8] = b"tradewind-relay-padded-probe";

/// The node `fra1`, which reaches a target through the relay `sin1`.
struct RelayedFleet {
    traffic: SocketAddr,
    record: Arc<Mutex<Record>>,
    _processes: [Process; 2],
    _cluster: Cluster,
    _runtime: Runtime,
}

#[derive(Default)]
struct Record {
    /// The ALPN name of each connection.
    protocols: Vec<Vec<u8>>,
    exchanges: Vec<Exchange>,
}

#[derive(Clone)]
struct Exchange {
    request: HeaderMap,
    response: HeaderMap,
}

impl RelayedFleet {
    fn start() -> RelayedFleet {
        let cluster = Cluster::start();
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let advertised = listener.local_addr().unwrap().to_string();
        let relay_port = free_ports(1)[0];
        let flags = ["--relay-listen", &relay_port.to_string(), "--relay-advertise", &advertised];
        let (relay, _) = join(&cluster, "sin", &flags);
        let (node, traffic) = join(&cluster, "fra", &[]);

        let record = Arc::<Mutex<Record>>::default();
        let pass_through = Arc::new(PassThrough {
            as_relay: Membership::read(&cluster.home.path().join("sin1")).server_config(),
            as_node: Membership::read(&cluster.home.path().join("fra1")).client_config(),
            relay_port,
            record: record.clone(),
        });
        runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(pass_through.clone().forward(stream));
            }
        });

        let target = serve(|_| response(200, &[], "here"));
        let rule = format!(
            "{{ id: shop, data: {{ filters: [{{ replay: {{ header: fly-replay }} }}], \
             health: {{ active: {{ path: /healthz, interval: 1s }} }}, \
             targets: [{{ url: 'http://{target}', region: sin, via: region }}] }} }}"
        );
        cluster.ok(&["apply", &cluster.file("shop.yaml", &rule), "--wait"]);

        let _processes = [relay, node];
        RelayedFleet { traffic, record, _processes, _cluster: cluster, _runtime: runtime }
    }

    /// Sends writes until one succeeds and `select` takes a value from the record.
    fn recorded<T>(&self, what: &str, select: impl Fn(&Record) -> Option<T>) -> T {
        eventually(DEADLINE, what, || {
            http(self.traffic, "POST", "/", Some("")).filter(|response| response.status == 200)?;
            select(&self.record.lock().unwrap())
        })
    }

    /// The last exchange whose request has this header.
    fn exchange_with(&self, header: &str) -> Exchange {
        self.recorded(&format!("a request has {header}"), |record| {
            record.exchanges.iter().rfind(|it| it.request.contains_key(header)).cloned()
        })
    }
}

/// Starts the first node of a region, and returns its traffic port.
fn join(cluster: &Cluster, region: &str, flags: &[&str]) -> (Process, SocketAddr) {
    let name = format!("{region}1");
    let token = cluster.ok(&["join-token", "--id", &name, "--region", region]);
    let data = cluster.home.path().join(&name);
    let ports = free_ports(2);
    let [traffic, peer] = [ports[0], ports[1]].map(|port| port.to_string());

    let mut arguments = vec!["node", "--join", &token, "--data", data.to_str().unwrap()];
    arguments.extend(["--listen", &traffic, "--peer-listen", &peer, "--traffic-threads", "1"]);
    arguments.extend(flags);
    let process = Process::start(&Vec::from_iter(arguments.into_iter().map(str::to_owned)));

    eventually(DEADLINE, "the node follows", || cluster.live(&name).then_some(()));
    (process, ports[0])
}

/// The file in which a node stores its certificate.
#[derive(Deserialize)]
struct Membership {
    /// Ends with the fleet's CA.
    chain: Vec<Vec<u8>>,
    key: Vec<u8>,
}

impl Membership {
    fn read(data: &Path) -> Membership {
        serde_json::from_slice(&std::fs::read(data.join("membership")).unwrap()).unwrap()
    }

    fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.chain.iter().cloned().map(CertificateDer::from).collect()
    }

    fn key(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.key.clone()).into()
    }

    fn server_config(&self) -> ServerConfig {
        ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(self.chain(), self.key())
            .unwrap()
    }

    fn client_config(&self) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(self.chain().pop().unwrap()).unwrap();

        ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_client_auth_cert(self.chain(), self.key())
            .unwrap()
    }
}

struct PassThrough {
    as_relay: ServerConfig,
    as_node: ClientConfig,
    relay_port: SocketAddr,
    record: Arc<Mutex<Record>>,
}

impl PassThrough {
    async fn forward(self: Arc<Self>, stream: TcpStream) {
        if let Err(error) = self.try_forward(stream).await {
            println!("a connection to the relay has ended: {error}");
        }
    }

    async fn try_forward(&self, stream: TcpStream) -> Result<(), Box<dyn Error + Send + Sync>> {
        // Let the relay choose among the protocols that the node offers.
        let handshake = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let mut as_node = self.as_node.clone();
        as_node.alpn_protocols =
            handshake.client_hello().alpn().into_iter().flatten().map(Vec::from).collect();
        let name = ServerName::try_from("node.tradewind.internal")?;
        let relay = TcpStream::connect(self.relay_port).await?;
        let mut relay = TlsConnector::from(Arc::new(as_node)).connect(name, relay).await?;

        let protocol = relay.get_ref().1.alpn_protocol().unwrap_or_default().to_vec();
        let mut as_relay = self.as_relay.clone();
        as_relay.alpn_protocols = vec![protocol.clone()];
        let mut node = handshake.into_stream(Arc::new(as_relay)).await?;
        self.record.lock().unwrap().protocols.push(protocol.clone());

        if protocol != REQUEST_PROTOCOL {
            tokio::io::copy_bidirectional(&mut node, &mut relay).await?;
            return Ok(());
        }

        let (sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(relay))
                .await?;
        tokio::spawn(connection);
        let record = self.record.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let mut sender = sender.clone();
            let record = record.clone();
            async move {
                let headers = request.headers().clone();
                let response = sender.send_request(request).await?;
                let exchange = Exchange { request: headers, response: response.headers().clone() };
                record.lock().unwrap().exchanges.push(exchange);
                Ok::<_, hyper::Error>(response)
            }
        });
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        Ok(server.serve_connection(TokioIo::new(node), service).await?)
    }
}

/// Without the confirmation, the previous release assumes that the relay may deliver a late write.
#[test]
fn relayed_write_has_expiry_that_relay_confirms() {
    let fleet = RelayedFleet::start();

    let write = fleet.exchange_with("tradewind-expiry");

    let expiry = write.request["tradewind-expiry"].to_str().unwrap();
    let [sent_ms, lifetime_ms, part] = Vec::from_iter(expiry.split(' '))[..] else {
        panic!("{expiry}")
    };
    assert!(sent_ms.parse::<u64>().is_ok(), "{expiry}");
    assert!(lifetime_ms.parse::<u64>().is_ok(), "{expiry}");
    assert_matches!(part, "head" | "body", "{expiry}");
    assert_eq!(write.response["tradewind-expiry"], "1");
}

/// Otherwise the relay counts a response that asks for a replay as an error of the target.
#[test]
fn relayed_request_names_replay_header() {
    let fleet = RelayedFleet::start();

    let exchange = fleet.exchange_with("tradewind-replay");

    assert_eq!(exchange.request["tradewind-replay"], "fly-replay");
}

/// The previous release ignores a report without the header.
#[test]
fn health_report_is_marked_in_both_directions() {
    let fleet = RelayedFleet::start();

    let poll = fleet.exchange_with("tradewind-health");

    assert_eq!(poll.request["tradewind-health"], "1");
    assert_eq!(poll.response["tradewind-health"], "1");
}

#[test]
fn node_and_relay_agree_on_padded_probes() {
    let fleet = RelayedFleet::start();

    fleet.recorded("a connection for padded probes", |record| {
        record.protocols.iter().any(|protocol| protocol == PROBE_PROTOCOL).then_some(())
    });
}
