//! Lifetimes, ages, and the use of stale responses.

use tradewind_model::rule::cache::MAX_UNCONFIRMED;

use super::*;
use crate::cache::policy::freshness::Freshness;

fn freshness(response: &str) -> Freshness {
    terms_of(&format!("etag: \"a\" | {response}")).unwrap().freshness
}

/// The first second at which `holds` is false.
fn end(holds: impl Fn(Moment) -> bool) -> u64 {
    (0..10_000).find(|second| !holds(after(*second))).unwrap()
}

#[test]
fn response_is_fresh_for_lifetime_minus_age() {
    for (response, lifetime) in [
        ("cc: max-age=60".to_owned(), 60),
        ("cc: MAX-AGE=\"060\"".to_owned(), 60),
        ("cc: max-age=60, max-age=5".to_owned(), 5),
        ("cc: max-age='60'".to_owned(), 0),
        ("cc: max-age=5, s-maxage=60".to_owned(), 60),
        ("cc: s-maxage=60 | cdn: max-age=5".to_owned(), 5),
        ("cc: max-age=60, no-cache".to_owned(), 0),
        ("cc: max-age=60 | age: 20, 50".to_owned(), 40),
        ("cc: max-age=60 | age: -20".to_owned(), 60),
        ("cc: max-age=60 | age: 99999999999999999999999".to_owned(), 0),
        ("cc: max-age=60 | date: Sat, 01 Jan 2000 00:00:00 GMT".to_owned(), 60),
        (format!("cc: max-age=5 | expires: {IN_A_MINUTE}"), 5),
        (format!("expires: {IN_A_MINUTE}"), 60),
        (format!("expires: {}", IN_A_MINUTE.to_uppercase()), 60),
        (format!("expires: {}", IN_A_MINUTE.replace("Sun", "Mon")), 60),
        (format!("expires: {}", IN_A_MINUTE.replace("GMT", "UTC")), 0),
        (format!("expires: {IN_A_MINUTE} | expires: {NOW}"), 0),
        (format!("expires: {IN_A_MINUTE} | date: Sun, 09 Sep 2001 01:47:30 GMT"), 10),
    ] {
        assert_eq!(end(|now| freshness(&response).is_fresh(now)), lifetime, "{response}");
    }
}

#[test]
fn transit_time_is_added_only_if_age_header_is_present() {
    let timing = Timing { requested: after(0), received: after(3), wall: WALL };
    for (response, age) in [("cc: max-age=60", 2), ("cc: max-age=60 | age: 10", 15)] {
        let sent = HeaderMap::new();
        let terms = Terms::of(&request(&sent, None), StatusCode::OK, &fields(response), timing);
        assert_eq!(terms.unwrap().freshness.age(after(5)), seconds(age), "{response}");
    }
}

#[test]
fn serving_stale_respects_directives_and_rule_settings() {
    for (directives, rule, while_revalidating, on_error) in [
        ("max-age=10", None, 10, 3_610),
        ("max-age=10", Some(0), 10, 10),
        ("max-age=10, stale-while-revalidate=5", Some(20), 15, 30),
        ("max-age=10, stale-if-error=7", Some(20), 10, 17),
        ("s-maxage=10", None, 10, 10),
        ("s-maxage=10", Some(20), 10, 30),
        ("s-maxage=10, stale-if-error=7, stale-while-revalidate=5", None, 15, 17),
        ("max-age=10, must-revalidate, stale-while-revalidate=5", Some(20), 10, 10),
        ("max-age=10, proxy-revalidate, stale-if-error=7", None, 10, 10),
        ("max-age=10, no-cache, stale-if-error=7", Some(20), 0, 0),
    ] {
        let freshness = freshness(&format!("cc: {directives}"));
        let ends = (
            end(|now| freshness.may_serve_while_revalidating(now)),
            end(|now| freshness.may_serve_on_error(now, rule.map(seconds))),
        );
        assert_eq!(ends, (while_revalidating, on_error), "{directives}");
    }
}

#[test]
fn soft_purge_marks_response_stale() {
    let stored = freshness("cc: max-age=1000, stale-while-revalidate=5");
    let purged = stored.into_stale(after(20));
    assert!(!purged.is_fresh(after(20)) && purged.ttl_seconds(after(20)) < 0);
    assert_eq!(end(|now| purged.may_serve_while_revalidating(now)), 25);
    assert_eq!(stored.into_stale(after(2_000)), stored, "it extends no lifetime");
}

#[test]
fn isolated_node_revalidates_after_one_minute() {
    let stored = freshness("cc: max-age=1000, stale-while-revalidate=5, stale-if-error=0");
    assert_eq!(end(|now| stored.while_alone(now).is_fresh(now)), 61);
    assert_eq!(end(|now| stored.while_alone(now).may_serve_while_revalidating(now)), 61);
    assert_eq!(end(|now| stored.while_alone(now).may_serve_on_error(now, None)), 1_000);
}

#[test]
fn ttl_change_does_not_affect_explicit_max_age() {
    let from_rule = decide("", Some(300), 200, "").unwrap().freshness;
    assert_eq!(from_rule.with_ttl(Some(seconds(5))).unwrap().ttl_seconds(after(0)), 5);
    assert_eq!(from_rule.with_ttl(None), None);
    let stated = freshness("cc: max-age=60");
    assert_eq!(stated.with_ttl(Some(seconds(5))), Some(stated));
}

#[test]
fn freshness_is_capped_at_purge_retention() {
    let stored = freshness("cc: max-age=99999999999");
    assert!(stored.is_fresh(after(MAX_UNCONFIRMED.as_secs() - 1)));
    assert!(!stored.is_fresh(after(MAX_UNCONFIRMED.as_secs())));
}
