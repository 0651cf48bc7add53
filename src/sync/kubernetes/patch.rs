//! Patches for the status of an object, and the merging of new conditions into existing ones.

use serde::Deserialize;
use serde_json::{Value, json};
use tradewind_import::kubernetes::RouteCondition;
use tradewind_import::kubernetes::api::object::Object;
use tradewind_import::kubernetes::api::status::{Status, StatusCondition};

use super::resources::status_path;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Patch {
    pub(super) path: String,
    /// The UID, which distinguishes the object from an earlier object of the same name.
    pub(super) uid: String,
    /// The `resourceVersion` from which the patch was computed.
    pub(super) version: Option<String>,
    pub(super) status: Value,
}

impl Patch {
    pub(super) fn of(object: &Object, status: Value) -> Patch {
        Patch {
            path: status_path(object),
            uid: object.metadata.uid.clone().unwrap_or_default(),
            version: object.metadata.resource_version.clone(),
            status,
        }
    }

    /// Whether the patch may be refused because the RBAC role lacks a permission, or because the
    /// cluster has an earlier version of the Gateway API.
    pub(super) fn is_optional(&self) -> bool {
        ["ancestors", "supportedFeatures"].iter().any(|key| self.status.get(key).is_some())
            || self.path.contains("/listenersets/")
    }
}

/// Whether the object has at least one patch, and each of its patches equals its current status.
pub(super) fn are_applied<'a>(patches: impl Iterator<Item = &'a Patch>, object: &Object) -> bool {
    let mut own = patches.filter(|it| object.metadata.uid.as_ref() == Some(&it.uid)).peekable();
    own.peek().is_some()
        && own.all(|it| Status::deserialize(&it.status).is_ok_and(|it| it == object.status))
}

/// Returns the patch that sets these conditions, or `None` if the object already has them.
pub(super) fn conditions_patch(
    object: &Object,
    ours: &[(&str, RouteCondition)],
    now: &str,
) -> Option<Patch> {
    let conditions = merged(object, &object.status.conditions, ours, now);
    (conditions != object.status.conditions)
        .then(|| Patch::of(object, json!({ "conditions": conditions })))
}

/// Merges `ours` into the existing conditions, replacing conditions of the same type. Other types
/// are kept, because policy controllers add their own. The transition time changes only if the
/// status changes.
pub(super) fn merged(
    object: &Object,
    held: &[StatusCondition],
    ours: &[(&str, RouteCondition)],
    now: &str,
) -> Vec<StatusCondition> {
    let mut conditions = held.to_vec();
    for (kind, state) in ours {
        let status = if state.holds { "True" } else { "False" };
        let same = held.iter().find(|known| known.r#type == *kind && known.status == status);
        let condition = StatusCondition {
            r#type: (*kind).to_owned(),
            status: status.to_owned(),
            reason: state.reason.to_owned(),
            message: state.message.clone(),
            observed_generation: object.metadata.generation,
            last_transition_time: same.map_or(now, |it| &it.last_transition_time).to_owned(),
        };

        match conditions.iter_mut().find(|known| known.r#type == *kind) {
            Some(known) => *known = condition,
            None => conditions.push(condition),
        }
    }
    conditions
}
