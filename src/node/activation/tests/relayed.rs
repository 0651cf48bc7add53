//! Which targets a relay serves to other nodes. No test here opens a connection.

use std::time::Instant;

use tradewind_model::lock::Locked;
use tradewind_proxy::routes::relay_routes::{GRACE_PERIOD, RelayRoutes};

use super::*;

const OLD: &str = "http://10.0.0.1:80";
const NEW: &str = "http://10.0.0.2:80";

/// The node `n1` in `sin`, and its only rule.
struct Relay {
    worker: ActivationWorker,
    routes: Arc<RelayRoutes>,
    id: RuleId,
    version: u64,
    _directory: tempfile::TempDir,
}

impl Relay {
    fn new() -> Relay {
        let directory = tempfile::tempdir().unwrap();
        let mut worker = worker(directory.path(), BTreeMap::new());
        worker.node.region = "sin".to_owned();
        worker.routes.locked().set_region("sin");
        worker.routes.locked().serve_as_relay();
        let routes = worker.routes.locked().relay_routes().unwrap();
        let id = RuleId::parse("one").unwrap();
        Relay { worker, routes, id, version: 0, _directory: directory }
    }

    /// Activates a new version; `None` deletes the rule.
    fn activate(&mut self, data: Option<Bytes>) {
        self.version += 1;
        let mut set = RuleSet::default();
        data.iter().for_each(|data| file_rule(&mut set, &self.id, self.version, data));
        self.worker.update_routes(&set, Changed::Everything);
    }

    fn end_grace_period(&self) {
        self.routes.expire(Instant::now() + GRACE_PERIOD);
    }

    fn serves(&self, target: &str) -> bool {
        self.routes.find(&self.id, target, None).is_some()
    }

    /// Which of `OLD` and `NEW` the relay serves.
    fn served_targets(&self) -> Vec<&'static str> {
        [OLD, NEW].into_iter().filter(|url| self.serves(&format!("{url} via sin"))).collect()
    }

    /// The first target of the version that the relay's own clients use.
    fn own_target(&self) -> Option<String> {
        let table = self.worker.routes.locked().published().load_full();
        table.route(&self.id).map(|route| route.payload.upstreams[0].known.text.to_string())
    }
}

fn via_sin(url: &str, more: &str) -> String {
    format!("{{ targets: [{{ url: '{url}', region: sin, via: region }}], {more} }}")
}

fn plain(text: &str) -> Option<Bytes> {
    Some(rules_from_yaml_or_json(&format!("id: a\ndata: {text}")).unwrap().remove(0).data)
}

#[test]
fn relay_serves_both_versions_until_rollout_ends() {
    let (old, new) = (via_sin(OLD, ""), via_sin(NEW, ""));
    for (stage, own) in [("n1", NEW), ("n7", OLD)] {
        for (end, remaining) in [(&old, OLD), (&new, NEW)] {
            let mut relay = Relay::new();
            relay.activate(Some(staged_data(Some(&old), &new, &[stage])));
            relay.end_grace_period();
            assert_eq!(relay.served_targets(), [OLD, NEW]);
            assert_eq!(relay.own_target(), Some(format!("{own} via sin")));

            relay.activate(plain(end));
            relay.routes.expire(Instant::now());
            assert_eq!(relay.served_targets(), [OLD, NEW], "other nodes may be behind");

            relay.end_grace_period();
            assert_eq!(relay.served_targets(), [remaining]);
        }
    }
}

#[test]
fn relay_serves_rule_for_other_nodes_until_deleted() {
    let for_others = plain(&via_sin(NEW, "nodes: { labels: { tier: edge } }"));
    for data in [for_others, Some(staged_data(None, &via_sin(NEW, ""), &["n7"]))] {
        let mut relay = Relay::new();
        relay.activate(data);
        relay.end_grace_period();
        assert_eq!(relay.served_targets(), [NEW]);
        assert_eq!(relay.own_target(), None);

        relay.activate(None);
        relay.end_grace_period();
        assert!(relay.served_targets().is_empty());
    }
}

#[test]
fn relay_serves_only_allowed_targets_in_its_region() {
    let targets = "targets: [{ url: 'http://10.0.0.1', region: sin }, \
                   { url: 'http://10.0.0.1', region: iad, via: region }, \
                   { url: 'http://127.0.0.1', region: sin, via: region }, \
                   { url: 'http://10.0.0.2', region: sin, via: region }]";
    // The relay rejects the first rule because of the loopback target.
    for nodes in ["", "nodes: { labels: { tier: edge } }"] {
        let mut relay = Relay::new();
        relay.activate(plain(&format!("{{ {targets}, {nodes} }}")));

        assert_eq!(relay.served_targets(), [NEW]);
        assert_eq!(relay.own_target(), None);
        for target in [OLD, "http://10.0.0.1:80 via iad", "http://127.0.0.1:80 via sin"] {
            assert!(!relay.serves(target), "{target}");
        }
    }
}

#[test]
fn relay_stops_health_check_when_rule_is_deleted() {
    let mut relay = Relay::new();
    let checks = |relay: &Relay| relay.worker.routes.locked().verdicts().len();
    let more = "nodes: { labels: { tier: edge } }, health: { active: { path: /health } }";
    relay.activate(plain(&via_sin(OLD, more)));
    assert_eq!(checks(&relay), 1);
    relay.activate(None);
    relay.end_grace_period();
    assert_eq!(checks(&relay), 0);
}

#[test]
fn relay_keeps_previous_targets_across_unrelated_edits() {
    let mut relay = Relay::new();
    relay.activate(plain(&via_sin(OLD, "")));
    for number in 0..20 {
        relay.activate(plain(&via_sin(NEW, &format!("match: {{ hosts: [h{number}.test] }}"))));
    }

    assert_eq!(relay.served_targets(), [OLD, NEW]);
}
