//! Tables and property tests of the cache's decisions.

mod conditions;
mod freshness;
mod stamps;
mod terms;
mod vary;

use std::time::Duration;

use http::{HeaderMap, HeaderName, StatusCode};
use tradewind_model::moment::{Moment, WallTime};

use super::credentials::Credentials;
use super::freshness::Timing;
use super::terms::{CacheRequest, Terms};
use super::unstored::Unstored;

/// `WALL` as a date.
const NOW: &str = "Sun, 09 Sep 2001 01:46:40 GMT";
const IN_A_MINUTE: &str = "Sun, 09 Sep 2001 01:47:40 GMT";
const WALL: WallTime = WallTime(1_000_000_000_000);

/// Parses `name: value | name: value`, where `cc` and `cdn` stand for the two fields of directives.
fn fields(text: &str) -> HeaderMap {
    let mut fields = HeaderMap::new();
    for line in text.split(" | ").filter(|line| !line.is_empty()) {
        let (name, value) = line.split_once(':').unwrap();
        let name = match name {
            "cc" => "cache-control",
            "cdn" => "cdn-cache-control",
            other => other,
        };
        fields.append(name.parse::<HeaderName>().unwrap(), value.trim().parse().unwrap());
    }
    fields
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// So many seconds after the response was received.
fn after(count: u64) -> Moment {
    Moment::START + seconds(100 + count)
}

fn request(headers: &HeaderMap, ttl: Option<u64>) -> CacheRequest<'_> {
    CacheRequest { headers, credentials: Credentials::of(headers, false), ttl: ttl.map(seconds) }
}

fn decide(sent: &str, ttl: Option<u64>, status: u16, response: &str) -> Result<Terms, Unstored> {
    let timing = Timing { requested: after(0), received: after(0), wall: WALL };
    let status = StatusCode::from_u16(status).unwrap();
    Terms::of(&request(&fields(sent), ttl), status, &fields(response), timing)
}

/// The terms of a 200 for a request without fields.
fn terms_of(response: &str) -> Result<Terms, Unstored> {
    decide("", None, 200, response)
}
