//! Tests of activation: order, rejections, and earlier versions of rejected rules.

use std::assert_matches;
mod pools;
mod protection;
mod relayed;

use std::path::Path;

use tradewind_matching::expression::compiled_bytes;
use tradewind_model::ids::NodeId;
use tradewind_model::ledger::rule_set::FileRule;
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;
use tradewind_model::rule::ports::NamedPort;
use tradewind_model::rule::rollout::{Rollout, Scope, Stage};
use tradewind_model::rule::{Action, Target};
use tradewind_proxy::upstream::resolve::AddressPolicy;
use tradewind_rules::documents::document::rules_from_yaml_or_json;
use tradewind_rules::documents::rollout_proto;
use tradewind_rules::documents::rollout_proto::StagedData;

use super::*;

fn local_node() -> LocalNode {
    let policy = Arc::new(AddressPolicy::default());
    let id = NodeId::parse("n1").unwrap();
    LocalNode { id, region: String::new(), labels: BTreeMap::new(), ports: Vec::new(), policy }
}

fn file_rule(set: &mut RuleSet, id: &RuleId, version: u64, data: &Bytes) {
    let version = Version::new(version).unwrap();
    let rule = FileRule { version, data: data.clone(), created: WallTime(1) };
    set.file.insert(id.clone(), rule);
}

#[test]
fn small_rule_changes_are_activated_inline_and_in_order() {
    let directory = tempfile::tempdir().unwrap();
    let disk = crate::disk::open(directory.path(), |_, _| {}).unwrap().disk;
    let routes = Arc::new(Mutex::new(RoutesState::new(Arc::default())));
    let (active_at, _) = watch::channel(None);
    let (report, reports) = mpsc::channel();
    let activated = move |result| report.send(result).unwrap();
    let activator =
        Activator::start(local_node(), disk, routes, BTreeMap::new(), active_at, activated)
            .unwrap();
    let id = |number: usize| RuleId::parse(&format!("rule-{number}")).unwrap();
    let parsed = rules_from_yaml_or_json("id: one\ndata: { respond: {} }\n").unwrap();
    let data = parsed.into_iter().next().unwrap().data;
    let mut set = RuleSet::default();
    (0..=MAX_INLINE_RULES).for_each(|number| file_rule(&mut set, &id(number), 1, &data));

    let many = Changed::Rules((0..=MAX_INLINE_RULES).map(id).collect());
    assert!(activator.activate(&set, many).is_none(), "many rules go to the thread");
    file_rule(&mut set, &id(0), 2, &Bytes::from_static(b"not a rule"));
    let one = || Changed::Rules(vec![id(0)]);
    assert!(
        activator.activate(&set, one()).is_none(),
        "a change follows earlier ones to the thread"
    );

    let mut rejected = 0;
    while activator.in_progress.load(Ordering::Acquire) > 0 {
        let result = reports.recv().unwrap();
        activator.acknowledge(&result);
        rejected = result.rejected.len();
    }
    assert_eq!(rejected, 1);
    assert_matches!(activator.rule_state(&id(0)), RuleState::Rejected(_));

    file_rule(&mut set, &id(0), 3, &data);
    let result = activator.activate(&set, one()).expect("the thread is idle");
    assert_eq!(result.rejected.len(), 0);
    assert_eq!(activator.rule_state(&id(0)), RuleState::Active);

    file_rule(&mut set, &id(0), 4, &vec![b' '; MAX_INLINE_BYTES + 1].into());
    assert!(activator.activate(&set, one()).is_none(), "a large rule goes to the thread");
    while activator.in_progress.load(Ordering::Acquire) > 0 {
        activator.acknowledge(&reports.recv().unwrap());
    }

    let slow = "{ match: { any: [{ path: { regex: '/\\w{9}' } }] }, respond: {} }";
    let parsed = rules_from_yaml_or_json(&format!("id: one\ndata: {slow}\n")).unwrap();
    file_rule(&mut set, &id(0), 5, &parsed[0].data);
    assert!(
        activator.activate(&set, one()).is_none(),
        "an expression goes to the thread: compiling it may take long"
    );
}

#[test]
fn targets_in_other_regions_default_to_high_latency() {
    let text = "id: one\ndata:\n  targets:\n  - { url: 'http://10.1.0.1', region: FRA }\n  \
                - { url: 'http://10.2.0.1', region: iad }\n  - { url: 'http://10.3.0.1', region: \
                sin, latencyHint: 4ms }\n  - { url: 'http://10.4.0.1' }\n";
    let data = rules_from_yaml_or_json(text).unwrap().remove(0).data;
    let hints = |region: &str| {
        let node = LocalNode { region: region.to_string(), ..local_node() };
        let rule = node.check(&data).unwrap().unwrap();
        let hint = |target: &Target| target.latency_hint.map(|hint| hint.as_millis());
        rule.targets().iter().map(hint).collect::<Vec<_>>()
    };
    assert_eq!(hints("fra"), [None, Some(250), Some(4), None]);
    for without_a_target in ["lhr", ""] {
        assert_eq!(hints(without_a_target), [None, None, Some(4), None]);
    }
}

#[test]
fn loopback_target_is_rejected_only_by_nodes_connecting_directly() {
    let is_accepted = |region: &str, via: &str| {
        let target = format!("{{ url: 'http://127.0.0.1:8080', region: sin{via} }}");
        let text = format!("id: one\ndata: {{ targets: [{target}] }}");
        let data = rules_from_yaml_or_json(&text).unwrap().remove(0).data;
        LocalNode { region: region.to_string(), ..local_node() }.check(&data).is_ok()
    };
    assert!(is_accepted("fra", ", via: region"));
    assert!(!is_accepted("sin", ", via: region"));
    assert!(!is_accepted("fra", ""));
}

fn worker(directory: &Path, fallback: BTreeMap<RuleId, (Version, Bytes)>) -> ActivationWorker {
    ActivationWorker {
        active_at: watch::channel(None).0,
        duration: Arc::new(Histogram::new(&FROM_50_MICROSECONDS)),
        node: local_node(),
        disk: crate::disk::open(directory, |_, _| {}).unwrap().disk,
        routes: Arc::new(Mutex::new(RoutesState::new(Arc::default()))),
        states: Arc::default(),
        fallback,
        active: BTreeMap::new(),
        refused: VecDeque::new(),
        exposed: BTreeSet::new(),
    }
}

#[test]
fn rejected_regex_rule_activates_once_memory_is_freed() {
    let directory = tempfile::tempdir().unwrap();
    let mut worker = worker(directory.path(), BTreeMap::new());
    let one = compiled_bytes("/a[0-9]+").unwrap();
    worker.routes.locked().limit_expressions(one + one / 2);
    let text = "id: one\ndata: { match: { any: [{ path: { regex: '/a[0-9]+' } }] }, respond: {} }";
    let data = rules_from_yaml_or_json(text).unwrap().remove(0).data;
    let ids = ["a", "b", "c"].map(|id| RuleId::parse(id).unwrap());
    let mut set = RuleSet::default();
    ids[..2].iter().for_each(|id| file_rule(&mut set, id, 1, &data));
    let plain = rules_from_yaml_or_json("id: c\ndata: { respond: {} }").unwrap().remove(0).data;
    file_rule(&mut set, &ids[2], 1, &plain);

    let rejected = worker.update_routes(&set, Changed::Everything);
    assert_eq!(rejected.iter().map(|one| &one.id).collect::<Vec<_>>(), [&ids[1]]);
    assert_eq!(worker.states.locked().active.len(), 2, "the others are active");

    set.file.remove(&ids[0]);
    let rejected = worker.update_routes(&set, Changed::Rules(vec![ids[0].clone()]));
    assert!(rejected.is_empty(), "{rejected:?}");
    assert_eq!(worker.states.locked().active.len(), 2);
}

#[test]
fn recreated_rule_does_not_fall_back_to_deleted_version() {
    let directory = tempfile::tempdir().unwrap();
    let id = RuleId::parse("one").unwrap();
    let parsed = rules_from_yaml_or_json("id: one\ndata: { respond: {} }\n").unwrap();
    let good = parsed.into_iter().next().unwrap().data;
    let fallback = BTreeMap::from([(id.clone(), (Version::FIRST, good))]);
    let mut worker = worker(directory.path(), fallback);
    let mut activate = |version: u64, data: Option<&'static [u8]>| {
        let mut set = RuleSet::default();
        if let Some(data) = data.map(Bytes::from_static) {
            file_rule(&mut set, &id, version, &data);
        }
        let rejected = worker.update_routes(&set, Changed::Rules(vec![id.clone()])).len();
        (rejected, worker.active.len(), worker.states.locked().active.len())
    };

    assert_eq!(activate(2, Some(b"not a rule")), (1, 1, 1), "the stored version is active");
    assert_eq!(activate(2, None), (0, 0, 0));
    assert_eq!(activate(3, Some(b"not a rule")), (1, 0, 0));
}

/// The data of a rule in a rollout that is at these nodes.
fn staged_data(old: Option<&str>, new: &str, nodes: &[&str]) -> Bytes {
    let data = |text: &str| {
        let text = format!("id: a\ndata: {text}");
        rules_from_yaml_or_json(&text).unwrap().remove(0).data
    };
    let nodes = nodes.iter().map(|node| NodeId::parse(node).unwrap()).collect();
    let rollout = Rollout {
        id: "r1".to_string(),
        next: data(new),
        stages: Stage::usual(),
        begun: 1,
        scope: Scope { nodes, ..Scope::default() },
        paused: false,
        stage_time: std::time::Duration::from_mins(1),
        unclear: tradewind_model::rule::rollout::Unclear::Wait,
        began: WallTime(1),
        author: String::new(),
        message: String::new(),
    };
    rollout_proto::encode(&StagedData { old: old.map(data), rollout })
}

#[test]
fn node_uses_version_of_its_rollout_stage_or_falls_back() {
    let directory = tempfile::tempdir().unwrap();
    let mut worker = worker(directory.path(), BTreeMap::new());
    let id = RuleId::parse("one").unwrap();
    let mut version = 0;

    let mut activate = |data: &Bytes, changed: Option<Changed>| {
        version += u64::from(changed.is_none());
        let mut set = RuleSet::default();
        file_rule(&mut set, &id, version, data);
        let changed = changed.unwrap_or_else(|| Changed::Rules(vec![id.clone()]));
        let rejected = worker.update_routes(&set, changed);
        let table = worker.routes.locked().published().load_full();
        let status = table.route(&id).map(|route| match &route.rule.action {
            Action::Respond(respond) => respond.status,
            _ => 0,
        });
        let uses_new = worker.states.locked().staged.get(&id).map(|staged| staged.uses_new);
        (status, uses_new, rejected.into_iter().map(|one| one.why).collect::<Vec<_>>())
    };

    let (old, new) = ("{ respond: { status: 201 } }", "{ respond: { status: 202 } }");
    assert_eq!(
        activate(&staged_data(Some(old), new, &["n7"]), None),
        (Some(201), Some(false), vec![])
    );
    assert_eq!(
        activate(&staged_data(Some(old), new, &["n1"]), None),
        (Some(202), Some(true), vec![])
    );

    // Loopback targets are not allowed at this node.
    let refused = "{ targets: [{ url: 'http://127.0.0.1:1' }] }";
    let refused = staged_data(Some(old), refused, &["n1"]);
    let (status, uses_new, why) = activate(&refused, None);
    assert_eq!((status, uses_new), (Some(201), Some(false)));
    assert!(why[0].contains("new rule version in the rollout: the target"), "{why:?}");
    let again = activate(&refused, Some(Changed::Everything));
    assert_eq!(again, (Some(201), Some(false), why), "it goes on to say so");

    assert_eq!(
        activate(&staged_data(None, new, &["n7"]), None),
        (None, None, vec![]),
        "a new rule"
    );
    assert_eq!(activate(&staged_data(None, new, &["n1"]), None), (Some(202), Some(true), vec![]));

    let plain = rules_from_yaml_or_json(&format!("id: a\ndata: {old}")).unwrap().remove(0).data;
    assert_eq!(activate(&plain, None), (Some(201), None, vec![]));
}

#[test]
fn node_skips_target_checks_for_ports_it_lacks() {
    let is_checked = |port: &str, target: &str| {
        let text = format!(
            "id: one\ndata: {{ match: {{ ports: [{port}] }}, health: {{ active: {{ tcp: true }} }}, \
             targets: [{target}] }}"
        );
        let ports = vec![NamedPort::parse("own=127.0.0.1:1").unwrap()];
        let node = LocalNode { ports, region: "sin".to_owned(), ..local_node() };
        let rule = node.check(&rules_from_yaml_or_json(&text).unwrap()[0].data).ok()?;
        Some(rule.is_some_and(|rule| rule.health.active.is_some()))
    };
    let at_ports = |target| ["default", "own", "other"].map(|port| is_checked(port, target));
    assert_eq!(at_ports("'http://10.1.0.1'"), [Some(true), Some(true), Some(false)]);
    assert_eq!(at_ports("'http://127.0.0.1:2'"), [None, None, Some(false)]);
    assert_eq!(at_ports("{ url: 'http://10.1.0.1', region: sin, via: region }"), [Some(true); 3]);
}
