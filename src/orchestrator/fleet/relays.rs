//! Sends every node the addresses of the relays of other regions.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tradewind_monitor::relays::AnnouncedRelays;

/// Publishes the current relays of the fleet to the streams of nodes.
pub(crate) struct RelayAnnouncements(watch::Sender<Arc<AnnouncedRelays>>);

impl Default for RelayAnnouncements {
    fn default() -> RelayAnnouncements {
        RelayAnnouncements(watch::Sender::new(Arc::default()))
    }
}

impl RelayAnnouncements {
    /// Subscribes to the relays. If there are any, the receiver sees them as its first change.
    pub(crate) fn listen(&self) -> watch::Receiver<Arc<AnnouncedRelays>> {
        let mut listening = self.0.subscribe();
        if **listening.borrow() != AnnouncedRelays::default() {
            listening.mark_changed();
        }
        listening
    }
}

/// Polls `announced` for the current relays and publishes changes, until the orchestrator stops.
pub(crate) async fn run(
    known_relays: Arc<RelayAnnouncements>,
    announced: impl Fn() -> AnnouncedRelays,
    stopping: CancellationToken,
) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = stopping.cancelled() => return,
        }

        let relays = announced();
        known_relays.0.send_if_modified(|known| {
            let is_news = **known != relays;
            if is_news {
                *known = Arc::new(relays);
            }
            is_news
        });
    }
}

/// How often the relays are checked for changes. All changes within one interval are announced
/// together.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
