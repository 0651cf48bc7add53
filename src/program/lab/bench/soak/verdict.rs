//! Decides whether a resource has leaked, by fitting a line to the second half of the samples.

use std::time::Duration;

use tradewind_client::output::say;

use crate::lab::bench::process::Process;
use crate::lab::bench::statistics::Slope;
use crate::lab::load::AnyError;

/// The node's resource usage at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct ResourceSample {
    pub(super) at: Duration,
    pub(super) resident_mib: f64,
    pub(super) descriptors: f64,
    pub(super) threads: f64,
}

impl ResourceSample {
    pub(super) fn of(process: &Process, at: Duration) -> ResourceSample {
        ResourceSample {
            at,
            resident_mib: process.resident_kib() / 1024.0,
            descriptors: process.descriptors(),
            threads: process.threads(),
        }
    }
}

/// Prints the verdict. Returns an error if a resource has grown, a request has failed or the node
/// has panicked.
pub(super) fn judge(
    samples: &[ResourceSample],
    failed: usize,
    panics: usize,
) -> Result<(), AnyError> {
    let second = &samples[samples.len() / 2..];
    let mut wrong = Vec::new();

    // Fit a line to each resource, and check its slope.
    for (name, metric, limit) in JUDGED {
        let point = |sample: &ResourceSample| (sample.at.as_secs_f64() / 3600.0, metric(sample));
        let points: Vec<(f64, f64)> = second.iter().map(point).collect();
        let Some(Slope { rise, error }) = Slope::through(&points) else {
            wrong.push(format!("{name}: too few samples"));
            continue;
        };

        // Subtract the uncertainty of the slope, so that noise is not mistaken for growth.
        let grew = rise - STANDARD_ERRORS * error > limit;
        let word = if grew { "GREW" } else { "has not grown" };
        let what = format!("{name} {word}: {rise:+.1} per hour over the second half");
        say!("{what}, error margin {:.1}; limit {limit}", STANDARD_ERRORS * error);
        if grew {
            wrong.push(what);
        }
    }

    for (count, what) in [(failed, "failed"), (panics, "panics")] {
        say!("{count} {what}");
        if count > 0 {
            wrong.push(format!("{count} {what}"));
        }
    }

    if wrong.is_empty() {
        return Ok(());
    }
    Err(format!("the soak test failed: {}", wrong.join(", ")).into())
}

type Metric = fn(&ResourceSample) -> f64;

/// The resources that must not grow, each with the growth per hour that is tolerated as measurement
/// error.
const JUDGED: [(&str, Metric, f64); 3] = [
    ("memory in MiB", |at| at.resident_mib, MAX_MEMORY_GROWTH),
    ("descriptors", |at| at.descriptors, MAX_DESCRIPTOR_GROWTH),
    ("threads", |at| at.threads, MAX_THREAD_GROWTH),
];
/// The number of standard errors by which a rise must exceed its limit.
///
/// With three, one soak test in 700 reports growth by chance. It happens somewhat more often in
/// practice, because consecutive samples are correlated, for example while a target is down. Repeat
/// the test in that case.
const STANDARD_ERRORS: f64 = 3.0;
/// The tolerated memory growth, in MiB per hour.
///
/// An hour at the default intensity has about two million requests, 180,000 connections and 140,000
/// aborting clients. 4 MiB is 2 bytes per request, 23 per connection or 30 per abort. Any real leak
/// is larger, and the memory that the allocator retains is smaller.
const MAX_MEMORY_GROWTH: f64 = 4.0;
/// The tolerated growth in file descriptors per hour. An hour has 120 target restarts and 36,000
/// WebSockets, so a leak in one of four restarts reaches this limit.
const MAX_DESCRIPTOR_GROWTH: f64 = 30.0;
/// The tolerated growth in threads per hour. No growth is expected.
const MAX_THREAD_GROWTH: f64 = 2.0;

#[cfg(test)]
mod tests {
    use super::*;

    /// A half hour, a sample each ten seconds, with scatter.
    fn samples(rise: f64, descriptors: f64) -> Vec<ResourceSample> {
        (0..180u32)
            .map(|n| ResourceSample {
                at: Duration::from_secs(u64::from(n) * 10),
                resident_mib: 60.0 + rise * f64::from(n) / 360.0 + f64::from(n * 37 % 11) / 10.0,
                descriptors: 200.0 + descriptors * f64::from(n) / 360.0 + f64::from(n * 53 % 23),
                threads: 9.0,
            })
            .collect()
    }

    #[test]
    fn soak_verdict_distinguishes_leaks_from_noise() {
        let judged =
            |samples: &[ResourceSample], failed, panics| match judge(samples, failed, panics) {
                Ok(()) => String::new(),
                Err(failure) => failure.to_string(),
            };

        assert_eq!(judged(&samples(0.0, 0.0), 0, 0), "");
        assert!(judged(&samples(20.0, 0.0), 0, 0).contains("memory in MiB GREW"));
        assert!(judged(&samples(0.0, 200.0), 0, 0).contains("descriptors GREW"));
        assert!(judged(&samples(0.0, 0.0), 2, 1).contains("2 failed, 1 panics"));
        assert!(judged(&samples(0.0, 0.0)[..3], 0, 0).contains("too few"));

        let mut warming = samples(0.0, 0.0);
        for (n, sample) in warming.iter_mut().enumerate().take(80) {
            sample.resident_mib -= 40.0 - n as f64 / 2.0;
        }
        assert_eq!(judged(&warming, 0, 0), "", "growth that ends in the first half is none");
    }
}
