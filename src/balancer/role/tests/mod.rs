//! The election of an exclusive role, in rounds in which all results arrive together.

mod exhaustive;
mod servers;
mod timed;

use std::time::Duration;

use self::servers::{NAMES, Results, Servers};
use super::history::{ResultHistory, RoleProbe, RoleReport};
use super::*;

const FALL: u32 = 2;

fn observed(result: CheckResult, asked: u64, answered: u64) -> Observation {
    let [asked, answered] = [asked, answered].map(Moment::from_nanos);
    Observation { result, asked, answered, ..Observation::default() }
}

/// The election as another process reads it, without the times of this one.
fn timeless(mut election: Election) -> Election {
    election.changed = Moment::default();
    for member in election.members.values_mut() {
        *member = Member { since: Moment::default(), confirmed: None, ..*member };
    }
    election
}

fn after_servers<'s>(
    before: &Election,
    servers: impl IntoIterator<Item = (&'s str, CheckResult)>,
) -> Election {
    let mut election = timeless(before.clone());
    election.review(servers.into_iter().map(|(name, result)| (name, observed(result, 1, 1))));
    election
}

fn after_round(before: &Election, results: Results) -> Election {
    after_servers(before, NAMES.into_iter().zip(results).filter_map(|(name, it)| Some((name, it?))))
}

/// The server in use, `-` for none, or `*` for all that pass.
fn used(election: &Election) -> &str {
    match election.in_use() {
        InUse::Holder => election.holder().unwrap(),
        InUse::Passing => "*",
        InUse::Undecided | InUse::Nobody => "-",
    }
}

/// Plays steps such as `demote A + promote B, wait`. Returns the server in use after each step, the
/// distinct results, and the true primary at the end.
fn play(
    mut election: Election,
    story: &str,
    replica: CheckResult,
) -> (String, Vec<Results>, usize) {
    let mut servers = Servers::START;
    let mut seen = vec![servers.results(replica)];
    let mut choices = String::new();
    election = after_round(&election, seen[0]);

    for step in story.split(", ") {
        for event in step.split(" + ") {
            match event {
                "wait" => {}
                "restart the node" => election = election.restarted(),
                _ => servers = servers.after(event),
            }
        }
        seen.push(servers.results(replica));
        election = after_round(&election, servers.results(replica));
        choices += used(&election);
    }

    seen.dedup();
    (choices, seen, servers.primary.unwrap_or(usize::MAX))
}

fn unstated() -> Election {
    let mut election = Election::default();
    election.follow_rule(0, false);
    election
}

#[test]
fn failovers_end_at_true_primary_or_nowhere() {
    let both = &[Other, Error][..];
    for (story, replicas, expected) in [
        ("stop A, promote B, return A, demote A", both, "-BBB"),
        ("cut A, promote B, return A, stop B, wait, return B", both, "-BB--B"),
        ("stop A, promote B, return A, stop B, wait, return B", both, "-BB--B"),
        ("stop A, promote B, return A, stop B, promote C", both, "-BB-C"),
        (
            "stop A, promote B, return A, restart the node, cut B, restart the node, drop A",
            both,
            "-BBB---",
        ),
        ("cut B, promote B, return B, cut A", both, "AAA-"),
        ("demote A, promote B, demote B, promote A", both, "-B-A"),
        ("demote A + promote B, demote B + promote A", both, "BA"),
        ("stop A, promote B, demote A, return A, stop B, promote A", both, "-BBB-A"),
        ("promote B, demote A, promote A, demote B", &[Other], "BBAA"),
        ("promote B, demote A", &[Error], "AB"),
        ("stop A, promote B, return A, demote B + keep A", &[Other], "-BBA"),
    ] {
        for replica in replicas {
            assert_eq!(play(Election::default(), story, *replica).0, expected, "{story}");
        }
    }
}

#[test]
fn each_blind_spot_has_same_results_as_right_choice() {
    for (replica, wrong, right) in [
        (Error, "promote B", "stop B, boot B"),
        (Other, "stop B + boot B", "promote B"),
        (
            Error,
            "stop A, promote B, stop B, return A",
            "stop A, promote B, demote A, return A, stop B, promote A",
        ),
        (
            Other,
            "stop A, promote B, return A, demote B",
            "stop A, promote B, return A, demote B + keep A",
        ),
    ] {
        let (choices, seen, primary) = play(Election::default(), wrong, replica);
        let (_, seen_in_twin, primary_in_twin) = play(Election::default(), right, replica);

        assert_eq!(seen, seen_in_twin);
        assert!(choices.ends_with(NAMES[primary_in_twin]) && primary != primary_in_twin, "{wrong}");
    }
}

#[test]
fn deployment_in_primary_region_does_not_interrupt_writes() {
    let mut election = after_servers(&Election::default(), [("fra", Pass), ("sin", Silent)]);

    for servers in [
        &[Pass][..],
        &[Pass, Unknown],
        &[Pass, Silent],
        &[Pass, Other],
        &[Pass, Pass],
        &[Error, Pass],
        &[Error, Unknown],
        &[Unknown],
        &[Pass],
    ] {
        let of_fra = servers.iter().map(|result| ("fra", *result));
        election = after_servers(&election, of_fra.chain([("sin", Pass)]));

        assert_eq!(used(&election), "fra", "{servers:?}");
    }
}

#[test]
fn region_is_promoted_only_if_one_of_its_servers_is() {
    let mut election = Election::default();
    let mut histories = [ResultHistory::default(); 3];

    // The second server of fra always states another role.
    for (step, (results, expected)) in (1..).zip([
        ([Pass, Other, Other], "fra"),
        ([Error, Other, Pass], "sin"),
        ([Pass, Other, Pass], "sin"),
        ([Other, Silent, Pass], "sin"),
        ([Pass, Silent, Pass], "fra"),
    ]) {
        let now = Moment::from_nanos(step);
        for (history, result) in histories.iter_mut().zip(results) {
            history.record_probe(RoleProbe::Shows(result), 1, now, now);
        }
        election
            .review(["fra", "fra", "sin"].into_iter().zip(histories.map(|it| it.observation())));

        assert_eq!(used(&election), expected, "{results:?}");
    }
}

#[test]
fn mistyped_check_does_not_demote_holder() {
    let both = [Some(Pass), Some(Pass), None];
    let mut election = after_round(&Election::default(), [Some(Silent), Some(Pass), None]);
    election = after_round(&election, both);

    election.follow_rule(7, true);
    election = after_round(&election, [Some(Other), Some(Other), None]);
    election.follow_rule(0, true);

    assert_eq!(used(&after_round(&election, both)), "B");
}

#[test]
fn claimant_waits_for_results_that_are_newer_than_change() {
    let mut election = after_round(&Election::default(), [Some(Pass), Some(Error), Some(Error)]);
    let mut review = |seen: [Observation; 3]| {
        election.review(NAMES.into_iter().zip(seen));
        (used(&election).to_owned(), election.awaited().concat())
    };
    let outdated = observed(Error, 1, 1);

    let first = review([observed(Silent, 2, 3), observed(Pass, 4, 5), outdated]);
    let second = review([observed(Silent, 4, 6), observed(Pass, 4, 5), observed(Error, 6, 7)]);
    let third = review([observed(Silent, 6, 8), observed(Pass, 4, 5), observed(Error, 6, 7)]);

    assert_eq!(first, ("-".into(), "AC".into()));
    assert_eq!(second, ("-".into(), "A".into()));
    assert_eq!(third, ("B".into(), String::new()));
}

#[test]
fn first_result_of_edited_check_is_not_a_promotion() {
    let mut election = after_round(&Election::default(), [Some(Pass), Some(Other), None]);

    election.follow_rule(7, true);

    assert_eq!(used(&after_round(&election, [Some(Pass), Some(Pass), None])), "A");
}

#[test]
fn unstated_role_of_several_servers_stays_shared() {
    let mut election = after_round(&unstated(), [Some(Pass), Some(Pass), Some(Other)]);

    election = after_round(&election.restarted(), [Some(Pass), Some(Other), Some(Silent)]);

    assert_eq!(used(&election), "*");
    election.follow_rule(0, true);
    assert_eq!(used(&after_round(&election, [Some(Pass), Some(Other), Some(Silent)])), "A");
}

#[test]
fn unstated_role_of_one_server_is_exclusive_but_refuses_nothing() {
    let story = "stop A, promote B, return A, restart the node, stop B, return B";

    for replica in [Other, Error] {
        assert_eq!(play(unstated(), story, replica).0, "*BBB*B");
    }
}

#[test]
fn single_failures_end_only_other_role() {
    use RoleProbe::{Busy, Shows, TimedOut};

    for (probes, expected) in [
        (&[Shows(Pass), Shows(Other)][..], Pass),
        (&[Shows(Pass), TimedOut, Shows(Other)], Other),
        (&[Shows(Pass), Shows(Error), Shows(Pass), Shows(Error)], Pass),
        (&[Shows(Pass), Busy, Busy, Busy], Pass),
        (&[Shows(Other), Busy, Busy], Other),
        (&[Shows(Other), TimedOut], Other),
        (&[Shows(Other), TimedOut, TimedOut], Silent),
        (&[Shows(Other), Shows(Error)], Error),
        (&[Shows(Other), Shows(Silent)], Silent),
        (&[Busy], Silent),
    ] {
        let mut history = ResultHistory::default();
        for probe in probes {
            history.record_probe(*probe, FALL, Moment::START, Moment::START);
        }

        assert_eq!(history.observation().result, expected, "{probes:?}");
    }
}

#[test]
fn reported_promotion_applies_only_if_node_saw_state_before() {
    use RoleReport::{Promoted, Shows};

    for (reports, expected) in [
        (&[Shows(Other), Promoted][..], "B"),
        (&[Shows(Pass), Promoted], "B"),
        (&[Shows(Other), Shows(Pass)], "A"),
        (&[Shows(Silent), Promoted, Promoted], "A"),
        (&[Promoted, Shows(Pass), Promoted], "A"),
    ] {
        let mut election = after_round(&Election::default(), [Some(Pass), None, None]);
        let mut history = ResultHistory::default();
        for (at, report) in (2..).zip(reports) {
            let now = Moment::from_nanos(at);
            history.record_report(*report, Duration::ZERO, now, now);
            election.review([("A", observed(Pass, at, at)), ("B", history.observation())]);
        }

        assert_eq!(used(&election), expected, "{reports:?}");
    }
}
