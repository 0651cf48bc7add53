//! Bad and slow requests are judged against what a rule used to serve.

use std::time::Duration;

use tradewind_model::reports::fault_locations::{Dimension, FaultLocation, RequestSample};
use tradewind_model::reports::outcome_counts::Symptom;
use tradewind_model::samples::s;

use super::samples::RuleSamples;

const PATHS: [&str; 5] = ["/", "/cart", "/search", "/help", "/checkout"];

/// A good request of a client in its own public network.
fn request(client: u64, path: &str) -> RequestSample {
    let address = [11, (client >> 8) as u8, client as u8, 1].into();
    RequestSample {
        latency: Some(Duration::from_millis(50)),
        ..RequestSample::new("GET", path, address)
    }
}

fn visit(number: u64) -> RequestSample {
    request(number % 97, PATHS[number as usize % PATHS.len()])
}

fn failed(sample: RequestSample) -> RequestSample {
    RequestSample { symptom: Some(Symptom::Failed), status: 500, ..sample }
}

fn slow_if(is_slow: bool, sample: RequestSample) -> RequestSample {
    RequestSample {
        latency: if is_slow { Some(Duration::from_secs(12)) } else { sample.latency },
        ..sample
    }
}

/// Sends six requests a second, and returns the last report. `sample` gets the number of a request, and
/// whether the `history` seconds are over.
fn reported(
    history: u64,
    seconds: u64,
    sample: impl Fn(u64, bool) -> RequestSample,
) -> Vec<FaultLocation> {
    let mut samples = RuleSamples::default();
    let reports = (0..history + seconds).filter_map(|second| {
        let new = (0..6).map(|number| sample(6 * second + number, second >= history));
        samples.update(new.collect(), s(100 + second))
    });
    reports.last().unwrap_or_default()
}

fn value(locations: &[FaultLocation], dimension: Dimension) -> Option<&str> {
    locations.iter().find(|it| it.dimension == dimension).map(|it| it.value.as_str())
}

/// The verdict if every second request is replaced by `bad`.
fn victims(
    history: u64,
    good: fn(u64) -> RequestSample,
    bad: fn(u64) -> RequestSample,
) -> Option<String> {
    let sample = |number: u64, is_later| {
        if is_later && number.is_multiple_of(2) { failed(bad(number / 2)) } else { good(number) }
    };
    value(&reported(history, 60, sample), Dimension::Victims).map(str::to_owned)
}

#[test]
fn failures_behind_one_address_hit_regular_clients() {
    let office = |number| request(1, PATHS[number as usize % PATHS.len()]);
    let with_monitor = |number| if number % 4 == 1 { request(2, "/up") } else { request(1, "/") };

    assert_eq!(victims(20, office, office).unwrap(), "regular");
    assert_eq!(victims(20, office, |_| request(1, "/new")).unwrap(), "regular");
    assert_eq!(victims(20, with_monitor, |_| request(1, "/")).unwrap(), "regular");
}

#[test]
fn crawlers_and_one_unlucky_client_are_strays() {
    assert_eq!(
        victims(20, visit, |number| request(500 + number % 4, "/calendar")).unwrap(),
        "stray"
    );
    assert_eq!(victims(20, visit, |_| request(7, "/cart")).unwrap(), "stray");
    assert_eq!(
        victims(0, visit, |number| request(500 + number % 4, "/calendar")),
        None,
        "no history"
    );
}

#[test]
fn several_failing_clients_are_regular_victims() {
    assert_eq!(victims(20, visit, |number| request(number % 2, "/cart")).unwrap(), "regular");
    assert_eq!(victims(20, visit, |number| request(500 + number, "/launch")).unwrap(), "regular");
}

#[test]
fn sustained_slowness_is_reported_with_its_path() {
    let checkout = |number, is_later| slow_if(is_later && number % 5 == 4, visit(number));
    let found = reported(40, 40, checkout);
    assert_eq!(value(&found, Dimension::BrokenPath), Some("GET /checkout"));
    assert_eq!(value(&found, Dimension::Path), Some("GET /checkout"));

    let found =
        reported(40, 40, |number, is_later| slow_if(is_later && number % 3 == 0, visit(number)));
    assert!(value(&found, Dimension::BrokenPath).is_some());
    assert_eq!(value(&found, Dimension::Path), None);

    let behind_one_address = |number, is_later| RequestSample {
        client: [10, 0, 0, 1].into(),
        ..checkout(number, is_later)
    };
    assert_eq!(
        value(&reported(40, 40, behind_one_address), Dimension::Path),
        Some("GET /checkout")
    );
}

#[test]
fn ordinary_slow_requests_are_not_reported() {
    let cold_start = |number, is_later| slow_if(is_later, visit(number));
    assert_eq!(reported(40, 20, cold_start), []);

    let one_client = |number: u64, is_later| {
        if number.is_multiple_of(2) {
            slow_if(is_later, request(1, "/report"))
        } else {
            visit(number)
        }
    };
    assert_eq!(reported(40, 120, one_client), []);

    let varied =
        |number: u64, is_later| slow_if(number % if is_later { 2 } else { 7 } == 1, visit(number));
    assert_eq!(reported(120, 120, varied), []);
}
