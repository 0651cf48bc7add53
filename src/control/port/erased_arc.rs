//! An `Arc` for the large state of a server, which keeps its handlers quick to compile.
//!
//! The compiler proves `Send` and `Sync` anew for each layer of each handler, through all fields of
//! the state. With a plain `Arc`, that takes nearly a third of the compile time of a server's
//! crate. A trait object declares both traits, so the compiler need not look at the fields.

use std::borrow::Borrow;
use std::ops::Deref;
use std::sync::Arc;

/// A shared `T` that is reached through a trait object.
pub struct ErasedArc<T>(Arc<dyn Borrow<T> + Send + Sync>);

impl<T: Send + Sync + 'static> ErasedArc<T> {
    pub fn new(state: T) -> ErasedArc<T> {
        ErasedArc(Arc::new(state))
    }

    /// Returns a weak reference in the form of a function, which returns the state while a strong
    /// reference exists.
    pub fn downgrade(this: &Self) -> impl Fn() -> Option<ErasedArc<T>> + use<T> {
        let weak = Arc::downgrade(&this.0);
        move || weak.upgrade().map(ErasedArc)
    }
}

impl<T> Clone for ErasedArc<T> {
    fn clone(&self) -> Self {
        ErasedArc(self.0.clone())
    }
}

impl<T> Deref for ErasedArc<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (*self.0).borrow()
    }
}
