//! A value that goes back to its owner when it is dropped.
//!
//! The body of a request reads a stream of HTTP/2 or HTTP/3, and may be dropped anywhere on its way
//! to a target. The task that serves the stream then decides what happens to the unread rest.

use std::ops::{Deref, DerefMut};

use tokio::sync::oneshot;

/// Holds a value, and sends it back to its owner on drop.
pub(crate) struct Lent<T> {
    /// The lent value, which is `None` only during the drop.
    value: Option<T>,
    owner: Option<oneshot::Sender<T>>,
}

/// Receives the value when its `Lent` is dropped. If this receiver is gone by then, the value is
/// dropped too.
pub(crate) type Returned<T> = oneshot::Receiver<T>;

impl<T> Lent<T> {
    pub(crate) fn new(value: T) -> (Lent<T>, Returned<T>) {
        let (owner, returned) = oneshot::channel();
        (Lent { value: Some(value), owner: Some(owner) }, returned)
    }

    /// Wraps a value that the owner does not want back.
    pub(crate) fn for_good(value: T) -> Lent<T> {
        Lent { value: Some(value), owner: None }
    }
}

impl<T> Deref for Lent<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect("only the drop takes the value")
    }
}

impl<T> DerefMut for Lent<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.value.as_mut().expect("only the drop takes the value")
    }
}

impl<T> Drop for Lent<T> {
    fn drop(&mut self) {
        if let (Some(owner), Some(value)) = (self.owner.take(), self.value.take()) {
            // Sending fails if the owner has dropped the receiver.
            let _ = owner.send(value);
        }
    }
}
