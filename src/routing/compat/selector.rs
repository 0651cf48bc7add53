//! The released `Selector`.

use std::sync::Arc;

use super::snapshot::Typical;
use crate::balance;
use crate::balance::estimate::shared::Float;

/// What one rule has learnt about its traffic as a whole.
#[derive(Debug, Default)]
pub struct Selector {
    /// Shared with the targets that the rule chooses among.
    pub(super) inner: Arc<balance::Selector>,
    mean_queue: Float,
}

impl Selector {
    /// The numbers now.
    pub fn typical(&self) -> Typical {
        let durations = self.inner.history.get().map(|history| &history.durations);
        let measured = durations.filter(|durations| durations.mean() > 0.0);
        Typical {
            qbar: self.mean_queue.load(),
            svcbar: self.inner.profile().median(),
            cv2: measured.map_or(INITIAL_CV2, |it| it.variance() / it.mean().powi(2)),
        }
    }

    /// Begins the turns of a new rule somewhere: nodes that all began at the same one would send
    /// their first requests to the same targets.
    pub fn start_at(&self, turn: u32) {
        self.inner.start_at(turn);
    }

    /// Begins with what peers found typical, in ms: the mean over the rule's targets.
    pub fn import(&self, svc: f64) {
        self.inner.import(svc);
    }

    /// A target was chosen that has so many requests.
    pub(super) fn chose(&self, queue: f64) {
        self.mean_queue.blend(queue, QUEUE_WEIGHT);
    }
}

/// The variation of service times that is assumed before the first request.
const INITIAL_CV2: f64 = 0.5;
/// The weight of one choice in the mean queue.
const QUEUE_WEIGHT: f64 = 0.02;
