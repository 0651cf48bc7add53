//! One source of authentication data, such as a password file or the keys of an issuer.
//!
//! Requests read an `AuthSource`, and a task of the control side writes to its `Publisher`. A
//! request waits only for a load that is in progress, and for `LOAD_WAIT` at most. No traffic
//! thread reads a file or fetches a URL.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};
use tradewind_model::lock::Locked;
use tradewind_model::login::AuthFault;

/// How long requests and a starting node wait for a load, measured from the start of that load.
pub(crate) const LOAD_WAIT: Duration = Duration::from_secs(3);
/// The minimum time between two reloads that requests trigger. It is needed because any client can
/// trigger one, with a token that names an unknown key.
pub(crate) const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// The reading side of a password file or key set that is loaded in the background.
#[derive(Debug)]
pub struct AuthSource<T> {
    state: watch::Receiver<State<T>>,
    first_load: RequestedLoad,
    last_reload: Mutex<Option<RequestedLoad>>,
    reloads: mpsc::Sender<()>,
}

/// Publishes the results of loads to the `AuthSource` that was created with it.
pub struct Publisher<T> {
    state: watch::Sender<State<T>>,
    reloads: mpsc::Receiver<()>,
}

/// The kind of a source's fault, and a description of its cause.
pub type Fault = (AuthFault, String);

#[derive(Debug)]
struct State<T> {
    /// The number of loads that have ended, with or without success.
    loads: u64,
    content: Option<Arc<T>>,
    fault: Option<Fault>,
}

#[derive(Clone, Copy, Debug)]
struct RequestedLoad {
    requested: Instant,
    loads_before: u64,
}

impl<T> AuthSource<T> {
    /// A source whose first load begins now.
    pub fn new() -> (AuthSource<T>, Publisher<T>) {
        let (sender, state) = watch::channel(State { loads: 0, content: None, fault: None });
        let (reloads, receiver) = mpsc::channel(1);
        let first_load = RequestedLoad { requested: Instant::now(), loads_before: 0 };
        let source = AuthSource { state, first_load, last_reload: Mutex::default(), reloads };
        (source, Publisher { state: sender, reloads: receiver })
    }

    /// The content, or `None` if it could not be loaded. Waits for the first load.
    pub async fn content(&self) -> Option<Arc<T>> {
        self.content_after(self.first_load).await
    }

    /// Requests another load and waits for it. Callers within `RELOAD_INTERVAL` share one load.
    pub async fn reload(&self) -> Option<Arc<T>> {
        let load = {
            let mut last = self.last_reload.locked();
            last.take_if(|load| load.requested.elapsed() >= RELOAD_INTERVAL);
            *last.get_or_insert_with(|| {
                let loads_before = self.state.borrow().loads;
                // An error is harmless: a full channel already holds a request, and a closed one
                // means that the node is shutting down.
                let _ = self.reloads.try_send(());
                RequestedLoad { requested: Instant::now(), loads_before }
            })
        };

        self.content_after(load).await
    }

    /// Whether requests still wait for the first load.
    pub(crate) fn is_loading(&self) -> bool {
        self.state.borrow().loads == 0 && self.first_load.requested.elapsed() < LOAD_WAIT
    }

    /// Whether the source has no content, and requests no longer wait for its first load.
    pub(crate) fn is_missing(&self) -> bool {
        let is_empty = self.state.borrow().content.is_none();
        is_empty && !self.is_loading()
    }

    /// The fault of the last load, if it had one.
    pub fn fault(&self) -> Option<Fault> {
        self.state.borrow().fault.clone()
    }

    async fn content_after(&self, load: RequestedLoad) -> Option<Arc<T>> {
        let has_ended = |state: &State<T>| state.loads > load.loads_before;
        let is_pending = !has_ended(&self.state.borrow());
        if is_pending {
            let mut state = self.state.clone();
            // On a timeout, the current content is used.
            let _ = timeout_at(load.requested + LOAD_WAIT, state.wait_for(has_ended)).await;
        }
        self.state.borrow().content.clone()
    }
}

impl<T> Publisher<T> {
    /// The content that requests use now.
    pub fn content(&self) -> Option<Arc<T>> {
        self.state.borrow().content.clone()
    }

    /// Publishes the result of a load. Returns the fault of the previous load.
    pub fn publish(&self, content: Option<Arc<T>>, fault: Option<Fault>) -> Option<Fault> {
        let loads = self.state.borrow().loads + 1;
        self.state.send_replace(State { loads, content, fault }).fault
    }

    /// Ends a load that has found no change.
    pub fn confirm(&self) {
        self.state.send_modify(|state| state.loads += 1);
    }

    /// Waits until `pause` has passed or a request asks for a load. Returns false as soon as no rule
    /// uses the source any more.
    pub async fn next_load(&mut self, pause: Duration) -> bool {
        !matches!(tokio::time::timeout(pause, self.reloads.recv()).await, Ok(None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_hours(1);

    /// Publishes the number of each load, which takes `time`.
    fn counting(time: Duration) -> AuthSource<u32> {
        let (source, mut publisher) = AuthSource::new();
        tokio::spawn(async move {
            for number in 1.. {
                tokio::time::sleep(time).await;
                publisher.publish(Some(Arc::new(number)), None);
                if !publisher.next_load(HOUR).await {
                    return;
                }
            }
        });
        source
    }

    #[tokio::test(start_paused = true)]
    async fn request_waits_for_initial_auth_load_until_timeout() {
        let (quick, slow) = (counting(LOAD_WAIT / 2), counting(LOAD_WAIT * 3));
        let started = Instant::now();
        assert!(quick.is_loading());
        assert_eq!(quick.content().await.as_deref(), Some(&1));
        assert!(!quick.is_loading() && slow.is_loading());
        for _ in 0..3 {
            assert_eq!(slow.content().await, None);
            assert_eq!(started.elapsed(), LOAD_WAIT);
        }
        assert!(!slow.is_loading());
        tokio::time::sleep(LOAD_WAIT * 3).await;
        assert_eq!(slow.content().await.as_deref(), Some(&1));
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_requests_share_one_auth_reload() {
        let source = counting(Duration::from_millis(300));
        source.content().await;
        let (first, second) = tokio::join!(source.reload(), source.reload());
        assert_eq!([first.as_deref(), second.as_deref()], [Some(&2); 2]);
        let reloaded = Instant::now();
        assert_eq!(source.reload().await.as_deref(), Some(&2));
        assert_eq!(reloaded.elapsed(), Duration::ZERO, "nobody waits for a later interval");
        tokio::time::sleep(RELOAD_INTERVAL).await;
        assert_eq!(source.reload().await.as_deref(), Some(&3));
    }

    #[tokio::test(start_paused = true)]
    async fn auth_loader_stops_when_source_is_dropped() {
        let (source, mut publisher) = AuthSource::<u32>::new();
        assert!(publisher.next_load(HOUR).await);
        drop(source);
        assert!(!publisher.next_load(HOUR).await);
    }
}
