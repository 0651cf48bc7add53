//! Congestion control for HTTP/3: quinn's Cubic, except that light loss on a path without a queue
//! is ignored.
//!
//! A radio link loses packets at any rate of sending, and Cubic takes each loss for congestion. A bottleneck
//! shows in one of two ways instead: its queue lengthens the round trip, or it drops many packets.
//! `benches/distance.py` measures the speed, and the fairness to TCP.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn::congestion::{Controller, ControllerFactory, Cubic, CubicConfig};
use quinn_proto::RttEstimator;

const PACKET_BYTES: u64 = 1_200;
/// The initial congestion window: 32 packets, as in Chromium and Envoy.
const INITIAL_WINDOW: u64 = 32 * PACKET_BYTES;
/// Loss is considered light while there are at least this many acknowledged bytes per lost byte.
const ACKNOWLEDGED_PER_LOST: u64 = 50;
/// How many bytes a new connection may lose without shrinking its congestion window.
const FIRST_ALLOWANCE: u64 = 5 * PACKET_BYTES;
/// The largest single loss that is considered light. A full queue drops several packets in a row.
const MAX_LOST_AT_ONCE: u64 = 3 * PACKET_BYTES;
/// The least growth of the round trip that indicates a queue on the path. The round trip must also
/// have grown by an eighth (RFC 9406).
const MIN_QUEUE_DELAY: Duration = Duration::from_millis(4);

pub(super) struct TolerantCubicFactory;

#[derive(Clone)]
struct TolerantCubic {
    cubic: Cubic,
    queue: QueueDetector,
    /// The bytes that may be lost without shrinking the window. The allowance grows with
    /// acknowledged bytes.
    allowance: u64,
    /// The congestion window above which even light loss is treated as congestion. A bottleneck's
    /// queue may be too short to show in the round trip, and ignoring its losses would starve other
    /// flows.
    max_tolerant_window: u64,
}

/// Detects a standing queue. Uses the fastest round trip of each period, because jitter delays only
/// some packets.
#[derive(Clone)]
struct QueueDetector {
    period_begun: Instant,
    fastest: Duration,
    has_queue: bool,
    /// Whether the queueing delay has ever exceeded twice the detection threshold.
    has_long_buffer: bool,
}

impl ControllerFactory for TolerantCubicFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(TolerantCubic::new(now, mtu))
    }
}

impl TolerantCubic {
    fn new(now: Instant, mtu: u16) -> TolerantCubic {
        let mut config = CubicConfig::default();
        config.initial_window(INITIAL_WINDOW);
        TolerantCubic {
            cubic: Cubic::new(Arc::new(config), now, mtu),
            queue: QueueDetector {
                period_begun: now,
                fastest: Duration::MAX,
                has_queue: false,
                has_long_buffer: false,
            },
            allowance: FIRST_ALLOWANCE,
            max_tolerant_window: u64::MAX,
        }
    }

    fn record_ack(&mut self, now: Instant, sent: Instant, bytes: u64, min_round_trip: Duration) {
        let max_allowance = 2 * FIRST_ALLOWANCE + self.window() / ACKNOWLEDGED_PER_LOST;
        self.allowance = max_allowance.min(self.allowance + bytes / ACKNOWLEDGED_PER_LOST);
        self.queue.record(now, now - sent, min_round_trip);
    }
}

impl Controller for TolerantCubic {
    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.record_ack(now, sent, bytes, rtt.min());

        // Report only a quarter of the bytes once a queue forms. Slow start then grows the window
        // more slowly, and overshoots less (RFC 9406).
        let growth = if self.queue.has_queue { bytes / 4 } else { bytes };
        self.cubic.on_ack(now, sent, growth, app_limited, rtt);
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost: u64) {
        // Never treat an event without lost bytes as light, because it is a router's congestion
        // mark (ECN).
        let is_light = !is_persistent && (1..=self.allowance.min(MAX_LOST_AT_ONCE)).contains(&lost);
        let shows_bottleneck = !is_light || self.queue.has_queue;
        self.allowance = self.allowance.saturating_sub(lost);

        if !shows_bottleneck && self.window() <= self.max_tolerant_window {
            // Ignore the loss, and let the limit recover. This far below the bottleneck's rate,
            // congestion is not the cause.
            self.max_tolerant_window = self.max_tolerant_window.saturating_add(lost);
            return;
        }

        self.cubic.on_congestion_event(now, sent, is_persistent, lost);
        if self.queue.has_queue && self.queue.has_long_buffer {
            self.max_tolerant_window = u64::MAX;
        } else if shows_bottleneck {
            self.max_tolerant_window = self.window() / 2;
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        INITIAL_WINDOW
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

impl QueueDetector {
    fn record(&mut self, now: Instant, round_trip: Duration, min_round_trip: Duration) {
        self.fastest = self.fastest.min(round_trip);
        if now - self.period_begun < min_round_trip / 2 {
            return;
        }

        let delay = self.fastest.saturating_sub(min_round_trip);
        let noticed = MIN_QUEUE_DELAY.max(min_round_trip / 8);
        self.has_queue = delay > noticed;
        self.has_long_buffer |= delay > 2 * noticed;

        self.period_begun = now;
        self.fastest = round_trip;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(100);

    struct Path {
        controller: TolerantCubic,
        now: Instant,
    }

    impl Path {
        fn new() -> Path {
            let now = Instant::now();
            Path { controller: TolerantCubic::new(now, PACKET_BYTES as u16), now }
        }

        /// Delivers 200 packets with these additional delays in turn, and then loses so many. Returns whether
        /// the window shrinks.
        fn slows_down(&mut self, delays_ms: &[u64], lost: u64) -> bool {
            for delay in delays_ms.iter().cycle().take(200) {
                let sent = self.now;
                let acknowledged = sent + ROUND_TRIP + Duration::from_millis(*delay);
                self.controller.record_ack(acknowledged, sent, PACKET_BYTES, ROUND_TRIP);
                self.now += Duration::from_millis(2);
            }

            let before = self.controller.window();
            self.controller.on_congestion_event(
                self.now + ROUND_TRIP,
                self.now,
                false,
                lost * PACKET_BYTES,
            );
            self.controller.window() < before
        }
    }

    #[test]
    fn congestion_control_ignores_light_loss_despite_jitter() {
        let mut path = Path::new();
        for _ in 0..100 {
            assert!(!path.slows_down(&[0], 2));
            assert!(!path.slows_down(&[30, 20, 2, 25], 2));
        }
    }

    #[test]
    fn window_shrinks_on_queueing_heavy_loss_or_ecn() {
        assert!(Path::new().slows_down(&[20], 1));
        assert!(Path::new().slows_down(&[0], 20));
        assert!(Path::new().slows_down(&[0], 0));
    }

    #[test]
    fn light_loss_shrinks_window_near_shallow_bottleneck() {
        let mut short = Path::new();
        assert!(short.slows_down(&[5], 20));
        assert!(short.slows_down(&[5], 1), "first light loss");
        assert!(short.slows_down(&[5], 1), "second light loss");
        assert!(!short.slows_down(&[5], 1), "third light loss");

        let mut long = Path::new();
        assert!(long.slows_down(&[80], 20));
        assert!(!long.slows_down(&[0], 1), "its queue would show");
    }
}
