//! The route of a request, which is replaced if the request waits for a target.

use std::cell::OnceCell;
use std::sync::Arc;

use crate::routes::active::ActiveRoute;

/// A replaceable route. Earlier routes are kept, so that readers can borrow the latest route
/// without a guard.
#[derive(Default)]
pub(super) struct RouteCell {
    route: OnceCell<Arc<ActiveRoute>>,
    successor: OnceCell<Box<RouteCell>>,
}

impl RouteCell {
    #[inline]
    pub(super) fn get(&self) -> Option<&Arc<ActiveRoute>> {
        self.latest().route.get()
    }

    /// Sets the first route. Later calls are ignored.
    #[inline]
    pub(super) fn set(&self, route: Arc<ActiveRoute>) {
        self.route.get_or_init(|| route);
    }

    pub(super) fn replace(&self, route: Arc<ActiveRoute>) {
        self.latest().successor.get_or_init(Box::default).set(route);
    }

    pub(super) fn is_replaced(&self) -> bool {
        self.successor.get().is_some()
    }

    #[inline]
    fn latest(&self) -> &RouteCell {
        let mut latest = self;
        while let Some(successor) = latest.successor.get() {
            latest = successor;
        }
        latest
    }
}
