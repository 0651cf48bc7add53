//! The system's resolver reports an unknown name only if a name server has said so.

use std::net::UdpSocket;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::SeqCst;
use std::{env, fs, thread};

use super::system::{has_source_after_dns, is_unknown_name, look_up};

// Response codes (RFC 1035, section 4.1.1).
const NO_ERROR: u8 = 0;
const SERVER_FAILURE: u8 = 2;
const NAME_ERROR: u8 = 3;
const REFUSED: u8 = 5;
/// Makes the test's name server drop queries.
const SILENCE: u8 = u8::MAX;

#[test]
fn outage_messages_of_all_systems_are_not_unknown_names() {
    let is_unknown = |text: &str| is_unknown_name(&std::io::Error::other(text));

    assert!(is_unknown("Name or service not known"), "glibc");
    assert!(is_unknown("Name does not resolve"), "musl");
    assert!(!is_unknown("Temporary failure in name resolution"), "glibc");
    assert!(!is_unknown("Try again"), "musl");
    assert!(!is_unknown("nodename nor servname provided, or not known"), "macOS");
}

#[test]
fn finds_sources_that_glibc_tries_after_dns() {
    for (hosts, expected) in [
        ("files dns", false),
        ("files", false),
        ("files dns [NOTFOUND=return] # then nis", false),
        ("files myhostname resolve [!UNAVAIL=return] dns", false),
        ("files dns myhostname", true),
        ("dns [ NOTFOUND=return ] files", true),
    ] {
        let configuration = format!("# hosts: dns nis\npasswd: files\nhosts:\t{hosts}\n");
        assert_eq!(has_source_after_dns(&configuration), expected, "{hosts}");
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
async fn resolver_outage_is_never_an_unknown_name() {
    if !is_in_own_namespaces("dns::system_tests::resolver_outage_is_never_an_unknown_name") {
        return;
    }

    let directory = tempfile::tempdir().unwrap();
    let [sources, servers] = ["nsswitch.conf", "resolv.conf"].map(|name| {
        let path = directory.path().join(name);
        fs::write(&path, "").unwrap();
        run(&["mount", "--bind", path.to_str().unwrap(), &format!("/etc/{name}")]);
        path
    });
    let code = start_name_server();
    let is_unknown = async |hosts: &str, server: &str, response_code| {
        fs::write(&sources, format!("hosts: {hosts}\n")).unwrap();
        fs::write(&servers, format!("nameserver {server}\noptions timeout:1 attempts:1\n"))
            .unwrap();
        code.store(response_code, SeqCst);
        is_unknown_name(&look_up("shop.test.", 80).await.unwrap_err())
    };

    assert!(is_unknown("files dns", "127.0.0.1", NAME_ERROR).await);
    assert!(is_unknown("files dns", "127.0.0.1", NO_ERROR).await, "the name has no address");

    for hosts in ["files dns", "dns  files"] {
        for response_code in [SERVER_FAILURE, REFUSED, SILENCE] {
            assert!(
                !is_unknown(hosts, "127.0.0.1", response_code).await,
                "{hosts}: {response_code}"
            );
        }
        assert!(!is_unknown(hosts, "127.0.0.2", NAME_ERROR).await, "{hosts}: no server listens");
    }
}

/// Starts a name server whose responses have no records, and the returned response code.
fn start_name_server() -> Arc<AtomicU8> {
    let socket = UdpSocket::bind("127.0.0.1:53").unwrap();
    let code = Arc::new(AtomicU8::new(SILENCE));

    let shared = code.clone();
    thread::spawn(move || {
        let mut message = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut message) {
            let code = shared.load(SeqCst);
            if code != SILENCE {
                // Mark the query as a response, with recursion desired and available.
                message[2..4].copy_from_slice(&[0x81, 0x80 | code]);
                socket.send_to(&message[..length], client).unwrap();
            }
        }
    });
    code
}

/// Whether this process has its own network and mounts. If not, this runs the test of that name in
/// a process that has them.
fn is_in_own_namespaces(test: &str) -> bool {
    const VARIABLE: &str = "TEST_HAS_OWN_NAMESPACES";
    if env::var_os(VARIABLE).is_some() {
        run(&["ip", "link", "set", "lo", "up"]);
        return true;
    }

    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "--mount"]);
        command
    };
    if !unshare().args(["ip", "link"]).output().is_ok_and(|output| output.status.success()) {
        eprintln!("SKIPPED: this test needs user namespaces and iproute2");
        return false;
    }

    let program = env::current_exe().unwrap();
    let output =
        unshare().arg(program).args(["--exact", test]).env(VARIABLE, "1").output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains("ok. 1 passed"), "{printed}");
    false
}

fn run(words: &[&str]) {
    assert!(Command::new(words[0]).args(&words[1..]).status().unwrap().success(), "{words:?}");
}
