//! The requests of a simulation: how long they take, which rule they belong to, and how long the
//! rule and the clients wait for them.

use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

/// Rule 0 has the usual requests and rule 1 the others. Each further rule is a customer's domain.
pub const MAX_RULES: usize = 202;

/// What clients send.
#[derive(Clone, Debug)]
pub struct Traffic {
    /// The service time of most requests.
    pub usual: Service,
    /// The share of other requests, and their service time.
    pub others: Option<(f64, Service)>,
    /// Whether the other requests have a rule of their own, with the same targets.
    pub own_rule: bool,
    /// The number of rules over which the usual requests are spread, or 0 if they all have rule 0.
    pub domains: usize,
    /// How many times as long the requests of each domain take as those of the previous one.
    pub domain_factor: f64,
    /// How many of the domains never have the other requests.
    pub plain_domains: usize,
    /// The share of requests whose clients send a body, and how long that takes.
    pub uploads: Option<(f64, Duration)>,
    /// Whether targets send the response head at once, and the body after their work.
    pub streams: bool,
    /// Whether requests come at equal intervals, and not from independent clients.
    pub regular: bool,
    /// How long the rule waits for a response.
    pub timeout: Duration,
    /// Whether the rule sends a request to another target after a timeout.
    pub retries: bool,
    /// After this time clients give up.
    pub client_timeout: Option<Duration>,
}

/// A distribution of service times, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub enum Service {
    LogNormal { mean: f64, sigma: f64 },
    Uniform(f64, f64),
    LogUniform(f64, f64),
}

/// One request.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    pub rule: usize,
    pub service_ms: f64,
    pub upload: Option<Duration>,
}

impl Traffic {
    /// Requests of one kind, with the default settings of a rule.
    pub fn of(usual: Service) -> Traffic {
        Traffic {
            usual,
            others: None,
            own_rule: false,
            domains: 0,
            domain_factor: 1.0,
            plain_domains: 0,
            uploads: None,
            streams: false,
            regular: false,
            timeout: Duration::from_mins(1),
            retries: false,
            client_timeout: None,
        }
    }

    /// As in `bench latency`: a squared coefficient of variation of about 0.65, and a retry after
    /// two seconds.
    pub fn of_benchmark(mean: f64) -> Traffic {
        let usual = Service::LogNormal { mean, sigma: 0.7 };
        Traffic { timeout: Duration::from_secs(2), retries: true, ..Traffic::of(usual) }
    }

    pub fn draw(&self, rng: &mut ChaCha8Rng) -> Request {
        let other = self.others.filter(|(share, _)| rng.random_bool(*share));
        let upload = self.uploads.filter(|(share, _)| rng.random_bool(*share));
        let rule = match self.domains {
            _ if other.is_some() && self.own_rule => 1,
            0 => 0,
            domains => 2 + rng.random_range(0..domains),
        };
        let other = other.filter(|_| !(2..2 + self.plain_domains).contains(&rule));
        Request {
            rule,
            service_ms: other.map_or(self.usual, |(_, service)| service).draw(rng)
                * self.domain_factor.powi(rule.saturating_sub(2) as i32),
            upload: upload.map(|(_, time)| time),
        }
    }
}

impl Service {
    pub fn draw(self, rng: &mut ChaCha8Rng) -> f64 {
        match self {
            Service::LogNormal { mean, sigma } => {
                let [a, b] = [(); 2].map(|()| rng.random_range(1e-9..1.0f64));
                let normal = (-2.0 * a.ln()).sqrt() * (std::f64::consts::TAU * b).cos();
                mean * (sigma * normal - sigma * sigma / 2.0).exp()
            }
            Service::Uniform(least, most) => rng.random_range(least..most),
            Service::LogUniform(least, most) => rng.random_range(least.ln()..most.ln()).exp(),
        }
    }
}
