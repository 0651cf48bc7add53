//! `tradewind serve`: one command for a site with HTTPS, which can grow into a fleet.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use crate::access::identity::rule;
use crate::commands::clusters::{CliUser, all};
use crate::fleet::certificates::authority::Authority;
use crate::fleet::certificates::{Pebble, connect};
use crate::harness::{Process, eventually, free_ports, http, http_with};

const WAIT: Duration = Duration::from_secs(30);
const HOST: &str = "shop.example.com";

/// A user's machine with an application.
struct Machine {
    user: CliUser,
    http: SocketAddr,
    https: SocketAddr,
    /// The gRPC port, the orchestrator's HTTP port, and the peer port.
    control: [String; 3],
    application: String,
    _application: Process,
}

impl Machine {
    fn new() -> Machine {
        let (ports, user) = (free_ports(6), CliUser::new());
        let application = ports[2].to_string();
        let process = Process::of(user.command(&["demo", "target", "--listen", &application]));
        eventually(WAIT, "the application listens", || TcpStream::connect(ports[2]).ok());
        let control = [3, 4, 5].map(|index| ports[index].to_string());
        let (http, https) = (ports[0], ports[1]);
        Machine { user, http, https, control, application, _application: process }
    }

    /// Starts the command, and returns when it says that it is ready.
    fn serve(&self, flags: &[&str]) -> Process {
        let [grpc, http, peer] = &self.control;
        let mut command = self.user.command(&["serve", "--drain-delay", "0s"]);
        command.args(["--grpc-listen", grpc, "--http-listen", http, "--peer-listen", peer]);
        // A node that other machines can reach is strict about targets on the loopback.
        command.args(["--listen", &format!("0.0.0.0:{}", self.http.port())]).args(flags);
        let process = Process::of(command);
        eventually(WAIT, "it is ready", || process.log().contains("ready; ").then_some(()));
        process
    }

    fn serve_https(&self, acme: &[&str]) -> Process {
        let https = self.https.to_string();
        let flags = ["--from", HOST, "--to", &self.application, "--listen-tls", &https];
        self.serve(&[&flags, acme, &["--acme-unchecked"]].concat())
    }

    /// Waits for a response of the application over HTTPS, and returns the certificate.
    fn certificate(&self, root: &Path) -> Vec<u8> {
        eventually(WAIT, "the site has a valid certificate", || {
            let mut stream = connect(self.https, HOST, root).ok()?;
            write!(stream, "GET / HTTP/1.1\r\nhost: {HOST}\r\nconnection: close\r\n\r\n").ok()?;
            let mut response = String::new();
            // The node need not close the connection with an alert.
            let _ = stream.read_to_string(&mut response);
            assert!(response.contains(&self.application), "{response}");
            Some(stream.conn.peer_certificates()?[0].to_vec())
        })
    }

    fn status(&self, path: &str) -> u16 {
        http(self.http, "GET", path, None).unwrap().status
    }

    fn file(&self, name: &str, text: &str) -> String {
        let path = self.user.0.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    }
}

fn forwarding(id: &str, target: &str) -> String {
    let path = format!("{{ any: [{{ path: {{ prefix: /{id} }} }}] }}");
    format!(
        "- {{ id: {id}, data: {{ match: {path}, targets: [{{ url: 'http://{target}' }}] }} }}\n"
    )
}

#[test]
fn serve_starts_with_unsafe_rules_file_and_reports_it() {
    let machine = Machine::new();
    let rules = [
        forwarding("shop", &machine.application).replace("match: {", "match: { hosts: [shop],"),
        "- { id: admin, data: { match: { any: [{ path: { prefix: /shop/admin } }] }, filters: [{ \
         jwt: { keysUrl: 'http://127.0.0.1:9', audience: [a] } }], respond: {} } }\n"
            .to_owned(),
        forwarding("blog", &machine.application),
    ];

    let _serving = machine.serve(&["--rules", &machine.file("rules.yaml", &rules.concat())]);

    assert_eq!(machine.status("/blog"), 200);
    eventually(WAIT, "check reports both causes", || {
        let said = all(&machine.user.run(&["check"]));
        (said.contains("has no issuer") && said.contains("rule shop serves /shop/admin"))
            .then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn serve_obtains_certificate_from_pebble() {
    let machine = Machine::new();
    let Some(pebble) = Pebble::start(machine.http.port()) else { return };
    let (flags, root) = (pebble.flags(), pebble.root());
    let flags = flags.each_ref().map(String::as_str);
    let process = machine.serve_https(&flags);
    let certificate = machine.certificate(&root);

    assert_eq!(process.terminate(), Some(0));
    let _process = machine.serve_https(&flags);
    assert_eq!(machine.certificate(&root), certificate);
}

#[test]
#[ignore = "slow"]
fn serve_redirects_http_and_reuses_certificate_after_restart() {
    let (machine, authority) = (Machine::new(), Authority::start());
    authority.state().nodes = vec![machine.http];
    let (url, root) = (authority.directory(), authority.root.display().to_string());
    let flags = ["--acme", &url, "--acme-ca", &root];
    let process = machine.serve_https(&flags);
    let certificate = machine.certificate(&authority.root);
    let history = machine.user.ok(&["rule", "history", "serve"]);
    assert_eq!(process.terminate(), Some(0));

    let _process = machine.serve_https(&flags);
    assert_eq!(machine.certificate(&authority.root), certificate);
    assert_eq!(machine.user.ok(&["rule", "history", "serve"]), history);

    let site = "{ id: closed, data: { site: {}, filters: [{ basicAuth: { usersFile: a } }] } }";
    machine.user.ok(&["apply", &machine.file("site.yaml", site), "--wait"]);
    let answer = http_with(machine.http, "POST", "/a?b=c", &[("host", HOST)], None).unwrap();
    let location = format!("location: https://{HOST}:{}/a?b=c\r\n", machine.https.port());
    assert!(answer.status == 308 && answer.head.contains(&location), "{answer:?}");
    assert_eq!(authority.state().orders.len(), 1);
}

#[test]
fn cli_finds_local_server_from_any_directory() {
    let machine = Machine::new();
    let _process = machine.serve(&["--to", &machine.application, "--data", "some/where"]);
    assert_eq!(machine.status("/"), 200, "it is ready, and without HTTPS there is no redirect");
    let (elsewhere, rule) = (tempfile::tempdir().unwrap(), machine.file("a.json", &rule("a")));

    for words in [
        &["status"][..],
        &["check"],
        &["apply", &rule, "--wait"],
        &["get", "serve"],
        &["explain", "http://shop.example.com/"],
        &["latency"],
        &["neighbours"],
        &["certificate", "list"],
        &["token", "anna"],
        &["orchestrator", "keys"],
    ] {
        let output = machine.user.command(words).current_dir(&elsewhere).output().unwrap();
        assert!(output.status.success(), "{words:?}: {}", all(&output));
    }

    let port = machine.control[1].parse().unwrap();
    let bearer = format!("Bearer {}", machine.user.ok(&["token", "--show"]).trim());
    let rules = |headers: &[(&str, &str)]| http_with(port, "GET", "/v1/rules", headers, None);
    assert_eq!(rules(&[]).unwrap().status, 401, "other users of the machine have no token");
    assert_eq!(rules(&[("authorization", &bearer)]).unwrap().status, 200);
}

#[test]
#[ignore = "slow"]
fn serve_reloads_rules_file_and_allows_only_its_targets() {
    let (machine, other) = (Machine::new(), Machine::new());
    let file = machine.file("rules.yaml", &forwarding("a", &machine.application));
    let process = machine.serve(&["--rules", &file]);
    assert_eq!(machine.status("/a"), 200);

    let unnamed = machine.file("unnamed.yaml", &forwarding("unnamed", &other.application));
    let rejected = all(&machine.user.run(&["apply", &unnamed, "--wait"]));
    assert!(rejected.contains("--allow-target 127.0.0.1"), "{rejected}");
    machine.user.ok(&["rule", "delete", "unnamed"]);
    machine.user.ok(&["apply", &machine.file("own.json", &rule("own")), "--wait"]);

    machine.file("rules.yaml", "id: [");
    let check = || all(&machine.user.run(&["check"]));
    eventually(WAIT, "it is a problem", || {
        check().contains("failed to load the --rules file").then_some(())
    });
    assert_eq!(machine.status("/a"), 200);
    machine.file("rules.yaml", &forwarding("b", &other.application));
    eventually(WAIT, "the new rule is in force", || (machine.status("/b") == 200).then_some(()));
    assert_eq!((machine.status("/a"), machine.status("/own")), (404, 200));
    eventually(WAIT, "the problem is over", || check().contains("all well").then_some(()));

    assert_eq!(process.terminate(), Some(0));
    machine.file("rules.yaml", "id: [");
    let invalid = machine.user.run(&["serve", "--rules", &file, "--data", "never"]);
    assert_eq!(invalid.status.code(), Some(78), "{}", all(&invalid));
    assert!(!machine.user.0.path().join("never").exists());
}

#[test]
#[ignore = "slow"]
fn single_server_can_grow_into_fleet() {
    let (machine, authority) = (Machine::new(), Authority::start());
    authority.state().nodes = vec![machine.http];
    let (url, root) = (authority.directory(), authority.root.display().to_string());
    let acme = ["--acme", &url, "--acme-ca", &root, "--id", "one", "--data", "data"];
    let alone = machine.serve_https(&acme);
    let certificate = machine.certificate(&authority.root);
    assert_eq!(alone.terminate(), Some(0));

    let [grpc, http_listen, peer] = &machine.control;
    let first =
        machine.serve_https(&[&acme[..], &["--advertise", grpc, "--region", "fra"]].concat());
    let second = Machine { application: machine.application.clone(), ..Machine::new() };
    let token = machine.user.ok(&["join-token", "--id", "two", "--region", "iad"]);
    #[cfg(target_os = "linux")]
    {
        let shown = machine.user.on_terminal("join-token --id three");
        assert!(shown.contains("only reachable from this machine"), "{shown}");
    }
    let node = |machine: &Machine, flags: &[&str]| {
        let (http, https) = (machine.http.to_string(), machine.https.to_string());
        let mut node = machine.user.command(&["node", "--listen", &http, "--listen-tls", &https]);
        node.args(flags);
        Process::of(node)
    };
    let _second = node(&second, &["--join", token.trim(), "--peer-listen", &second.control[2]]);
    assert_eq!(second.certificate(&authority.root), certificate);
    let status = machine.user.ok(&["status"]);
    assert!(status.contains(" fra ") && status.contains(" iad "), "{status}");

    // The two servers of the first machine continue as separate processes.
    assert_eq!(first.terminate(), Some(0));
    let mut orchestrator = machine.user.command(&["orchestrator", "--data", "data"]);
    orchestrator.args(["--advertise", grpc, "--grpc-listen", grpc, "--http-listen", http_listen]);
    let _orchestrator = Process::of(orchestrator);
    let _first = node(&machine, &["--data", "data/node", "--peer-listen", peer]);
    assert_eq!(machine.certificate(&authority.root), certificate);
    eventually(WAIT, "both nodes follow", || {
        all(&machine.user.run(&["check"])).contains("2 nodes, all well").then_some(())
    });
    assert_eq!(authority.state().orders.len(), 1);
}

#[test]
#[ignore = "slow"]
fn serve_enforces_access_rules_across_restarts() {
    let machine = Machine::new();
    let site =
        "{ id: closed, data: { site: {}, filters: [{ access: { deny: [{ methods: [GET] }] } }] } }";
    let (file, to) = (machine.file("site.yaml", site), ["--to", &machine.application]);
    assert_eq!(machine.serve(&to).terminate(), Some(0));

    // The first response of a start already follows its new rules.
    let first = std::thread::scope(|scope| {
        let first =
            scope.spawn(|| eventually(WAIT, "it answers", || http(machine.http, "GET", "/", None)));
        let process = machine.serve(&[&to[..], &["--rules", &file]].concat());
        let first = first.join().unwrap();
        assert_eq!(process.terminate(), Some(0));
        first
    });
    assert_eq!(first.status, 403);

    // Flags that are left out delete nothing, and the target of the kept rule is still allowed.
    for flags in [&to[..], &[]] {
        let process = machine.serve(flags);
        assert_eq!(machine.status("/"), 403);
        assert_eq!(http(machine.http, "POST", "/", None).unwrap().status, 200);
        process.logs("is still active");
        assert_eq!(process.terminate(), Some(0));
    }

    // With a file, the command line has all of its rules.
    let file = machine.file("other.yaml", &forwarding("a", &machine.application));
    let process = machine.serve(&["--rules", &file]);
    assert_eq!((machine.status("/"), machine.status("/a")), (404, 200));
    assert_eq!(process.log().matches("deleted a rule").count(), 2);
}

#[test]
#[ignore = "slow"]
fn serve_recovers_from_revocation_key_rotation_and_data_loss() {
    let machine = Machine::new();
    let flags = ["--to", &machine.application, "--id", "one", "--data", "data"];
    let is_well = || {
        machine.user.ok(&["explain", "http://shop.example.com/"]);
        eventually(WAIT, "the node follows", || {
            machine.user.run(&["check"]).status.success().then_some(())
        });
    };
    let process = machine.serve(&flags);
    eventually(WAIT, "the name is taken", || {
        (!machine.user.run(&["join-token", "--id", "one"]).status.success()).then_some(())
    });
    machine.user.ok(&["revoke", "one"]);
    machine.user.ok(&["keys", "rotate"]);
    assert_eq!(process.terminate(), Some(0));

    let process = machine.serve(&flags);
    machine.user.ok(&["keys", "retire", "--yes"]);
    is_well();
    assert_eq!(process.terminate(), Some(0));

    // Only the keys are left.
    let data = machine.user.0.path().join("data");
    std::fs::remove_file(data.join("store.redb")).unwrap();
    std::fs::remove_dir_all(data.join("node")).unwrap();
    assert_eq!(machine.serve(&flags).terminate(), Some(0));
    let _process = machine.serve(&flags);
    machine.user.ok(&["orchestrator", "recover", "--new-fleet"]);
    eventually(WAIT, "the rule is written again", || (machine.status("/") == 200).then_some(()));
    is_well();
}

#[test]
fn serve_supports_https_without_acme() {
    let machine = Machine::new();
    let https = machine.https.to_string();
    let _serve = machine.serve(&["--to", &machine.application, "--listen-tls", &https]);
    let made = rcgen::generate_simple_self_signed([HOST.to_owned()]).unwrap();
    let file = machine.file("shop.pem", &(made.cert.pem() + &made.signing_key.serialize_pem()));
    let output = machine.user.command(&["certificate", "put", &file]).output().unwrap();
    assert!(output.status.success(), "{}", all(&output));
    assert_eq!(machine.certificate(file.as_ref()), made.cert.der().to_vec());
}
