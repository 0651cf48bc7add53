//! Opens connections to relays in tasks of their own, independent of the requests that need them.
//!
//! A handshake with another region takes several round trips, and only one runs at a time. It is
//! started by the request that has waited longest and will time out first. If that timeout
//! cancelled the handshake, a queue of requests might never get a connection.

use std::rc::Rc;
use std::time::Duration;

use tokio::sync::{OwnedMutexGuard, oneshot};
use tokio::task::spawn_local;

use super::{ConnectionPool, Endpoint, Lease};
use crate::transport::failure::RequestFailure;
use crate::upstream::sharing::Usage;

/// How long a handshake continues while no request waits for its result.
const ABANDONED_TIMEOUT: Duration = Duration::from_secs(3);

type OpenResult = Result<(Lease, Option<Duration>), RequestFailure>;

impl ConnectionPool {
    /// Opens a connection that joins the pool even if this future is dropped. The lock `opening` is
    /// held until the handshake ends.
    pub(super) async fn open_in_background(
        self: &Rc<Self>,
        to: &Endpoint,
        opening: OwnedMutexGuard<()>,
    ) -> OpenResult {
        self.spawn_open(to, opening).await.unwrap_or(Err(RequestFailure::ConnectRefused))
    }

    /// Opens a connection before a request needs it, unless one is being opened. Otherwise long
    /// downloads that use all streams would cost the next request a handshake.
    pub(super) fn open_ahead(self: &Rc<Self>, to: &Endpoint) {
        let opening = self.shared.borrow_mut().entry(to.clone()).or_default().opening.clone();
        if let Ok(opening) = opening.try_lock_owned() {
            // Ignore the result. After a failure, the next request opens a connection itself and
            // reports its error.
            drop(self.spawn_open(to, opening));
        }
    }

    fn spawn_open(
        self: &Rc<Self>,
        to: &Endpoint,
        opening: OwnedMutexGuard<()>,
    ) -> oneshot::Receiver<OpenResult> {
        let (mut tx, rx) = oneshot::channel();

        let pool = self.clone();
        let to = to.clone();
        spawn_local(async move {
            let abandoned = async {
                tx.closed().await;
                tokio::time::sleep(ABANDONED_TIMEOUT).await;
            };
            let opened = tokio::select! {
                opened = pool.open_new(&to, false, Usage::Shared) => opened,
                () = abandoned => return,
            };

            // If no request is waiting any more, the connection simply stays in the pool.
            let _ = tx.send(opened);
            drop(opening);
        });

        rx
    }
}
