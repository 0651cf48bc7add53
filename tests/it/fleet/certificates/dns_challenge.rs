//! `certificate add --dns` with `pebble`, BIND and the hook that docs/guides/https.md recommends.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use super::{Fleet, Pebble, WAIT};
use crate::harness::{Running, eventually, free_ports, skip_without};

const NAME: &str = "shop.example.com";
const RECORD: &str = "_acme-challenge.shop.example.com";
const KEY: &str =
    "key \"tradewind\" { algorithm hmac-sha256; secret \"c2VjcmV0IG9mIHRoZSB0ZXN0cw==\"; };\n";

/// BIND with the zone example.com, in which `NAME` has no address at first.
struct Bind {
    _process: Running,
    home: tempfile::TempDir,
    address: SocketAddr,
}

impl Bind {
    /// None where it is not installed.
    fn start() -> Option<Bind> {
        let is_installed = |program: &str| {
            let mut command = Command::new(program);
            command.arg("-V").stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok()
        };
        if !["named", "nsupdate", "dig"].into_iter().all(is_installed) {
            skip_without("BIND", "bind9 bind9-dnsutils");
            return None;
        }

        // The AppArmor profile of Debian and Ubuntu lets `named` write only in its own folders, which need root.
        let home =
            tempfile::tempdir_in("/var/cache/bind").or_else(|_| tempfile::tempdir()).unwrap();
        let address = free_ports(1)[0];
        let (folder, ip, port) = (home.path().display(), address.ip(), address.port());
        let write = |name: &str, text: &str| std::fs::write(home.path().join(name), text).unwrap();
        write("key", KEY);
        write("zone", "@ 60 SOA ns x 1 60 60 60 60\n@ 60 NS ns\nns A 127.0.0.1\n");
        let config = format!(
            "{KEY}options {{ directory \"{folder}\"; listen-on port {port} {{ {ip}; }}; \
             listen-on-v6 {{ none; }}; pid-file none; session-keyfile none; recursion no; \
             notify no; dnssec-validation no; }};\ncontrols {{ }};\nzone \"example.com\" {{ \
             type primary; file \"zone\"; update-policy {{ grant tradewind zonesub TXT; \
             grant tradewind name {NAME} A; }}; }};\n"
        );
        write("named.conf", &config);
        let example = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/examples/acme-dns-hook.sh");
        let hook = format!(
            "#!/bin/sh\necho \"$1 $2\" >>{folder}/calls\n\
             DNS_KEY={folder}/key DNS_SERVER='{ip} {port}' exec {example} \"$@\"\n"
        );
        write("hook", &hook);
        write("calls", "");
        std::fs::set_permissions(home.path().join("hook"), PermissionsExt::from_mode(0o755))
            .unwrap();
        let mut named = Command::new("named");
        named.args(["-g", "-c"]).arg(home.path().join("named.conf"));
        let process = Running(named.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        let bind = Bind { _process: process, home, address };
        eventually(WAIT, "the name server answers", || {
            (bind.lookup("A", "ns.example.com") == "127.0.0.1").then_some(())
        });
        Some(bind)
    }

    /// The example of the manual, set up for this server.
    fn hook(&self) -> PathBuf {
        self.home.path().join("hook")
    }

    /// How often the hook was asked to add the record of `NAME`.
    fn records_added(&self) -> usize {
        let calls = std::fs::read_to_string(self.home.path().join("calls")).unwrap();
        calls.lines().filter(|line| *line == format!("present {RECORD}")).count()
    }

    fn lookup(&self, kind: &str, name: &str) -> String {
        let mut dig = Command::new("dig");
        dig.args(["+short", "+tries=1", "+time=1", "-p", &self.address.port().to_string()]);
        dig.arg(format!("@{}", self.address.ip())).args([kind, name]);
        String::from_utf8(dig.output().unwrap().stdout).unwrap().trim().to_owned()
    }

    /// Points `NAME` to a node.
    fn move_clients(&self, node: SocketAddr) {
        let (ip, port) = (self.address.ip(), self.address.port());
        let update = format!("server {ip} {port}\nupdate add {NAME}. 60 A {}\nsend\n", node.ip());
        std::fs::write(self.home.path().join("update"), update).unwrap();
        let mut nsupdate = Command::new("nsupdate");
        nsupdate.args(["-k", "key", "update"]).current_dir(self.home.path());
        assert!(nsupdate.status().unwrap().success());
    }
}

/// A fleet of one node whose orchestrator has the hook.
fn start() -> Option<(Bind, Pebble, Fleet)> {
    let bind = Bind::start()?;
    let challenges = free_ports(1);
    let pebble = Pebble::with_name_server(challenges[0].port(), Some(bind.address))?;
    let mut flags = pebble.flags().to_vec();
    flags.extend(["--acme-dns-hook".to_owned(), bind.hook().display().to_string()]);
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let fleet = Fleet::start(&flags, &challenges);
    Some((bind, pebble, fleet))
}

/// The first row of `certificate list`.
fn listed(fleet: &Fleet) -> serde_json::Value {
    let list = fleet.ok(&["certificate", "list", "-o", "json"]);
    serde_json::from_str::<serde_json::Value>(&list).unwrap()["certificates"][0].clone()
}

fn restart(fleet: &mut Fleet) {
    fleet.orchestrator.take().unwrap().kill();
    fleet.start_orchestrator();
}

#[test]
fn example_dns_hook_adds_and_removes_txt_record() {
    let Some(bind) = Bind::start() else { return };
    let hook = |action: &str, value: &str| {
        let mut shell = Command::new("sh");
        assert!(shell.arg(bind.hook()).args([action, RECORD, value]).status().unwrap().success());
    };
    hook("present", "value-1");
    assert_eq!(bind.lookup("TXT", RECORD), "\"value-1\"");
    // A name and its wildcard have their values in the same record.
    hook("present", "value-2");
    hook("cleanup", "value-1");
    assert_eq!(bind.lookup("TXT", RECORD), "\"value-2\"");
    hook("cleanup", "value-2");
    assert_eq!(bind.lookup("TXT", RECORD), "");
}

#[test]
#[ignore = "slow"]
fn certificate_can_switch_from_dns_to_http_challenge() {
    let Some((bind, pebble, mut fleet)) = start() else { return };
    fleet.apply("hello");
    // With --dns, the orchestrator does not check where the name leads.
    fleet.arguments.retain(|argument| argument != "--acme-unchecked");
    restart(&mut fleet);
    fleet.ok(&["certificate", "add", NAME, "--dns"]);
    fleet.nodes[0].serves(NAME, &pebble.root(), "hello");
    assert_eq!(bind.records_added(), 1);
    assert_eq!(bind.lookup("TXT", RECORD), "");

    // Neither a restart nor `add` without a flag changes the challenge.
    restart(&mut fleet);
    fleet.ok(&["certificate", "add", NAME]);
    fleet.ok(&["certificate", "renew", NAME]);
    // Pebble reuses one authorization in a hundred, even if it is told to reuse none.
    let added = bind.records_added();
    assert!((1..=2).contains(&added), "{added}");
    assert_eq!(listed(&fleet)["challenge"], "dns");
    assert!(fleet.ok(&["certificate", "list"]).ends_with(" dns"));

    bind.move_clients(fleet.nodes[0].http);
    fleet.ok(&["certificate", "add", NAME, "--http"]);
    let renewed = fleet.ok(&["certificate", "renew", NAME]);
    assert!(renewed.contains("certificate valid until"), "{renewed}");
    assert_eq!(bind.records_added(), added);
    assert_eq!(listed(&fleet)["challenge"], "http");
}

#[test]
#[ignore = "slow"]
fn dns_challenge_succeeds_after_failed_http_challenge() {
    let Some((bind, pebble, mut fleet)) = start() else { return };
    let rule = serde_json::json!({
        "id": "shop",
        "data": { "match": { "hosts": [NAME] }, "respond": { "body": "hello" } },
    });
    std::fs::write(fleet.home.path().join("rule.json"), rule.to_string()).unwrap();
    fleet.ok(&["apply", "-f", "rule.json"]);
    fleet.arguments.push("--acme-rules".to_owned());
    restart(&mut fleet);
    eventually(WAIT, "the HTTP challenge fails", || {
        listed(&fleet)["failure"].is_string().then_some(())
    });
    assert_eq!(bind.records_added(), 0);

    // The wildcard is verified at the same time, with the same TXT record.
    fleet.ok(&["certificate", "add", NAME, "*.shop.example.com", "--dns"]);
    for name in [NAME, "any.shop.example.com"] {
        eventually(WAIT, "the node serves the certificate", || {
            fleet.nodes[0].get(name, &pebble.root(), "").ok()
        });
    }
    assert_eq!(bind.records_added(), 2);
    let check = fleet.run(&["check"]);
    assert!(check.status.success(), "{}", String::from_utf8_lossy(&check.stderr));
}
