//! Names that clients connect with and that have no certificate: the orchestrator may order one on demand.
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

/// What handshakes and the control side share.
#[derive(Debug)]
pub struct Demand {
    /// Whether the fleet orders certificates on demand.
    is_on: AtomicBool,
    wanted: mpsc::Sender<String>,
    /// Names that were asked for lately, and whether they were refused.
    asked: Mutex<BTreeMap<String, (Instant, bool)>>,
    decided: watch::Sender<()>,
}

impl Demand {
    /// With the names that clients want.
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

    /// No certificate is ordered for this name.
    pub fn refuse(&self, name: String) {
        self.asked().insert(name, (Instant::now(), true));
        self.decided.send_replace(());
    }

    /// There are other certificates than before.
    pub(super) fn certificates_changed(&self) {
        self.decided.send_replace(());
    }

    /// Waits until `has` says that there is a certificate for the name, or until there will be none.
    pub(super) async fn wait(&self, name: &str, has: impl Fn() -> bool) {
        if !self.is_on() || !name.contains('.') {
            return;
        }
        let mut decided = self.decided.subscribe();
        while !has() && self.ask(name) {
            // The sender is part of this.
            let _ = decided.changed().await;
        }
    }

    /// Asks for a certificate, unless that was done a moment ago; `false` where there will be none.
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
        if asked.len() >= NAMES || self.wanted.try_send(name.to_owned()).is_err() {
            return false;
        }
        asked.insert(name.to_owned(), (Instant::now(), false));
        true
    }

    fn asked(&self) -> MutexGuard<'_, BTreeMap<String, (Instant, bool)>> {
        self.asked.locked()
    }
}

/// Names that wait to be asked for: clients may make them up.
const WAITING: usize = 64;
/// Names that are remembered.
const NAMES: usize = 10_000;
/// For how long a name is not asked for again.
const REMEMBERED: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_handshake_waits_for_a_decision_and_no_longer() {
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
