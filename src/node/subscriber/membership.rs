//! Tracks which orchestrators belong to this node's cluster.
//!
//! The engine checks each `Welcome`. If the orchestrator belongs to another cluster, the engine
//! closes the stream without sending anything after its `Hello`. A second outgoing message
//! therefore shows that the engine has accepted the orchestrator. Writes are only forwarded to an
//! orchestrator whose stream is open and accepted, which keeps them out of other clusters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use tokio::sync::watch;
use tradewind_replication::times::TIMES;

/// Records which orchestrator the node follows, and which belong to another cluster.
#[derive(Clone)]
pub(crate) struct Membership {
    states: Arc<watch::Sender<BTreeMap<String, OrchestratorState>>>,
}

/// What the latest stream has shown about an orchestrator. A stream that is still opening has shown
/// nothing yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OrchestratorState {
    /// The stream is open, and the engine has accepted the orchestrator.
    Followed,
    /// The orchestrator belongs to another cluster.
    Foreign,
}

/// An orchestrator to open a stream to.
pub(crate) struct OrchestratorUrl {
    url: String,
    membership: Membership,
}

/// Tracks whether the orchestrator has answered a stream, and whether the engine has accepted it.
/// When the stream ends, dropping this records whether the orchestrator belongs to another cluster.
pub(super) struct HandshakeProgress {
    orchestrator: OrchestratorUrl,
    answered: AtomicBool,
    accepted: AtomicBool,
}

impl Membership {
    pub(super) fn new() -> Membership {
        Membership { states: Arc::new(watch::Sender::new(BTreeMap::new())) }
    }

    pub(super) fn at(&self, url: &str) -> OrchestratorUrl {
        OrchestratorUrl { url: url.to_owned(), membership: self.clone() }
    }

    /// Returns the `urls` that are not known to belong to another cluster.
    pub(super) fn candidates(&self, urls: &[Arc<str>]) -> Vec<Arc<str>> {
        let states = self.states.borrow();
        let is_foreign = |url: &str| states.get(url) == Some(&OrchestratorState::Foreign);
        urls.iter().filter(|url| !is_foreign(url)).cloned().collect()
    }

    /// The orchestrator that the node follows now.
    pub(super) fn followed(&self) -> Option<String> {
        followed_in(&self.states.borrow())
    }

    /// Returns the orchestrator that the node follows, and waits for a stream if there is none.
    /// Gives up after `TIMES.next_stream`, or once all `urls` are known to belong to another
    /// cluster.
    pub(super) async fn next_followed(&self, urls: &[Arc<str>]) -> Option<String> {
        let mut states = self.states.subscribe();
        let is_decided = |states: &BTreeMap<String, OrchestratorState>| {
            followed_in(states).is_some()
                || urls.iter().all(|url| states.get(&**url) == Some(&OrchestratorState::Foreign))
        };

        let decided = tokio::time::timeout(TIMES.next_stream, states.wait_for(is_decided)).await;
        decided.ok()?.ok().and_then(|states| followed_in(&states))
    }

    fn set(&self, url: &str, state: Option<OrchestratorState>) {
        self.states.send_modify(|states| {
            match state {
                Some(state) => states.insert(url.to_owned(), state),
                None => states.remove(url),
            };
        });
    }
}

fn followed_in(states: &BTreeMap<String, OrchestratorState>) -> Option<String> {
    let mut all = states.iter();
    all.find(|(_, state)| **state == OrchestratorState::Followed).map(|(url, _)| url.clone())
}

impl OrchestratorUrl {
    pub(crate) fn as_str(&self) -> &str {
        &self.url
    }
}

impl HandshakeProgress {
    pub(super) fn new(orchestrator: OrchestratorUrl) -> HandshakeProgress {
        HandshakeProgress {
            orchestrator,
            answered: AtomicBool::default(),
            accepted: AtomicBool::default(),
        }
    }

    /// Records that the orchestrator has named its cluster.
    pub(super) fn answered(&self) {
        self.answered.store(true, Relaxed);
    }

    /// Records that the engine has accepted the orchestrator.
    pub(super) fn accepted(&self) {
        let was_accepted = self.accepted.swap(true, Relaxed);
        if !was_accepted {
            self.set(Some(OrchestratorState::Followed));
        }
    }

    fn set(&self, state: Option<OrchestratorState>) {
        let OrchestratorUrl { url, membership } = &self.orchestrator;
        membership.set(url, state);
    }
}

impl Drop for HandshakeProgress {
    fn drop(&mut self) {
        let is_foreign = *self.answered.get_mut() && !*self.accepted.get_mut();
        self.set(is_foreign.then_some(OrchestratorState::Foreign));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn writes_go_only_to_accepted_orchestrator() {
        let membership = Membership::new();
        let urls = ["http://a:1", "http://b:2"].map(Arc::from);
        let [a, b] = urls.clone();
        assert_eq!(membership.candidates(&urls), urls);
        assert_eq!(membership.next_followed(&urls).await, None, "no stream was opened");

        let foreign = HandshakeProgress::new(membership.at(&a));
        foreign.answered();
        drop(foreign);
        assert_eq!(membership.candidates(&urls), urls[1..]);
        assert_eq!(membership.next_followed(&[a]).await, None);

        let followed = HandshakeProgress::new(membership.at(&b));
        followed.answered();
        assert_eq!(membership.followed(), None, "the engine has not accepted it");
        let waiting = membership.next_followed(&urls);
        let opening = async { followed.accepted() };
        assert_eq!(tokio::join!(waiting, opening).0.as_deref(), Some(&*b));
        assert_eq!(membership.followed().as_deref(), Some(&*b));
        drop(followed);
        assert_eq!(membership.next_followed(&urls).await, None, "its stream has ended");
    }
}
