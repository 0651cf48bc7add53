//! Whether anything grew: lines through the samples of the second half, and what they may rise.

use std::time::Duration;

use crate::console::output::say;
use crate::lab::bench::process::Process;
use crate::lab::bench::statistics::Slope;
use crate::lab::load::AnyError;

/// The node at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) at: Duration,
    pub(super) resident_mib: f64,
    pub(super) descriptors: f64,
    pub(super) threads: f64,
}

impl Sample {
    pub(super) fn of(process: &Process, at: Duration) -> Sample {
        Sample {
            at,
            resident_mib: process.resident_kib() / 1024.0,
            descriptors: process.descriptors(),
            threads: process.threads(),
        }
    }
}

/// Says how it went; an error when something grew, failed or panicked.
pub(super) fn judge(samples: &[Sample], failed: usize, panics: usize) -> Result<(), AnyError> {
    let second = &samples[samples.len() / 2..];
    let mut wrong = Vec::new();
    for (name, figure, limit) in JUDGED {
        let point = |sample: &Sample| (sample.at.as_secs_f64() / 3600.0, figure(sample));
        let points: Vec<(f64, f64)> = second.iter().map(point).collect();
        let Some(Slope { rise, error }) = Slope::through(&points) else {
            wrong.push(format!("{name}: too few samples"));
            continue;
        };
        // Beyond what the scatter of the samples explains.
        let grew = rise - SURE * error > limit;
        let word = if grew { "GREW" } else { "has not grown" };
        let what = format!("{name} {word}: {rise:+.1} an hour over the second half");
        say!("{what}, give or take {:.1}; may be {limit}", SURE * error);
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
    Err(format!("the soak was not passed: {}", wrong.join(", ")).into())
}

/// One figure of a sample.
type Figure = fn(&Sample) -> f64;

/// What may not grow, and the growth an hour that is still measurement error.
const JUDGED: [(&str, Figure, f64); 3] = [
    ("memory in MiB", |at| at.resident_mib, MEMORY),
    ("descriptors", |at| at.descriptors, DESCRIPTORS),
    ("threads", |at| at.threads, THREADS),
];
/// Standard errors that a rise has to exceed: at three, a level is taken for growth once in 700
/// soaks. Samples that follow each other are not independent (a target is away for some of them),
/// so it is somewhat more often than that; run it again.
const SURE: f64 = 3.0;
/// MiB an hour. At the default intensity there are about two million requests an hour, 180,000
/// connections and 140,000 clients that break off: 4 MiB are two bytes, 23 and 30 of each. What
/// leaks at all leaks more than that. What the allocator does not give back at once is less.
const MEMORY: f64 = 4.0;
/// Descriptors an hour: the target is ended 120 times in one and 36,000 WebSockets come and go; a
/// descriptor lost in one of four endings is more.
const DESCRIPTORS: f64 = 30.0;
/// Threads an hour; there is no reason for any.
const THREADS: f64 = 2.0;

#[cfg(test)]
mod tests {
    use super::*;

    /// A half hour, a sample each ten seconds, with scatter.
    fn samples(rise: f64, descriptors: f64) -> Vec<Sample> {
        (0..180u32)
            .map(|n| Sample {
                at: Duration::from_secs(u64::from(n) * 10),
                resident_mib: 60.0 + rise * f64::from(n) / 360.0 + f64::from(n * 37 % 11) / 10.0,
                descriptors: 200.0 + descriptors * f64::from(n) / 360.0 + f64::from(n * 53 % 23),
                threads: 9.0,
            })
            .collect()
    }

    #[test]
    fn a_level_is_flat_and_a_rise_is_growth() {
        let judged = |samples: &[Sample], failed, panics| match judge(samples, failed, panics) {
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
