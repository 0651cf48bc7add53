//! Requests certificates on demand from the orchestrator, when a client connects with a server name
//! that has none.
//!
//! The handshake waits meanwhile. Whether a name may have a certificate is decided elsewhere; refusals are
//! remembered for a minute.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, watch};
use tradewind_model::lock::Locked;

/// The on-demand certificate requests, shared between handshakes and the control tasks.
#[derive(Debug)]
pub struct Demand {
    /// Whether the fleet orders certificates on demand.
    is_on: AtomicBool,
    wanted: mpsc::Sender<String>,
    /// The recently requested names, each with a timestamp and whether it was refused.
    asked: Mutex<BTreeMap<String, (Instant, bool)>>,
    decided: watch::Sender<()>,
}

impl Demand {
    /// Creates the shared state, and a receiver for the names that need a certificate.
    pub fn new() -> (Demand, mpsc::Receiver<String>) {
        let (wanted, names) = mpsc::channel(WAITING);
        (
            Demand {
                is_on: AtomicBool::default(),
                wanted,
                asked: Mutex::default(),
                decided: Default::default(),
            },
            names,
        )
    }

    pub fn set(&self, is_on: bool) {
        self.is_on.store(is_on, Relaxed);
    }

    pub(super) fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// Records that no certificate will be ordered for this name, and wakes the waiting handshakes.
    pub fn refuse(&self, name: String) {
        self.asked().insert(name, (Instant::now(), true));
        self.decided.send_replace(());
    }

    /// Wakes the waiting handshakes after the node's certificates have changed.
    pub(super) fn certificates_changed(&self) {
        self.decided.send_replace(());
    }

    /// Requests a certificate for `name`, and waits until `has` returns true or the request is
    /// refused.
    pub(super) async fn wait(&self, name: &str, has: impl Fn() -> bool) {
        if !self.is_on() || !name.contains('.') {
            return;
        }

        let mut decided = self.decided.subscribe();
        while !has() && self.ask(name) {
            // This cannot fail, because `self` owns the sender.
            let _ = decided.changed().await;
        }
    }

    /// Requests a certificate, unless it was requested recently. Returns `false` if no certificate
    /// will come.
    fn ask(&self, name: &str) -> bool {
        let mut asked = self.asked();
        if let Some((at, refused)) = asked.get(name)
            && at.elapsed() < REMEMBERED
        {
            return !refused;
        }

        if asked.len() >= NAMES {
            asked.retain(|_, (at, _)| at.elapsed() < REMEMBERED);
        }
        if asked.len() >= NAMES {
            return false;
        }

        let is_queued = self.wanted.try_send(name.to_owned()).is_ok();
        if !is_queued {
            return false;
        }

        asked.insert(name.to_owned(), (Instant::now(), false));
        true
    }

    fn asked(&self) -> MutexGuard<'_, BTreeMap<String, (Instant, bool)>> {
        self.asked.locked()
    }
}

/// The most names that are queued for a certificate request. A limit is needed because clients can
/// invent any number of names.
const WAITING: usize = 64;
/// The maximum number of remembered names.
const NAMES: usize = 10_000;
/// How long a name is remembered, and therefore not requested again.
const REMEMBERED: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn on_demand_tls_handshake_waits_for_certificate_or_refusal() {
        let (demand, mut names) = Demand::new();
        demand.wait("a.example", || false).await;
        assert!(names.try_recv().is_err(), "it is not on");
        demand.set(true);
        let ready = AtomicBool::new(false);
        let deciding = async {
            assert_eq!(names.recv().await.unwrap(), "a.example");
            ready.store(true, Relaxed);
            demand.certificates_changed();
            assert_eq!(names.recv().await.unwrap(), "b.example");
            demand.refuse("b.example".to_owned());
        };
        let waiting = async {
            demand.wait("a.example", || ready.load(Relaxed)).await;
            demand.wait("b.example", || false).await;
            demand.wait("b.example", || false).await;
            demand.wait("localhost", || false).await;
        };
        tokio::join!(deciding, waiting);
        assert!(names.try_recv().is_err(), "a refusal is remembered");
    }
}
