//! The body of a request to an HTTP/2 target, kept so that a failed request can be sent again.
//!
//! hyper owns the bodies that it sends, and drops them when a stream fails. So this module owns the
//! body and gives hyper a handle to it. It also finds out which of hyper's tasks sends the body, to
//! cancel it.

use std::cell::{Cell, OnceCell, RefCell};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::rt::Executor;
use tokio::task::{AbortHandle, JoinHandle, spawn_local};
use tokio::time::Instant;

use super::writer::{Corked, Writer};
use crate::transport::body::{BodyError, BodyTimeouts, Progress, RequestBody};
use crate::transport::flow_control::streams::StreamWindow;
use crate::transport::replay::Replay;
use crate::transport::reused_timer::Timer;

/// A request's body while it is sent. Its last piece, once h2 has it, cannot be cancelled:
/// `Multiplexed` stops reusing a connection that does not send it.
pub(super) struct Upload {
    progress: Rc<Progress>,
    /// `None` once it is not sent any more.
    body: RefCell<Option<RequestBody>>,
    /// The sent part; `None` once the target has responded, or where it is too large to keep.
    sent: RefCell<Option<Replay>>,
    /// Whether hyper has dropped its handle.
    dropped: Cell<bool>,
    /// The task that sends the body; `None` where hyper sent it at once, or has not begun.
    task: RefCell<Option<JoinHandle<()>>>,
    /// Whether its exchange was dropped.
    cancelled: Cell<bool>,
}

/// A request's body as hyper sends it, with the window of the response. hyper calls `is_end_stream`
/// just before it hands the head to h2, which is when the request gets its stream.
pub(super) enum Outgoing {
    Empty(RequestBody, Tasks, Rc<StreamWindow>),
    Body(Handle),
}

/// hyper's handle to a body. It registers the body with the executor, whose next task sends it.
pub(super) struct Handle {
    upload: Rc<Upload>,
    tasks: Tasks,
    window: Rc<StreamWindow>,
    registered: Cell<bool>,
    /// Whether h2 has encoded the head of its request.
    head_encoded: Cell<bool>,
}

/// Starts hyper's tasks on this thread. The first one drives the connection. Each later one sends
/// the body that was registered last: hyper calls `is_end_stream` on a body, sends the available
/// part, and starts the task before it handles another request.
#[derive(Clone, Default)]
pub(super) struct Tasks(Rc<TaskState>);

#[derive(Default)]
struct TaskState {
    connection: OnceCell<AbortHandle>,
    writer: Rc<Writer>,
    next: RefCell<Option<Rc<Upload>>>,
}

impl Upload {
    fn of(body: RequestBody) -> Upload {
        Upload {
            progress: body.progress().clone(),
            sent: RefCell::new(Some(Replay::of(&body))),
            body: RefCell::new(Some(body)),
            dropped: Cell::new(false),
            task: RefCell::default(),
            cancelled: Cell::new(false),
        }
    }

    pub(super) fn is_in_progress(&self) -> bool {
        self.task.borrow().as_ref().is_some_and(|task| !task.is_finished())
    }

    /// Drops the sent part once the target has responded: the request is never sent again.
    pub(super) fn forget_sent(&self) {
        self.sent.take();
        if self.dropped.get() {
            self.body.take();
        }
    }

    /// Returns the complete body of a request that is sent again; `None` where the sent part
    /// was too large.
    pub(super) fn take_back(&self) -> Option<RequestBody> {
        let (sent, body) = (self.sent.take(), self.body.take());
        self.cancel();
        Some(body?.repeated(sent?))
    }

    /// Returns once the body is sent or has timed out.
    pub(super) async fn sent(&self, timeouts: BodyTimeouts) {
        let since = Instant::now();
        let deadline = || timeouts.deadline(since.max(self.progress.moved()));
        let mut timer = Timer::new(deadline());
        poll_fn(|cx| {
            let mut task = self.task.borrow_mut();
            if task.as_mut().is_none_or(|task| Pin::new(task).poll(cx).is_ready()) {
                *task = None;
                return Poll::Ready(());
            }
            if self.progress.poll_evicted(true, cx).is_ready() {
                return Poll::Ready(());
            }
            timer.poll_passed(deadline, cx)
        })
        .await;
    }

    /// Cancels the upload. Without its task and the response, hyper resets the stream.
    pub(super) fn cancel(&self) {
        self.cancelled.set(true);
        self.sent.take();
        self.body.take();
        if let Some(task) = self.task.take() {
            task.abort();
        }
    }

    fn poll_frame(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut body = self.body.borrow_mut();
        // The task that polls was aborted, and is about to end.
        let Some(body) = body.as_mut() else { return Poll::Pending };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        let mut sent = self.sent.borrow_mut();
        if sent.as_mut().is_some_and(|sent| !sent.keep(&frame)) {
            *sent = None;
        }
        Poll::Ready(frame)
    }
}

impl Outgoing {
    /// Wraps a body for hyper; also returns its upload, unless it is empty.
    pub(super) fn of(
        body: RequestBody,
        tasks: &Tasks,
        window: Rc<StreamWindow>,
    ) -> (Outgoing, Option<Rc<Upload>>) {
        if body.is_end_stream() {
            return (Outgoing::Empty(body, tasks.clone(), window), None);
        }
        let upload = Rc::new(Upload::of(body));
        let handle = Handle {
            upload: upload.clone(),
            tasks: tasks.clone(),
            window,
            registered: Cell::new(false),
            head_encoded: Cell::new(false),
        };
        (Outgoing::Body(handle), Some(upload))
    }

    /// Returns the body of a request that hyper did not send.
    pub(super) fn into_unsent(self) -> Option<RequestBody> {
        match self {
            Outgoing::Empty(body, ..) => Some(body),
            Outgoing::Body(handle) => handle.upload.body.take(),
        }
    }
}

impl Body for Outgoing {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        match self.get_mut() {
            Outgoing::Empty(..) => Poll::Ready(None),
            Outgoing::Body(handle) => handle.poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        let handle = match self {
            Outgoing::Empty(_, tasks, window) => {
                window.request_sent();
                tasks.0.writer.encode_bodies();
                return true;
            }
            Outgoing::Body(handle) => handle,
        };
        handle.window.request_sent();
        let ended = handle.upload.body.borrow().as_ref().is_some_and(Body::is_end_stream);
        if !ended {
            handle.register();
        }
        ended
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Outgoing::Empty(body, ..) => body.size_hint(),
            Outgoing::Body(handle) => {
                let body = handle.upload.body.borrow();
                body.as_ref().map_or_else(SizeHint::default, Body::size_hint)
            }
        }
    }
}

impl Handle {
    fn poll_frame(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = ready!(self.upload.poll_frame(cx));
        let writer = &self.tasks.0.writer;
        if !self.head_encoded.replace(true) {
            writer.encode();
        }
        writer.has_body();
        Poll::Ready(frame)
    }

    /// Registers the body once; hyper calls `is_end_stream` again after each piece.
    fn register(&self) {
        if !self.registered.replace(true) {
            self.tasks.0.next.replace(Some(self.upload.clone()));
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.upload.dropped.set(true);
        if self.upload.sent.borrow().is_none() {
            self.upload.body.take();
        }
        // The body was sent at once, or never will be: no task follows.
        let mut next = self.tasks.0.next.borrow_mut();
        if next.as_ref().is_some_and(|upload| Rc::ptr_eq(upload, &self.upload)) {
            *next = None;
        }
    }
}

impl Tasks {
    /// The task that drives the connection, once it is started.
    pub(super) fn connection(&self) -> Option<AbortHandle> {
        self.0.connection.get().cloned()
    }

    /// Wraps the connection for hyper.
    pub(super) fn cork<T>(&self, connection: T) -> Corked<T> {
        self.0.writer.cork(connection)
    }
}

impl<F: Future<Output = ()> + 'static> Executor<F> for Tasks {
    fn execute(&self, task: F) {
        if self.0.connection.get().is_none() {
            let task = spawn_local(self.0.writer.run(task));
            self.0.connection.get_or_init(|| task.abort_handle());
            return;
        }
        // Boxed, because Tokio copies a task's future several times.
        let task = spawn_local(Box::pin(task));
        if let Some(upload) = self.0.next.take() {
            upload.task.replace(Some(task));
            if upload.cancelled.get() {
                upload.cancel();
            }
        }
    }
}
