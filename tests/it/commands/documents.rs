//! The largest documents within the limits are processed within a stated amount of memory, and what
//! is beyond a limit is refused before it takes any.

use crate::harness::{DEADLINE, RulesNode, http};

/// The limit for the node's peak resident memory.
const MEMORY_KIB: u64 = 384 << 10;

/// A body of rules with so many values in each, `{}` being one.
fn rules(count: usize, values: usize) -> String {
    // The rule, its data, and the list of targets are values, too.
    let targets = "{},".repeat(values - 4);
    let rule = |id| format!(r#""r{id}":{{"data":{{"targets":[{targets}{{}}]}}}}"#);
    format!("{{{}}}", (0..count).map(rule).collect::<Vec<_>>().join(","))
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
#[cfg_attr(target_os = "linux", ignore = "slow")]
fn largest_documents_stay_within_memory_limit() {
    let first = "id: first\ndata: { respond: {} }\n";
    let node = RulesNode::serving("n1", first, DEADLINE);
    let peer = node.peer;
    let path = "/v1/configuration?dry_run=true";
    let post = |body: &str| http(peer, "POST", path, Some(body)).unwrap();
    // A limit on a whole document has no pointer.
    let place =
        |answer: &crate::harness::HttpResponse| answer.json()["errors"][0]["pointer"].clone();

    // As many values as a document may have, in rules with as many as one may have.
    let most = post(&rules(15, 500_000));
    assert_eq!((most.status, place(&most)), (422, "/r0/data/targets".into()), "{most:?}");
    // 44 MB of empty arrays.
    let arrays = format!("{{\"a\": [{}[]]}}", "[],".repeat(14_666_665));
    let arrays = post(&arrays);
    assert_eq!((arrays.status, place(&arrays)), (422, "".into()), "{arrays:?}");

    assert_eq!(post(r#"{"a": {"data": {"respond": {}}}}"#).status, 200, "the node goes on");
    let peak = node.process.peak_resident_kib();
    assert!(peak < MEMORY_KIB, "{peak} KiB");
}
