//! One request that changes a Service. It fails if the Service has changed since it was read.

use serde_json::{Value, json};
use tradewind_import::kubernetes::api::object::Service;

use crate::kubernetes::resources::object_path;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ServiceChange {
    /// Server-side apply: it creates the Service, or replaces the fields that `sync` has written.
    Apply { path: String, manifest: Value },
    /// A merge patch: it replaces whole lists, including the entries of other field managers.
    Merge { path: String, patch: Value },
}

impl ServiceChange {
    pub(super) fn apply(held: Option<&Service>, mut manifest: Value) -> ServiceChange {
        let metadata = &mut manifest["metadata"];
        if let Some(held) = held {
            metadata["resourceVersion"] = json!(held.metadata.resource_version);
        }

        let text = |key: &str| metadata[key].as_str().unwrap_or_default().to_owned();
        let path = object_path(&("Service".to_owned(), text("namespace"), text("name")));
        ServiceChange::Apply { path, manifest }
    }

    pub(super) fn merge(held: &Service, mut patch: Value) -> ServiceChange {
        patch["metadata"]["resourceVersion"] = json!(held.metadata.resource_version);
        ServiceChange::Merge { path: object_path(&held.key), patch }
    }
}
