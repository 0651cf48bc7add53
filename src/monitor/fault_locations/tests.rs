//! A place is named if its peers are fine, and not otherwise.

use tradewind_model::ids::NodeId;
use tradewind_model::reports::fault_locations::RequestSample;
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::samples::s;

use super::locator::Locator;
use super::samples::RuleSamples;

/// Nodes with 100 requests a second, of which the first three are checkouts. Two nodes share a region.
#[derive(Default)]
struct Fleet {
    nodes: Vec<RuleSamples>,
    locator: Locator,
    second: u64,
    reports: usize,
}

impl Fleet {
    fn of(nodes: usize) -> Fleet {
        Fleet { nodes: vec![RuleSamples::default(); nodes], ..Fleet::default() }
    }

    /// Returns the text of the place, and whether that is a problem by itself.
    fn run(&mut self, seconds: u64, fails: fn(usize, u8) -> bool) -> (String, bool) {
        for _ in 0..seconds {
            self.second += 1;
            for (node, samples) in self.nodes.iter_mut().enumerate() {
                let sample = |number: u8| {
                    // At the second node, one client makes all checkouts.
                    let client = if node == 1 { number / 3 } else { number };
                    let path = if number < 3 { "checkout" } else { "cart" };
                    RequestSample {
                        tenant: Some(format!("t{}", number % 10).into()),
                        target: Some("http://web".to_owned()),
                        replica: Some([10, 0, 0, number % 4].into()),
                        symptom: fails(node, number).then_some(Symptom::Failed),
                        ..RequestSample::new(
                            "POST",
                            &format!("/api/{path}/{number}"),
                            [10, 1, 1, client].into(),
                        )
                    }
                };
                let id = NodeId::parse(&format!("n{node}")).unwrap();
                let bad = (0..100).filter(|number| fails(node, *number)).count() as u64;
                self.locator.count(
                    (&id, &format!("r{}", node / 2)),
                    Symptom::Failed,
                    100,
                    bad,
                    self.second,
                );
                if let Some(locations) =
                    samples.update((0..100).map(sample).collect(), s(self.second))
                {
                    self.reports += 1;
                    self.locator.record_locations(&id, &locations, self.second);
                }
            }
        }
        (
            self.locator.locate(Symptom::Failed, self.second).clauses(&[]).concat(),
            self.locator.local_failures(self.second).is_some(),
        )
    }
}

#[test]
fn locates_failing_node_region_or_path_until_recovery() {
    let check = |nodes, fails, location: &str| {
        let mut fleet = Fleet::of(nodes);
        assert!(!fleet.run(5, fails).1, "it has to last");
        assert_eq!(fleet.run(10, fails), (format!("only {location}"), true));
        assert_eq!(fleet.run(5, |_, _| false), (String::new(), false));
    };
    check(40, |node, _| node == 7, "at node n7");
    check(6, |node, _| node < 2, "at region r0");
    check(3, |_, number| number < 3, "for POST /api/checkout/*");
}

#[test]
fn failing_tenant_is_reported_instead_of_its_node() {
    let (text, _) = Fleet::of(3).run(20, |node, number| node == 0 && number % 10 == 7);
    assert_eq!(text, "only for tenant t7");
}

#[test]
fn evenly_spread_failures_have_no_fault_location() {
    for nodes in [1, 5] {
        assert_eq!(Fleet::of(nodes).run(20, |_, _| true), (String::new(), false));
        assert_eq!(Fleet::of(nodes).run(20, |_, number| number % 7 == 0), (String::new(), false));
    }
}

#[test]
fn unchanged_fault_location_is_reported_twice_per_minute() {
    let mut fleet = Fleet::of(1);
    let (text, _) = fleet.run(120, |_, number| number % 4 == 2);
    assert_eq!((text.as_str(), fleet.reports), ("only at replica 10.0.0.2 of http://web", 4));
}

#[test]
fn path_failing_for_single_client_is_not_an_error() {
    let is_error = |fails| {
        let mut fleet = Fleet::of(2);
        let (text, _) = fleet.run(20, fails);
        assert!(text.contains("/checkout") && !text.contains("node"), "{text}");
        fleet.locator.local_failures(fleet.second).unwrap().is_certain
    };
    assert!(is_error(|node, number| node == 0 && number < 3));
    assert!(!is_error(|node, number| node == 1 && number < 3));
}
