//! A change of an object's status, and how our conditions join those that it has.

use serde::Deserialize;
use serde_json::{Value, json};
use tradewind_import::kubernetes::Condition;
use tradewind_import::kubernetes::api::object::Object;
use tradewind_import::kubernetes::api::status::{Status, StatusCondition};

use super::resources::status_path;

/// A change of a status.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Patch {
    pub(super) path: String,
    /// Distinguishes the object from an earlier one with the same name.
    pub(super) uid: String,
    /// The `resourceVersion` that it was computed from.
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

    /// Whether an earlier role, or an earlier version of the Gateway API, may refuse it.
    pub(super) fn is_optional(&self) -> bool {
        ["ancestors", "supportedFeatures"].iter().any(|key| self.status.get(key).is_some())
            || self.path.contains("/listenersets/")
    }
}

/// Whether some of the patches are for this object, and each of those describes its whole status.
pub(super) fn are_applied<'a>(patches: impl Iterator<Item = &'a Patch>, object: &Object) -> bool {
    let mut own = patches.filter(|it| object.metadata.uid.as_ref() == Some(&it.uid)).peekable();
    own.peek().is_some()
        && own.all(|it| Status::deserialize(&it.status).is_ok_and(|it| it == object.status))
}

/// The patch that gives an object these conditions, unless it has them.
pub(super) fn conditions_patch(
    object: &Object,
    ours: &[(&str, Condition)],
    now: &str,
) -> Option<Patch> {
    let conditions = merged(object, &object.status.conditions, ours, now);
    (conditions != object.status.conditions)
        .then(|| Patch::of(object, json!({ "conditions": conditions })))
}

/// The conditions of a status, with ours in place of those of the same type. The controllers of
/// policies add conditions of other types. A condition keeps its time while its state is the same.
pub(super) fn merged(
    object: &Object,
    held: &[StatusCondition],
    ours: &[(&str, Condition)],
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
