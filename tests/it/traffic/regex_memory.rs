//! A rule with very many regular expressions takes little memory, even after a restart, when the
//! rule comes from disk.

use std::fmt::Write;

use crate::harness::{DEADLINE, Process, eventually, free_ports, http, with_rules};

/// How much the node's peak memory may grow. The rule takes about 22 MiB, and more than 500 MiB if
/// its expressions are compiled for Unicode.
const MAX_GROWTH_KIB: u64 = 128 << 10;

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn rule_with_thousand_regexes_uses_little_memory() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("rules.yaml");
    std::fs::write(&file, "id: one\ndata: { respond: { body: one } }\n").unwrap();
    let ports = free_ports(2);
    let (traffic, peer) = (ports[0], ports[1]);
    let data = directory.path().join("data");
    let arguments = with_rules("a", (traffic, peer), &data, &file, &["--traffic-threads", "1"]);
    let serves = |path: &str, body: &str| {
        eventually(DEADLINE, body, || {
            http(traffic, "GET", path, None).filter(|answer| answer.body == body).map(|_| ())
        });
    };
    let rule = |class: &str| {
        let mut paths = String::new();
        for number in 0..1_000 {
            let comma = if number == 0 { "" } else { "," };
            write!(paths, r#"{comma}{{"path":{{"regex":"/{class}{{9}}/{number}"}}}}"#).unwrap();
        }
        format!(r#"{{"data":{{"match":{{"any":[{paths}]}},"respond":{{"body":"many"}}}}}}"#)
    };

    let node = Process::start(&arguments);
    serves("/", "one");
    let baseline = node.peak_resident_kib();
    let assert_little_memory = |node: &Process| {
        let peak = node.peak_resident_kib();
        assert!(peak < baseline + MAX_GROWTH_KIB, "from {baseline} KiB to {peak} KiB");
    };
    let post = |body: &str| http(peer, "POST", "/v1/configuration/many", Some(body)).unwrap();
    let taken = post(&rule(r"\\w"));
    assert!((200..300).contains(&taken.status), "{taken:?}");
    serves("/abcdefghi/999", "many");
    // These need Unicode, and 500 KB each.
    let refused = post(&rule(r"\\p{L}"));
    assert_eq!(refused.status, 422, "{refused:?}");
    assert!(refused.body.contains("MiB once compiled"), "{refused:?}");
    serves("/abcdefghi/999", "many");
    assert_little_memory(&node);
    assert_eq!(node.terminate(), Some(0));

    let node = Process::start(&arguments);
    serves("/abcdefghi/999", "many");
    assert_little_memory(&node);
}
