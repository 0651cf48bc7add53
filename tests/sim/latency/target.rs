//! A simulated target: its workers, its speed and its faults.

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tradewind_model::moment::Moment;
use tradewind_model::reports::outcome::{AttemptFault, RequestOutcome};

use super::traffic::Request;

pub const SERVER_ERROR: RequestOutcome = RequestOutcome::Failed(AttemptFault::Application);

#[derive(Clone, Debug, Default)]
pub struct Target {
    pub region: usize,
    pub servers: usize,
    /// The cores that its workers share; none where they only wait for others.
    pub cores: Option<usize>,
    /// The rule does not have it at present.
    pub absent: bool,
    /// Times the service takes.
    pub slowness: f64,
    /// The share of the requests that `slowness` applies to.
    pub slow_share: f64,
    /// Shorter requests are never slow, like static files beside pages.
    pub slow_from_ms: f64,
    /// The only rule that its faults apply to; none for all.
    pub faulty_rule: Option<usize>,
    /// Milliseconds added to every service.
    pub added_ms: f64,
    /// Answers 500 after a tenth of a millisecond.
    pub failing: bool,
    /// The same for a share of the requests, with this outcome.
    pub quick_errors: Option<(f64, RequestOutcome)>,
    /// Takes requests and never answers them.
    pub hanging: bool,
    /// It is five times as slow at first, and warm after so many requests.
    pub warm_up: u32,
    pub pauses: Option<Pauses>,
    pub served: u32,
    pub busy: usize,
}

/// Regular times without any response, as for garbage collection.
#[derive(Clone, Copy, Debug)]
pub struct Pauses {
    pub every_ms: f64,
    pub lasting_ms: f64,
    pub offset_ms: f64,
}

impl Target {
    pub fn new(region: usize, servers: usize) -> Target {
        Target { region, servers, slowness: 1.0, slow_share: 1.0, ..Target::default() }
    }

    pub fn is_faulty_for(&self, request: &Request) -> bool {
        self.faulty_rule.is_none_or(|rule| rule == request.rule)
    }

    /// The error with which it answers this request at once.
    pub fn quick_error(&self, request: &Request, rng: &mut ChaCha8Rng) -> Option<RequestOutcome> {
        let (share, outcome) = if self.failing { (1.0, SERVER_ERROR) } else { self.quick_errors? };
        (self.is_faulty_for(request) && rng.random_bool(share)).then_some(outcome)
    }

    /// A worker takes a request. Returns the milliseconds until the response.
    pub fn serve(&mut self, request: &Request, now: Moment, rng: &mut ChaCha8Rng) -> f64 {
        let is_slow = rng.random_bool(self.slow_share) && self.is_faulty_for(request);
        let is_slow = is_slow && request.service_ms >= self.slow_from_ms;
        let slowness = if is_slow { self.slowness } else { 1.0 };
        let cold =
            f64::from(self.warm_up.saturating_sub(self.served)) / f64::from(self.warm_up.max(1));
        self.busy += 1;
        self.served += 1;
        let sharing = self.cores.map_or(1.0, |cores| (self.busy as f64 / cores as f64).max(1.0));
        let took = request.service_ms * slowness * sharing * (1.0 + 4.0 * cold) + self.added_ms;
        let Some(Pauses { every_ms, lasting_ms, offset_ms }) = self.pauses else { return took };
        let end_ms = now.since(Moment::START).as_secs_f64() * 1e3 + took;
        took + (lasting_ms - (end_ms + offset_ms) % every_ms).max(0.0)
    }
}
