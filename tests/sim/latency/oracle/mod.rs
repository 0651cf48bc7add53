//! Compares the latency policy with an oracle that knows the speed, queue and pauses of every pod.
//!
//! The *regret* is the share by which a policy's latency exceeds the oracle's, with the same requests.
//! The oracle minimises the time of each single request, so a policy can beat it where workers are
//! scarce. Nothing fails or hangs here.
//!
//! `world` serves the requests, and `node` and `other_proxies` choose the pods. The other modules
//! send requests: `sweep` varies the speeds of single pods, `services` imitates the operation of real
//! services, `steady` has equal regions, and `young` measures the first requests of a rule.

mod node;
mod other_proxies;
mod services;
mod steady;
mod sweep;
mod world;
mod young;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use self::world::Answer;

/// The time until the next request of independent clients that send `rate` requests a second.
fn draw_pause_ms(rate: f64, rng: &mut ChaCha8Rng) -> f64 {
    -1e3 * rng.random_range(1e-9..1.0f64).ln() / rate
}

fn mean_ms(answers: &[Answer]) -> f64 {
    answers.iter().map(|answer| answer.took_ms).sum::<f64>() / answers.len() as f64
}

/// The average of several regrets, which is the geometric mean of their ratios.
fn mean_regret(regrets: impl Iterator<Item = f64>) -> f64 {
    let logarithms = Vec::from_iter(regrets.map(f64::ln_1p));
    (logarithms.iter().sum::<f64>() / logarithms.len() as f64).exp_m1()
}
