//! Certificates that are uploaded with `certificate put`.

use std::net::SocketAddr;
use std::process::Output;
use std::time::Duration;

use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use serde_json::Value;

use crate::access::identity::Cluster;
use crate::fleet::certificates::connect;
use crate::harness::{Process, eventually, free_ports, ok};

const WAIT: Duration = Duration::from_secs(30);
const NAME: &str = "shop.example.com";

/// A self-signed certificate for these names, as `FILE.crt` with its key in `FILE.key`.
fn issue(cluster: &Cluster, file: &str, names: &[&str], years: [i32; 2], key: &KeyPair) -> String {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.not_before = date_time_ymd(years[0], 1, 1);
    params.not_after = date_time_ymd(years[1], 1, 1);
    cluster.file(&format!("{file}.key"), &key.serialize_pem());
    cluster.file(&format!("{file}.crt"), &params.self_signed(key).unwrap().pem())
}

fn valid(cluster: &Cluster, file: &str, names: &[&str]) -> String {
    issue(
        cluster,
        file,
        names,
        [2020, 2100],
        &KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    )
}

/// A node, and its port for HTTPS.
fn node(cluster: &Cluster, name: &str) -> (Process, SocketAddr) {
    let token = cluster.ok(&["join-token", "--id", name]);
    let [plain, tls, peer] = free_ports(3)[..] else { panic!() };
    let data = cluster.home.path().join(name);
    let arguments = format!(
        "node --join {token} --listen {plain} --listen-tls {tls} --peer-listen {peer} \
         --traffic-threads 1 --data {}",
        data.display()
    );
    (Process::start(&arguments.split(' ').map(str::to_owned).collect::<Vec<_>>()), tls)
}

fn wait_until_served(at: SocketAddr, name: &str, certificate: &str) {
    eventually(WAIT, certificate, || connect(at, name, certificate.as_ref()).ok());
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

fn revision(cluster: &Cluster) -> Value {
    let status: Value = serde_json::from_str(&cluster.ok(&["status", "-o", "json"])).unwrap();
    assert!(!status["revision"].is_null(), "{status}");
    status["revision"].clone()
}

#[test]
fn uploaded_certificate_lifecycle_never_leaks_private_key() {
    let cluster = Cluster::start();
    let (node, tls) = node(&cluster, "a");
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let first = issue(&cluster, "first", &[NAME, "blog.example.com"], [2020, 2100], &key);
    assert!(cluster.ok(&["certificate", "put", &first]).contains("shop.example.com: stored"));
    wait_until_served(tls, NAME, &first);
    let before = revision(&cluster);
    assert!(cluster.ok(&["certificate", "put", &first]).contains("shop.example.com: unchanged"));
    assert_eq!(revision(&cluster), before);

    // It has both names and lasts longer, but it is uploaded for one.
    let other = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let second = issue(&cluster, "second", &[NAME, "blog.example.com"], [2020, 2110], &other);
    cluster.ok(&["certificate", "put", &second, "--name", NAME]);
    wait_until_served(tls, NAME, &second);
    assert!(connect(tls, "blog.example.com", first.as_ref()).is_ok());

    let listed = cluster.ok(&["certificate", "list", "-o", "json"]);
    assert!(listed.contains("2110-01-01") && listed.contains("2100-01-01"), "{listed}");
    let store = std::fs::read(cluster.home.path().join("orchestrator/store.redb")).unwrap();
    let has = |part: &[u8]| memchr::memmem::find(&store, part).is_some();
    assert!(has(key.public_key_raw()) && !has(&key.serialize_der()[36..68]));
    let pem = key.serialize_pem();
    let shown = [listed, cluster.log(), node.log()].concat();
    assert!(!shown.contains(pem.lines().nth(1).unwrap()));

    assert!(text(&cluster.run(&["certificate", "renew", NAME])).contains("it was uploaded"));
    cluster.ok(&["certificate", "remove", NAME]);
    eventually(WAIT, "it is removed", || connect(tls, NAME, second.as_ref()).err());
    assert!(!cluster.ok(&["certificate", "list"]).contains(NAME));
}

#[test]
#[ignore = "slow"]
fn check_warns_about_exposed_private_key_until_replaced() {
    let mut cluster = Cluster::start();
    let (_revoked, tls) = node(&cluster, "a");
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let first = issue(&cluster, "first", &[NAME], [2020, 2100], &key);
    cluster.ok(&["certificate", "put", &first]);
    wait_until_served(tls, NAME, &first);
    let is_exposed = |cluster: &Cluster| {
        text(&cluster.run(&["check"])).contains("may have the private keys of the uploaded")
    };
    assert!(!is_exposed(&cluster));
    assert!(cluster.ok(&["revoke", "a"]).contains("shop.example.com (upload)"));
    let same_key = issue(&cluster, "same", &[NAME], [2020, 2101], &key);
    assert!(cluster.ok(&["certificate", "put", &same_key]).contains("may be exposed"));
    eventually(WAIT, "check warns", || is_exposed(&cluster).then_some(()));
    let new_key = valid(&cluster, "new", &[NAME]);
    assert!(!cluster.ok(&["certificate", "put", &new_key]).contains("exposed"));
    eventually(WAIT, "the warning ends", || (!is_exposed(&cluster)).then_some(()));

    cluster.stop_orchestrator();
    let data = cluster.home.path().join("orchestrator").display().to_string();
    ok(&["keys", "rotate", "--data", &data]);
    cluster.start_orchestrator();
    let (_late, tls) = node(&cluster, "late");
    wait_until_served(tls, NAME, &new_key);
    assert!(is_exposed(&cluster));
}

#[test]
fn certificate_upload_requires_operator_for_its_hosts() {
    let cluster = Cluster::start();
    let both = valid(&cluster, "both", &[NAME, "bank.example"]);
    let put = |role: &str, more: &[&str]| {
        let token = cluster.ok(&["token", role, "--role", role, "--host", "*.example.com"]);
        let token = cluster.file("token", &token);
        cluster.run(&[&["certificate", "put", &both, "--token-file", &token], more].concat())
    };
    assert!(text(&put("operator", &[])).contains("for *.example.com only"));
    assert!(text(&put("writer", &["--name", NAME])).contains("an operator token is required"));
    assert!(text(&put("operator", &["--name", "a.example.com"])).contains(", not for a.example"));
    assert!(cluster.ok(&["certificate", "list"]).starts_with("no certificates"));
    assert!(put("operator", &["--name", NAME]).status.success());
}

#[test]
fn invalid_certificate_upload_is_rejected_with_reason() {
    let cluster = Cluster::start();
    let good = valid(&cluster, "good", &[NAME]);
    cluster.ok(&["certificate", "put", &good]);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let pem = std::fs::read_to_string(&good).unwrap();
    let other_key = cluster.file("other.key", &key.serialize_pem());

    let cases: [(&[&str], &str); 7] = [
        (&[&issue(&cluster, "old", &[NAME], [2020, 2021], &key)], "has expired"),
        (&[&issue(&cluster, "early", &[NAME], [2099, 2100], &key)], "not valid yet"),
        (&[&valid(&cluster, "nameless", &[])], "has no DNS subject alternative name"),
        (&[&cluster.file("alone.pem", &pem)], "--key FILE"),
        (&[&cluster.file("cut.pem", &pem[..200])], "may be truncated"),
        (&[&good, "--key", &other_key], "does not match the private key"),
        (&[&other_key], "contains no certificate"),
    ];

    for (arguments, cause) in cases {
        let output = cluster.run(&[&["certificate", "put"], arguments].concat());
        assert_eq!(output.status.code(), Some(78), "{}", text(&output));
        assert!(text(&output).contains(cause), "{}", text(&output));
    }

    assert!(cluster.ok(&["certificate", "put", &good]).contains("unchanged"));
}

#[test]
fn later_uploads_do_not_change_default_certificate() {
    let cluster = Cluster::start();
    let (_node, tls) = node(&cluster, "a");
    // It is not uploaded for its second name, so a client gets it for that one only as the default.
    let first = valid(&cluster, "first", &[NAME, "unknown.example"]);
    cluster.ok(&["certificate", "put", &first, "--name", NAME]);
    let names: Vec<String> = (0..40).map(|number| format!("team{number}.example")).collect();
    let later = valid(&cluster, "later", &names.iter().map(String::as_str).collect::<Vec<_>>());
    cluster.ok(&["certificate", "put", &later]);
    wait_until_served(tls, &names[0], &later);
    assert!(connect(tls, "unknown.example", first.as_ref()).is_ok());
}

#[test]
#[ignore = "slow"]
fn missing_certificate_escalates_to_error_when_handshakes_fail() {
    let cluster = Cluster::start();
    let (_node, tls) = node(&cluster, "a");
    let other = valid(&cluster, "other", &[NAME]);
    cluster.ok(&["certificate", "put", &other]);
    let rule =
        r#"{"id":"www","data":{"match":{"hosts":["www.example.com"]},"respond":{"status":200}}}"#;
    cluster.ok(&["apply", &cluster.file("www.json", rule), "--wait=all"]);
    let check_begins = |start: &str, visit: &dyn Fn()| {
        eventually(WAIT, start, || {
            visit();
            let said = text(&cluster.run(&["check"]));
            said.lines().any(|line| line.starts_with(start)).then_some(said)
        })
    };
    let explain = || cluster.ok(&["explain", "https://www.example.com/", "--node", "a"]);
    check_begins("notice: no certificate available for www.example.com at a", &|| {});
    assert!(explain().contains("the node has no certificate for www.example.com"));

    let visit = || assert!(connect(tls, "www.example.com", other.as_ref()).is_err());
    let said = check_begins("error: no certificate available for www.example.com at a", &visit);
    assert!(
        said.contains("TLS handshakes for this host fail") && said.contains("--acme-rules"),
        "{said}"
    );

    let own = valid(&cluster, "www", &["www.example.com"]);
    cluster.ok(&["certificate", "put", &own]);
    wait_until_served(tls, "www.example.com", &own);
    check_begins("1 node, all well", &|| _ = connect(tls, "www.example.com", own.as_ref()));
    assert!(explain().contains("the node has a certificate for www.example.com"));
}
