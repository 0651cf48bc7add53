//! Splices the body of a response from the target's socket to the client's.
//!
//! The bytes go into a pipe, and hyper gets a frame of as many placeholder bytes. hyper queues frames
//! without copying them, so the client's socket recognises a placeholder by its address when hyper
//! writes it, and sends the pipe's bytes instead.
//!
//! Invariant: the pipe holds one byte for each placeholder byte that hyper has not written.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::AsyncWrite;
use tokio::net::TcpStream;

use super::pipe::{PIPE_BYTES, Pipe, Pipes};
use crate::transport::outbox::Socket;

/// The buffer into which all placeholders point. A placeholder is a frame that hyper gets instead
/// of the bytes in a pipe, so its content is never read.
static PLACEHOLDERS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; PIPE_BYTES]);

/// The splicing state for the responses on a client's connection.
pub(crate) struct Downloads {
    pipes: Rc<Pipes>,
    /// The pipe with unsent response bytes. It is released as soon as it is empty.
    pipe: RefCell<Option<Pipe>>,
}

impl Downloads {
    pub(super) fn new(pipes: Rc<Pipes>) -> Downloads {
        Downloads { pipes, pipe: RefCell::default() }
    }

    /// Moves up to `left` received bytes into the pipe, and returns their placeholder, which must
    /// be given only to hyper. Returns `None` if the caller has to read the socket as usual.
    pub(crate) fn read(&self, from: &TcpStream, left: u64, cx: &mut Context<'_>) -> Option<Bytes> {
        let mut pipe = self.pipe.take().or_else(|| self.pipes.take())?;
        let moved = pipe.fill(from, left, cx);
        if pipe.bytes() > 0 {
            self.pipe.replace(Some(pipe));
        }
        (moved > 0).then(|| Bytes::from_static(&PLACEHOLDERS[..moved]))
    }

    /// Whether there are placeholders that hyper has not written.
    pub(crate) fn has_data(&self) -> bool {
        self.pipe.borrow().is_some()
    }

    /// Writes the slices before the first placeholder. If a placeholder comes first, sends its
    /// bytes from the pipe.
    pub(crate) fn poll_write(
        &self,
        to: &mut Socket,
        slices: &[IoSlice<'_>],
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        let is_placeholder = |slice: &IoSlice<'_>| {
            !slice.is_empty() && PLACEHOLDERS.as_ptr_range().contains(&slice.as_ptr())
        };
        let first = slices.iter().position(is_placeholder).unwrap_or(slices.len());
        let (before, rest) = slices.split_at(first);

        let mut held = self.pipe.borrow_mut();
        match (rest.first(), &mut *held) {
            (Some(placeholder), Some(pipe)) if before.iter().all(|slice| slice.is_empty()) => {
                ready!(to.poll_unsent(cx))?;
                let sent = ready!(pipe.poll_send(to, placeholder.len(), cx));
                if pipe.bytes() == 0 {
                    *held = None;
                }
                Poll::Ready(sent)
            }
            _ => Pin::new(to).poll_write_vectored(cx, before),
        }
    }
}
