//! The released `Selector`.

use std::sync::Arc;

use super::snapshot::Typical;
use crate::balance;
use crate::balance::estimate::shared::Float;

/// What one rule has learnt about its traffic as a whole.
#[derive(Debug, Default)]
pub struct Selector {
    /// The internal selector, which the cells of the rule's targets also refer to.
    pub(super) inner: Arc<balance::Selector>,
    mean_queue: Float,
}

impl Selector {
    /// The current statistics of the rule's traffic.
    pub fn typical(&self) -> Typical {
        let durations = self.inner.history.get().map(|history| &history.durations);
        let measured = durations.filter(|durations| durations.mean() > 0.0);
        Typical {
            qbar: self.mean_queue.load(),
            svcbar: self.inner.profile().median(),
            cv2: measured.map_or(INITIAL_CV2, |it| it.variance() / it.mean().powi(2)),
        }
    }

    /// Sets the starting point of a new rule's rotation. If all nodes started at the same turn,
    /// they would send their first requests to the same targets.
    pub fn start_at(&self, turn: u32) {
        self.inner.start_at(turn);
    }

    /// Initialises the typical service time from peers' reports. `svc` is the mean over the rule's
    /// targets, in milliseconds.
    pub fn import(&self, svc: f64) {
        self.inner.import(svc);
    }

    /// Adds the queue length of a chosen target to the moving average.
    pub(super) fn chose(&self, queue: f64) {
        self.mean_queue.blend(queue, QUEUE_WEIGHT);
    }
}

/// The variation of service times that is assumed before the first request.
const INITIAL_CV2: f64 = 0.5;
/// The weight of one sample in the moving average of the queue length.
const QUEUE_WEIGHT: f64 = 0.02;
