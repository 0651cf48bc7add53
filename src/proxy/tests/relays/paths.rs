//! A failure to connect belongs to the path until all paths have failed. A node is cut off from the target
//! here by resolving its name to an address without a server.

use std::sync::Arc;

use serde_json::json;
use tradewind_model::rule::Rule;

use super::requests::{address, first, post, relay};
use crate::tests::balance::replicas::{at, named, resolve, rule, servers};
use crate::tests::bed::{Bed, status};

const SERVER: u8 = 2;
const NOBODY: u8 = 11;

fn without_retries(port: u16, via: &str) -> Rule {
    rule(port, json!({ "region": "sin", "via": via }), json!({ "retry": { "attempts": 1 } }))
}

fn resolved(mut bed: Bed, last: u8) -> Bed {
    resolve(&mut bed, &[last]);
    bed
}

fn is_ejected(bed: &Bed) -> bool {
    !bed.state.ejected(bed.clock.now()).is_empty()
}

#[test]
fn a_relay_that_cannot_reach_the_target_gives_way_and_the_target_fails_only_with_the_last() {
    let (port, _servers) = servers(&[named]);
    let rule = without_retries(port, "region");
    let mut relays =
        [NOBODY, NOBODY, SERVER].map(|last| resolved(relay(rule.clone(), &Arc::default()), last));
    // Each node has its own order of the relays.
    let nodes = [(); 4].map(|()| first(rule.clone(), &relays.each_ref().map(address)));
    for node in &nodes {
        assert!((0..8).all(|_| at(&post(node, "")) == SERVER) && !is_ejected(node));
    }
    assert!(!relays.iter().any(is_ejected), "no node has asked a broken relay twice");
    resolve(&mut relays[2], &[NOBODY]);
    assert!((0..8).all(|_| status(&post(&nodes[0], "")) == 502) && is_ejected(&nodes[0]));
    resolve(&mut relays[0], &[SERVER]);
    assert!((0..3).any(|_| status(&post(&nodes[0], "")) == 200));
    assert!((0..8).all(|_| at(&post(&nodes[0], "")) == SERVER));
}
