//! Sends the rest of a request in a separate task, because many clients read the response only
//! after sending their whole request.
//!
//! This task writes to the connection while the response's reader reads from it. Dropping the
//! reader before the response is complete ends both. After a complete response, the upload gets its
//! own deadline and continues for as long as it makes progress.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use tokio::task::{AbortHandle, spawn_local};
use tokio::time::{Instant, sleep_until};

use super::connection::Http1Connection;
use crate::transport::bodies::body::BodyTimeouts;

/// A connection whose request is sent by a task.
pub(crate) struct Http1Upload {
    connection: Rc<RefCell<Box<Http1Connection>>>,
    sending: Sending,
}

/// A guard that aborts the sending task when dropped.
struct Sending(AbortHandle);

impl Http1Upload {
    /// Starts sending the rest of the request.
    pub(crate) fn begin(connection: Box<Http1Connection>) -> Http1Upload {
        let connection = Rc::new(RefCell::new(connection));
        let shared = connection.clone();
        let sending = spawn_local(async move {
            poll_fn(|cx| shared.borrow_mut().poll_send(cx)).await;
        });
        Http1Upload { connection, sending: Sending(sending.abort_handle()) }
    }

    /// Borrows the connection in order to read the response.
    pub(crate) fn with<R>(&self, read: impl FnOnce(&mut Http1Connection) -> R) -> R {
        read(&mut self.connection.borrow_mut())
    }

    /// Returns the connection if the whole request is sent.
    pub(crate) fn into_connection(self) -> Result<Box<Http1Connection>, Http1Upload> {
        let Http1Upload { connection, sending } = self;
        let connection = Rc::try_unwrap(connection).map(RefCell::into_inner);
        connection.map_err(|connection| Http1Upload { connection, sending })
    }

    /// Finishes sending the request after a complete response, and then drops the guard `counted`.
    /// A timeout closes the connection.
    pub(crate) fn finish_in_background(
        self,
        timeouts: BodyTimeouts,
        counted: impl Sized + 'static,
    ) {
        let Http1Upload { connection, sending } = self;
        // The new task takes over the sending.
        drop(sending);

        spawn_local(async move {
            let mut progress = connection.borrow().progress();
            let mut timer = pin!(sleep_until(timeouts.deadline(Instant::now())));

            // Send until the request is complete, the node needs its memory, or the timer fires.
            poll_fn(|cx| {
                let mut connection = connection.borrow_mut();
                if connection.poll_send(cx).is_ready() {
                    return Poll::Ready(());
                }
                if let Some(body) = connection.outgoing.body()
                    && body.progress().poll_evicted(false, cx).is_ready()
                {
                    return Poll::Ready(());
                }

                // Restart the idle timeout after progress.
                if progress != connection.progress() {
                    progress = connection.progress();
                    timer.as_mut().reset(timeouts.deadline(Instant::now()));
                }
                timer.as_mut().poll(cx)
            })
            .await;

            drop((connection, counted));
        });
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.0.abort();
    }
}
