//! A node's side of joining: tokens of groups, orchestrators that are away, copied disks, and renewal.
//! `provisional` has the tests of joining at a seed, and `previous_keys` those of key rotations.

mod node;
mod previous_keys;
mod provisional;

use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use node::{Node, WAIT, ask, copy_directory, files, group_token};

use crate::access::identity::{Cluster, rule};
use crate::harness::{Process, eventually, free_ports, http, ok};

/// The names of the connected nodes.
fn connected(cluster: &Cluster) -> Vec<String> {
    let status: serde_json::Value =
        serde_json::from_str(&cluster.ok(&["status", "-o", "json"])).unwrap();
    let nodes = status["nodes"].as_array().unwrap().iter();
    let nodes = nodes.filter(|node| node["connected"] == true);
    nodes.map(|node| node["node"].as_str().unwrap().to_owned()).collect()
}

/// Makes a membership look as if it came from another machine; false where this one has no id.
fn move_to_other_machine(data: &Path) -> bool {
    let path = data.join("membership");
    let mut stored: serde_json::Value =
        serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    if stored["machine"].is_null() {
        crate::harness::skip("this machine has no /etc/machine-id");
        return false;
    }
    stored["machine"] = "0".repeat(32).into();
    std::fs::write(path, stored.to_string()).unwrap();
    true
}

#[test]
#[ignore = "slow"]
fn group_node_keeps_generated_name_until_disk_is_wiped() {
    let cluster = Cluster::start();
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let mut for_host: serde_json::Value = serde_json::from_str(&rule("here")).unwrap();
    for_host["data"]["nodes"] = serde_json::json!({ "labels": { "host": host.trim() } });
    cluster.ok(&["apply", "-f", &cluster.file("rule.json", &for_host.to_string())]);
    let token = group_token(&cluster, &[]);
    let mut one = Node::start(&cluster, "one", &token, &[]);
    let other = Node::start(&cluster, "other", &token, &["--label", "host=chosen"]);
    let [name, other_name] = [&one, &other].map(Node::member);
    assert!(name.starts_with("edge-") && name.len() == 15 && name != other_name, "{name}");
    assert_eq!(one.status().unwrap()["region"], "fra");
    one.serves("here");
    assert_eq!(http(other.http, "GET", "/here", None).unwrap().status, 404, "its own label");

    // Neither a newer token nor a missing file changes the name.
    cluster.ok(&["apply", "-f", &cluster.file("rule.json", &rule("later"))]);
    one.restart_with(&group_token(&cluster, &[]));
    assert_eq!(one.member(), name);
    std::fs::remove_file(&one.token_file).unwrap();
    one.restart();
    assert_eq!(one.member(), name);
    one.logs("a valid group token is required to renew");

    one.stop();
    std::fs::remove_dir_all(&one.data).unwrap();
    one.restart_with(&token);
    assert_ne!(one.member(), name);
}

#[test]
fn node_exits_on_invalid_token_or_conflicting_flag() {
    let mut cluster = Cluster::start();
    let token = group_token(&cluster, &[]);
    let expired = group_token(&cluster, &["--valid", "1ms"]);
    let refuses = |cluster: &Cluster, token: &str, flags: &[&str], cause: &str| {
        let mut node = Node::start(cluster, "refused", token, flags);
        node.is_refused(cause);
        assert!(!node.data.exists(), "{cause}");
    };
    refuses(&cluster, &token, &["--id", "fra1"], "remove --id");
    refuses(&cluster, &token, &["--region", "iad"], "is for region fra");
    // A node exits with 1 if the value is not a join token.
    let reader = cluster.ok(&["token", "bob"]);
    for (text, cause) in
        [(&token[..token.len() - 9], "not a valid join token"), (&reader, "of reader bob")]
    {
        let mut node = Node::start(&cluster, "refused", text, &[]);
        node.ends_with(1, cause);
        assert!(!node.data.exists(), "{cause}");
    }
    refuses(&cluster, &expired, &[], "the token has expired");
    let elsewhere = group_token(&cluster, &["--from", "192.0.2.0/24"]);
    refuses(&cluster, &elsewhere, &[], "cannot be used from 127.0.0.1");
    Node::start(&cluster, "same-region", &token, &["--region", "fra"]).member();

    // Neither needs an orchestrator.
    cluster.stop_orchestrator();
    refuses(&cluster, &expired, &[], "the token has expired");
    refuses(&cluster, &token, &["--near", "0"], "--near must be at least 1");
}

#[test]
fn node_notifies_systemd_while_waiting_for_orchestrator() {
    let mut cluster = Cluster::start();
    let token = cluster.ok(&["join-token", "--id", "fra1"]);
    cluster.stop_orchestrator();
    let socket = cluster.home.path().join("notify");
    let manager = UnixDatagram::bind(&socket).unwrap();
    manager.set_read_timeout(Some(WAIT)).unwrap();
    let receive = || {
        let mut bytes = [0; 1_024];
        let length = manager.recv(&mut bytes).expect("systemd is notified");
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    };

    let mut node = Node::new(&cluster, "fra1", &token, &[]);
    node.restart();
    node.is_unready("Connection refused");
    assert_eq!(http(node.peer, "GET", "/livez", None).unwrap().status, 200);
    assert_eq!(http(node.peer, "GET", "/v1/configuration", None).unwrap().status, 503);
    assert!(http(node.http, "GET", "/", None).is_none(), "it has no rules to serve");
    assert_eq!(node.process.take().unwrap().terminate(), Some(0));
    assert!(!node.data.exists());

    let mut command = node.command();
    command.env("NOTIFY_SOCKET", &socket);
    node.process = Some(Process::of(command));
    let waiting = receive();
    assert!(waiting.starts_with("STATUS=still waiting for a certificate"), "{waiting}");
    assert!(waiting.contains("\nEXTEND_TIMEOUT_USEC=") && !waiting.contains("READY"), "{waiting}");
    cluster.start_orchestrator();
    while !receive().starts_with("READY=1") {}
    assert_eq!(node.member(), "fra1");
}

#[test]
fn join_fails_over_when_orchestrator_is_unresponsive() {
    let mut cluster = Cluster::start();
    let tokens = [cluster.ok(&["join-token", "--id", "fra1"]), group_token(&cluster, &[])];
    cluster.stop_orchestrator();
    // The kernel accepts connections to this listener, but they never get a response.
    let frozen = TcpListener::bind(cluster.grpc).unwrap();

    let [grpc, web] = [(); 2].map(|()| free_ports(1)[0].to_string());
    let data = cluster.home.path().join("orchestrator").display().to_string();
    let ports = ["--advertise", &grpc, "--grpc-listen", &grpc, "--http-listen", &web];
    let arguments = [&["orchestrator", "--data", &data], &ports[..]].concat();
    let _other = Process::start(&arguments.into_iter().map(str::to_owned).collect::<Vec<_>>());

    for (directory, token) in ["named", "of-group"].into_iter().zip(&tokens) {
        let url = format!("http://{grpc}");
        let node = Node::start(&cluster, directory, token, &["--orchestrator", &url]);
        node.member();
        assert_eq!(node.status().unwrap()["orchestrator"], url);
    }

    frozen.set_nonblocking(true).unwrap();
    assert!(frozen.accept().is_ok(), "the frozen one was tried, too");
}

#[test]
fn cloned_node_needs_valid_token_to_get_new_identity() {
    let cluster = Cluster::start();
    let token = group_token(&cluster, &[]);
    let mut original = Node::start(&cluster, "original", &token, &[]);
    let name = original.member();
    original.stop();
    let mut copy = Node::new(&cluster, "copy", &group_token(&cluster, &["--valid", "1ms"]), &[]);
    copy_directory(&original.data, &copy.data);
    original.restart();

    let membership = copy.data.join("membership");
    let renew = "/tradewind.v1.IdentityService/Renew";
    let (_, headers, _) = ask(cluster.grpc, None, Some(&membership), "POST", renew);
    assert_eq!(headers["grpc-status"], "7", "{headers:?}");

    if !move_to_other_machine(&copy.data) {
        return;
    }
    std::fs::write(copy.data.join("notes.txt"), "of the operator").unwrap();
    let before = files(&copy.data);
    copy.restart();
    copy.is_refused("was copied from another machine");
    assert!(files(&copy.data) == before, "a refusal changes nothing");

    copy.restart_with(&token);
    let new_name = copy.member();
    assert_ne!(new_name, name);
    let after = files(&copy.data);
    assert!(after["node.key"] != before["node.key"] && after["notes.txt"] == before["notes.txt"]);
    eventually(WAIT, "both are connected", || (connected(&cluster).len() == 2).then_some(()));
    copy.restart();
    assert_eq!(copy.member(), new_name);
}

#[test]
#[ignore = "slow"]
fn hot_restart_or_moved_node_is_not_treated_as_clone() {
    let cluster = Cluster::start();
    let socket = cluster.home.path().join("hot-restart").display().to_string();
    let mut node =
        Node::start(&cluster, "a", &group_token(&cluster, &[]), &["--hot-restart", &socket]);
    let name = node.member();
    if !move_to_other_machine(&node.data) {
        return;
    }
    node.hot_restart();
    assert_eq!(node.member(), name);
    node.restart();
    assert_eq!(node.member(), name, "the id of this machine was stored");

    let mut named = Node::start(&cluster, "b", &cluster.ok(&["join-token", "--id", "fra1"]), &[]);
    named.member();
    named.stop();
    move_to_other_machine(&named.data);
    named.restart();
    assert_eq!(named.member(), "fra1");
}

#[test]
fn node_keeps_serving_when_reloaded_token_is_rejected() {
    let cluster = Cluster::start();
    let node = Node::start(&cluster, "one", &group_token(&cluster, &[]), &[]);
    let name = node.member();
    cluster.ok(&["apply", "-f", &cluster.file("rule.json", &rule("shop"))]);
    let membership = || std::fs::read(node.data.join("membership")).unwrap();
    let first = membership();

    node.replace_token(&group_token(&cluster, &["--valid", "1ms"]));
    node.logs("the token has expired");
    let revoked = group_token(&cluster, &[]);
    cluster.ok(&["revoke", "--group", "edge", "--tokens-only"]);
    node.replace_token(&revoked);
    node.logs("the token was revoked");
    node.serves("shop");
    assert!(membership() == first && connected(&cluster) == [name.clone()]);

    node.replace_token(&group_token(&cluster, &[]));
    node.logs("renewed this node's certificate");
    assert!(membership() != first);
    assert_eq!(node.member(), name);
}

#[test]
fn revoked_node_rejoins_only_with_newer_token() {
    let cluster = Cluster::start();
    let token = group_token(&cluster, &[]);
    let [mut running, mut stopped] =
        ["a", "b"].map(|name| Node::start(&cluster, name, &token, &[]));
    let names = [&running, &stopped].map(Node::member);
    stopped.stop();
    cluster.ok(&["revoke", "--group", "edge"]);
    running.logs("an operator revoked this node's certificate");
    running.restart();
    running.logs("an operator revoked this node's certificate");
    assert_eq!(running.status().unwrap()["node"], names[0]);

    let newer = group_token(&cluster, &[]);
    for node in [&mut running, &mut stopped] {
        node.restart_with(&newer);
        assert!(!names.contains(&node.member()));
    }
}

#[test]
#[ignore = "slow"]
fn node_switches_fleet_only_when_old_fleet_is_unreachable() {
    let [mut old, mut new] = [(); 2].map(|()| Cluster::start());
    new.ok(&["apply", "-f", &new.file("rule.json", &rule("new"))]);
    let old_token = group_token(&old, &[]);
    let mut node = Node::start(&old, "one", &old.ok(&["join-token", "--id", "fra1"]), &[]);
    node.member();
    let new_token = || new.ok(&["join-token", "--id", "fra2"]);
    node.restart_with(&new_token());
    node.logs("ignoring the --join token");
    assert_eq!(node.member(), "fra1");

    old.stop_orchestrator();
    node.restart_with(&new_token());
    node.operator = node::operator(&new);
    assert_eq!(node.member(), "fra2");
    node.serves("new");

    // A token that is older than the certificate does not lead back. Certificates count in seconds.
    let made = std::time::Instant::now();
    eventually(WAIT, "a later second", || (made.elapsed().as_secs() > 0).then_some(()));
    node.stop();
    std::fs::remove_dir_all(&node.data).unwrap();
    node.restart_with(&group_token(&new, &[]));
    let name = node.member();
    new.stop_orchestrator();
    old.start_orchestrator();
    node.restart_with(&old_token);
    node.logs("ignoring the --join token");
    assert_eq!(eventually(WAIT, "its status", || node.status())["node"], name);
}

/// Replaces the cluster key.
fn rotate_key(cluster: &mut Cluster) {
    cluster.stop_orchestrator();
    ok(&["keys", "rotate", "--data", cluster.home.path().join("orchestrator").to_str().unwrap()]);
    cluster.start_orchestrator();
}
