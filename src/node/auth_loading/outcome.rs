//! Publishes the result of loading users or keys. A fault is logged only when it changes.

use std::sync::Arc;

use tradewind_model::login::AuthFault;
use tradewind_proxy::routes::source::{Fault, Publisher};

/// The result of a load: the users or keys for requests to use, and any fault.
pub(super) struct LoadOutcome<T> {
    pub(super) content: Option<Arc<T>>,
    pub(super) fault: Option<Fault>,
}

impl<T> LoadOutcome<T> {
    pub(super) fn loaded(content: T) -> LoadOutcome<T> {
        LoadOutcome { content: Some(Arc::new(content)), fault: None }
    }

    pub(super) fn failed(fault: AuthFault, cause: impl ToString) -> LoadOutcome<T> {
        LoadOutcome { content: None, fault: Some((fault, cause.to_string())) }
    }

    /// Publishes the result, and logs a change of the fault. `source` is the path or URL for the
    /// log.
    pub(super) fn publish(self, source: &str, publisher: &Publisher<T>) {
        let before = publisher.publish(self.content, self.fault.clone());
        match self.fault {
            fault if fault == before => {}
            None => tracing::info!(source, "authentication source has recovered"),
            Some((fault, why)) => {
                let what = fault.consequence();
                let next = fault.next_step();
                tracing::warn!(source, why, "authentication: {what}; {next}");
            }
        }
    }
}
