//! Certificates that the orchestrator orders for the fleet: with a small authority of the tests, and with
//! `pebble` where it is installed.

#[path = "../../../src/orchestrator/certificates/tests/authority.rs"]
#[allow(dead_code, clippy::unwrap_used, reason = "the orchestrator's own tests use the rest")]
pub mod authority;
mod dns_challenge;
mod with_uploads;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use authority::Authority;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::harness::{Process, Running, binary, eventually, free_ports, respond_rule};
use crate::operation::incident::OnCall;

const WAIT: Duration = Duration::from_secs(30);

/// An orchestrator that orders certificates, and nodes that serve them.
struct Fleet {
    home: tempfile::TempDir,
    grpc: SocketAddr,
    arguments: Vec<String>,
    orchestrator: Option<Process>,
    nodes: Vec<Node>,
}

struct Node {
    arguments: Vec<String>,
    data: PathBuf,
    http: SocketAddr,
    https: SocketAddr,
    peer: SocketAddr,
    process: Option<Process>,
}

impl Fleet {
    /// Nodes are at addresses of their own, so that they can share the port for challenges.
    fn start(acme: &[&str], challenges: &[SocketAddr]) -> Fleet {
        let home = tempfile::tempdir().unwrap();
        let ports = free_ports(2);
        let data = home.path().join("orchestrator").display().to_string();
        let [grpc, http] = [ports[0], ports[1]].map(|port| port.to_string());
        let mut arguments = vec!["orchestrator", "--data", &data, "--advertise", &grpc];
        arguments.extend(["--grpc-listen", &grpc, "--http-listen", &http]);
        arguments.extend(["--acme-unchecked"].iter().chain(acme));
        let arguments = arguments.into_iter().map(str::to_owned).collect();
        let (grpc, nodes) = (ports[0], Vec::new());
        let mut fleet = Fleet { home, grpc, arguments, orchestrator: None, nodes };
        fleet.start_orchestrator();
        for (index, at) in challenges.iter().enumerate() {
            fleet.add_node(&format!("n{index}"), *at);
        }
        eventually(WAIT, "all nodes follow", || {
            let status: serde_json::Value =
                serde_json::from_str(&fleet.ok(&["status", "-o", "json"])).unwrap();
            let connected = |node: &&serde_json::Value| node["connected"] == true;
            let nodes = status["nodes"].as_array().unwrap();
            (nodes.iter().filter(connected).count() == challenges.len()).then_some(())
        });
        fleet
    }

    fn start_orchestrator(&mut self) {
        self.orchestrator = Some(Process::start(&self.arguments));
        eventually(WAIT, "the orchestrator answers", || {
            self.run(&["status"]).status.success().then_some(())
        });
    }

    fn add_node(&mut self, name: &str, http: SocketAddr) {
        let token = self.ok(&["join-token", "--id", name]);
        let ports = free_ports(2);
        let (data, https, peer) = (self.home.path().join(name), ports[0], ports[1]);
        let arguments = [
            "node",
            "--data",
            data.to_str().unwrap(),
            "--join",
            &token,
            "--listen",
            &http.to_string(),
            "--listen-tls",
            &https.to_string(),
            "--peer-listen",
            &peer.to_string(),
        ];
        let arguments = arguments.map(str::to_owned).to_vec();
        let process = Some(Process::start(&arguments));
        self.nodes.push(Node { arguments, data, http, https, peer, process });
    }

    /// A command with the credential of the data directory.
    fn run(&self, arguments: &[&str]) -> Output {
        let mut command = binary();
        command.args(arguments).args(["--orchestrator", &format!("http://{}", self.grpc)]);
        command.current_dir(self.home.path()).env("HOME", self.home.path());
        command.output().unwrap()
    }

    fn ok(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {said}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    fn apply(&self, id: &str) {
        let rule = format!("{{\"id\":\"{id}\",{}", &respond_rule(id)[1..]);
        std::fs::write(self.home.path().join("rule.json"), rule).unwrap();
        self.ok(&["apply", "-f", "rule.json", "--prune", "--yes", "--wait=all"]);
    }
}

impl Node {
    /// The response to a request over HTTPS, or why there is none.
    fn get(&self, name: &str, root: &Path, path: &str) -> Result<String, String> {
        let mut stream = connect(self.https, name, root)?;
        let request = format!("GET /{path} HTTP/1.1\r\nhost: {name}\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).map_err(|error| error.to_string())?;
        let mut answer = String::new();
        // A node may close the connection without a TLS close_notify.
        let _ = stream.read_to_string(&mut answer);
        Ok(answer)
    }

    fn serves(&self, name: &str, root: &Path, body: &str) {
        eventually(WAIT, "a node serves the certificate", || {
            self.get(name, root, body).ok().filter(|answer| answer.ends_with(body))
        });
    }
}

/// A connection whose certificate is valid for the name.
pub fn connect(
    at: SocketAddr,
    name: &str,
    root: &Path,
) -> Result<StreamOwned<ClientConnection, TcpStream>, String> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(root).unwrap() {
        roots.add(certificate.unwrap()).unwrap();
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.unwrap().with_root_certificates(roots).with_no_client_auth();
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let mut client = ClientConnection::new(Arc::new(config), name).unwrap();
    let mut socket = TcpStream::connect(at).map_err(|error| error.to_string())?;
    socket.set_read_timeout(Some(WAIT)).unwrap();
    while client.is_handshaking() {
        client.complete_io(&mut socket).map_err(|error| error.to_string())?;
    }
    Ok(StreamOwned::new(client, socket))
}

fn with_authority(nodes: usize) -> (Authority, Fleet) {
    let authority = Authority::start();
    let challenges = free_ports(nodes);
    authority.state().nodes = challenges.clone();
    let (url, root) = (authority.directory(), authority.root.display().to_string());
    let fleet = Fleet::start(&["--acme", &url, "--acme-ca", &root], &challenges);
    (authority, fleet)
}

#[test]
#[ignore = "slow"]
fn every_node_solves_acme_challenges_and_serves_certificates() {
    let (authority, mut fleet) = with_authority(3);
    fleet.apply("hello");
    let names = ["a.example.com", "b.example.com", "c.example.com"];
    let why = fleet.nodes[0].get(names[0], &authority.root, "hello").unwrap_err();
    assert!(why.contains("UnknownIssuer"), "the fleet has only its self-signed one: {why}");
    let added = fleet.ok(&["certificate", "add", names[0], names[1], names[2]]);
    assert_eq!(added.lines().filter(|line| line.contains("certificate valid until")).count(), 3);
    let mut asked = authority.state().asked.clone();
    asked.sort();
    asked.dedup();
    assert_eq!(asked.len(), 3, "each node has answered one");
    for node in &fleet.nodes {
        names.iter().for_each(|name| node.serves(name, &authority.root, "hello"));
    }

    // Rule commands see nothing of it, also not the one that deletes all other rules.
    assert!(!fleet.ok(&["rule", "list"]).contains("certificate"));
    fleet.apply("other");
    assert!(fleet.ok(&["certificate", "list"]).contains(names[0]));
    fleet.nodes[0].serves(names[0], &authority.root, "other");

    // A node that has lost its disk gets rules, certificates and keys from another one.
    fleet.orchestrator.take().unwrap().kill();
    let seed = format!("http://{}", fleet.nodes[1].peer);
    let node = &mut fleet.nodes[0];
    node.process.take().unwrap().kill();
    for entry in std::fs::read_dir(&node.data).unwrap() {
        let path = entry.unwrap().path();
        if path.file_name().unwrap() != "membership" {
            std::fs::remove_file(path).unwrap();
        }
    }
    node.arguments.extend(["--seed".to_owned(), seed]);
    node.process = Some(Process::start(&node.arguments));
    node.serves(names[2], &authority.root, "other");
}

#[test]
#[ignore = "slow"]
fn certificate_renewal_does_not_interrupt_handshakes() {
    let (authority, fleet) = with_authority(1);
    fleet.apply("hello");
    fleet.ok(&["certificate", "add", "shop.example.com"]);
    let (node, root) = (&fleet.nodes[0], &authority.root);
    node.serves("shop.example.com", root, "hello");

    let (over, count) = (AtomicBool::new(false), AtomicU32::new(0));
    std::thread::scope(|scope| {
        let clients = scope.spawn(|| {
            while !over.load(Relaxed) {
                node.get("shop.example.com", root, "hello").expect("each handshake succeeds");
                count.fetch_add(1, Relaxed);
            }
        });
        for _ in 0..3 {
            fleet.ok(&["certificate", "renew", "shop.example.com"]);
        }
        over.store(true, Relaxed);
        clients.join().unwrap();
    });

    assert!(count.load(Relaxed) > 3 && authority.state().orders.len() == 4);

    // A revoked node had its key.
    let revoked = fleet.ok(&["revoke", "n0"]);
    assert!(revoked.contains("replacing 1 certificate in the fleet"), "{revoked}");
}

#[test]
#[ignore = "slow"]
fn check_reports_ca_outage_once_for_all_names() {
    let (authority, fleet) = with_authority(1);
    let on_call = OnCall(|arguments: &[&str]| fleet.run(arguments));
    authority.state().is_down = true;
    assert!(!fleet.run(&["certificate", "add", "a.example.com", "b.example.com"]).status.success());
    let parts = ["for 2 names (a.example.com, b.example.com)", "authority cannot be used"];
    let problem = on_call.wait_for_problem("certificate_missing", &parts);
    assert!(problem.next().starts_with("check that the CA set by --acme is up"), "{problem:?}");

    authority.state().is_down = false;
    on_call.run_next_step(&problem);
    for problem in on_call.problems() {
        on_call.run_next_step(&problem);
    }
    on_call.wait_until_healthy();
}

#[test]
fn invalid_certificate_orders_fail_with_advice() {
    let (authority, fleet) = with_authority(1);
    let refused = |arguments: &[&str]| {
        let output = fleet.run(arguments);
        assert!(!output.status.success(), "{arguments:?}");
        String::from_utf8(output.stderr).unwrap()
    };

    let why = refused(&["certificate", "add", "10.0.0.1"]);
    assert!(why.contains("can only be ordered for domain names"), "{why}");
    let why = refused(&["certificate", "add", "*.example.com"]);
    assert!(why.contains("next: start the orchestrator with --acme-dns-hook"), "{why}");
    let why = refused(&["certificate", "add", "shop.example.com", "--dns"]);
    assert!(why.contains("next: start the orchestrator with --acme-dns-hook"), "{why}");
    let why = refused(&["certificate", "add", "*.example.com", "--http"]);
    assert!(why.contains("next: add it without --http"), "{why}");
    let why = refused(&["certificate", "add", "shop.example.com", "--dns", "--http"]);
    assert!(why.contains("cannot be used with"), "{why}");

    let data = fleet.home.path().join("alone").display().to_string();
    let why = refused(&["node", "--id", "x", "--listen-tls", "127.0.0.1:0", "--data", &data]);
    assert!(why.contains("--listen-tls requires --certificate"), "{why}");

    let why = refused(&["certificate", "renew", "shop.example.com"]);
    assert!(why.contains("does not manage certificates for shop.example.com"), "{why}");

    // The name leads to something else.
    authority.state().nodes = free_ports(1);
    let why = refused(&["certificate", "add", "shop.example.com"]);
    assert!(why.contains("the certificate authority returned an error: wrong answer"), "{why}");
    assert!(why.contains("tradewind certificate add shop.example.com --dns"), "{why}");

    let check = fleet.run(&["check"]);
    let check = String::from_utf8(check.stderr).unwrap();
    assert!(check.contains("no certificate available for shop.example.com"), "{check}");
}

/// Debian's `pebble` with its DNS mock.
pub struct Pebble {
    _processes: Vec<Running>,
    home: tempfile::TempDir,
    port: SocketAddr,
    dns: SocketAddr,
    management: SocketAddr,
}

impl Pebble {
    /// None where it is not installed. `challenges` is the port of all nodes for HTTP.
    pub fn start(challenges: u16) -> Option<Pebble> {
        Pebble::with_name_server(challenges, None)
    }

    /// Like `start`. With a `name_server`, pebble asks that one in place of its mock.
    fn with_name_server(challenges: u16, name_server: Option<SocketAddr>) -> Option<Pebble> {
        let runs = |program: &str| {
            let mut command = Command::new(program);
            command.arg("-help").stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok()
        };
        if !runs("pebble") || !runs("pebble-challtestsrv") {
            crate::harness::skip_without("pebble", "pebble");
            return None;
        }
        let home = tempfile::tempdir().unwrap();
        let ports = free_ports(5);
        let [port, management, tls, dns, mock] = ports[..] else { panic!("five ports") };
        let own = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
        let own = rcgen::generate_simple_self_signed(own).unwrap();
        std::fs::write(home.path().join("cert.pem"), own.cert.pem()).unwrap();
        std::fs::write(home.path().join("key.pem"), own.signing_key.serialize_pem()).unwrap();
        let config = serde_json::json!({ "pebble": {
            "listenAddress": port, "managementListenAddress": management,
            "certificate": "cert.pem", "privateKey": "key.pem",
            "httpPort": challenges, "tlsPort": tls.port(), "ocspResponderURL": "",
        } });
        std::fs::write(home.path().join("config.json"), config.to_string()).unwrap();
        let start = |mut command: Command| -> Running {
            command.current_dir(home.path()).stdout(Stdio::null()).stderr(Stdio::null());
            let child: Child = command.spawn().unwrap();
            Running(child)
        };
        let mut names = Command::new("pebble-challtestsrv");
        names.args(["-management", &mock.to_string(), "-dns01", &dns.to_string()]);
        names.args(["-http01", "", "-https01", "", "-tlsalpn01", "", "-defaultIPv6", ""]);
        let mut pebble = Command::new("pebble");
        let name_server = name_server.unwrap_or(dns).to_string();
        pebble.args(["-config", "config.json", "-strict", "-dnsserver", &name_server]);
        // By default, pebble skips the challenge in half of the renewals.
        pebble.env("PEBBLE_AUTHZREUSE", "0");
        pebble.env("PEBBLE_VA_NOSLEEP", "1").env("PEBBLE_WFE_NONCEREJECT", "20");
        let processes = vec![start(names), start(pebble)];
        let pebble = Pebble { _processes: processes, home, port, dns: mock, management };
        for address in [port, management, mock] {
            eventually(WAIT, "pebble answers", || TcpStream::connect(address).ok());
        }
        Some(pebble)
    }

    /// The flags with which an orchestrator orders certificates here.
    pub fn flags(&self) -> [String; 4] {
        let url = format!("https://localhost:{}/dir", self.port.port());
        let ca = self.home.path().join("cert.pem").display().to_string();
        ["--acme".to_owned(), url, "--acme-ca".to_owned(), ca]
    }

    /// The authority's root, with which it signs certificates.
    pub fn root(&self) -> PathBuf {
        let path = self.home.path().join("issued.pem");
        std::fs::write(&path, self.manage("/roots/0")).unwrap();
        path
    }

    /// The body of a response of its management interface.
    fn manage(&self, path: &str) -> String {
        let ca = self.home.path().join("cert.pem");
        let mut stream = connect(self.management, "localhost", &ca).unwrap();
        let request = format!("GET {path} HTTP/1.0\r\nhost: localhost\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        let _ = stream.read_to_string(&mut answer);
        answer.split("\r\n\r\n").nth(1).unwrap().to_owned()
    }

    /// Changes what its DNS answers.
    fn names(&self, path: &str, body: &str) {
        let mut stream = TcpStream::connect(self.dns).unwrap();
        let length = body.len();
        write!(stream, "POST {path} HTTP/1.0\r\nhost: x\r\ncontent-length: {length}\r\n\r\n{body}")
            .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.contains(" 200 "), "{answer}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[cfg_attr(target_os = "linux", ignore = "slow")]
fn pebble_issues_certificates_for_hosts_and_wildcards() {
    let port = free_ports(1)[0].port();
    let Some(pebble) = Pebble::start(port) else { return };
    let nodes: Vec<SocketAddr> =
        (2..5).map(|host| SocketAddr::from(([127, 0, 0, host], port))).collect();

    let hook = pebble.home.path().join("hook");
    let script = format!(
        "#!/bin/bash\ncase $1 in present) at=set-txt;; *) at=clear-txt;; esac\n\
         body=\"{{\\\"host\\\":\\\"$2.\\\",\\\"value\\\":\\\"$3\\\"}}\"\n\
         exec 3<>/dev/tcp/{}/{}\n\
         printf 'POST /%s HTTP/1.0\\r\\nhost: x\\r\\ncontent-length: %s\\r\\n\\r\\n%s' $at ${{#body}} \"$body\" >&3\n\
         grep -q ' 200 ' <&3\n",
        pebble.dns.ip(),
        pebble.dns.port()
    );
    std::fs::write(&hook, script).unwrap();
    Command::new("chmod").arg("+x").arg(&hook).status().unwrap();

    let (flags, hook) = (pebble.flags(), hook.display().to_string());
    let acme = [&flags[0], &flags[1], &flags[2], &flags[3], "--acme-dns-hook", &hook];
    let fleet = Fleet::start(&acme, &nodes);
    fleet.apply("hello");

    let names = ["a.example.com", "b.example.com", "c.example.com"];
    for (name, node) in names.iter().zip(&fleet.nodes) {
        let address = node.http.ip();
        pebble.names("/add-a", &format!("{{\"host\":\"{name}.\",\"addresses\":[\"{address}\"]}}"));
    }

    fleet.ok(&["certificate", "add", names[0], names[1], names[2], "*.shop.example.com"]);
    let root = pebble.root();

    for node in &fleet.nodes {
        for name in names.into_iter().chain(["any.shop.example.com"]) {
            node.serves(name, &root, "hello");
        }
    }
}

#[test]
#[ignore = "slow"]
fn key_rotation_replaces_and_revokes_pebble_certificate() {
    let challenges = free_ports(1);
    let Some(pebble) = Pebble::start(challenges[0].port()) else { return };
    let flags = pebble.flags();
    let mut fleet = Fleet::start(&flags.each_ref().map(String::as_str), &challenges);
    let name = "shop.example.com";
    let address = challenges[0].ip();
    pebble.names("/add-a", &format!("{{\"host\":\"{name}.\",\"addresses\":[\"{address}\"]}}"));
    fleet.ok(&["certificate", "add", name]);
    let (https, root) = (fleet.nodes[0].https, pebble.root());

    let serial = || {
        let stream = eventually(WAIT, "a certificate", || connect(https, name, &root).ok());
        let der = &stream.conn.peer_certificates().unwrap()[0];
        x509_parser::parse_x509_certificate(der).unwrap().1.serial.to_str_radix(16)
    };
    let before = serial();

    let data = fleet.home.path().join("orchestrator");
    assert!(
        binary().args(["keys", "rotate", "--data"]).arg(data).output().unwrap().status.success()
    );
    fleet.orchestrator.take().unwrap().kill();
    fleet.start_orchestrator();

    // Pebble lets only the account that has ordered a certificate revoke it.
    eventually(WAIT, "the old certificate is revoked", || {
        pebble.manage(&format!("/cert-status-by-serial/{before}")).contains("Revoked").then_some(())
    });
    eventually(WAIT, "the node serves the new one", || (serial() != before).then_some(()));
}

#[test]
#[ignore = "slow"]
fn acme_orders_certificates_for_rule_hosts_or_reports_failure() {
    let authority = Authority::start();
    let (url, root) = (authority.directory(), authority.root.display().to_string());
    let mut fleet = Fleet::start(&["--acme", &url, "--acme-ca", &root], &[]);
    let rule = r#"{"id":"shop","data":{"match":{"hosts":["shop.example.com"]},"respond":{}}}"#;
    std::fs::write(fleet.home.path().join("rule.json"), rule).unwrap();
    fleet.ok(&["apply", "-f", "rule.json"]);
    let restart = |fleet: &mut Fleet| {
        fleet.orchestrator.take().unwrap().kill();
        fleet.start_orchestrator();
    };
    let listed = |fleet: &Fleet, key: &str| {
        eventually(WAIT, "the host is listed", || {
            let list = fleet.ok(&["certificate", "list", "-o", "json"]);
            let list: serde_json::Value = serde_json::from_str(&list).unwrap();
            list["certificates"][0][key].as_str().map(str::to_owned)
        })
    };

    // The check needs an account, so it fails before it looks up the name.
    authority.state().has_one_account = true;
    fleet.arguments.retain(|argument| argument != "--acme-unchecked");
    fleet.arguments.push("--acme-rules".to_owned());
    restart(&mut fleet);
    assert!(listed(&fleet, "failure").contains("the external account is bound"));
    let check = String::from_utf8(fleet.run(&["check"]).stdout).unwrap();
    assert!(
        check.contains("--acme-rules did not order a certificate for shop.example.com"),
        "{check}"
    );

    authority.state().has_one_account = false;
    fleet.arguments.push("--acme-unchecked".to_owned());
    restart(&mut fleet);
    listed(&fleet, "expires");
    assert!(fleet.ok(&["certificate", "list"]).contains("NEXT RENEWAL"));
}
