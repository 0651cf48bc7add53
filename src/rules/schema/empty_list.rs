//! Warnings about empty lists in settings that a rule inherits from its sites.
//!
//! Protobuf cannot distinguish an empty list from a missing one, so an empty list does not override
//! the site's list.

use std::fmt;

use tradewind_model::ids::RuleId;
use tradewind_model::rule::{Retry, Rule};

use crate::schema::tree::Tree;

/// An empty list under `retry`. It is displayed as a warning that says what to write.
#[derive(Debug)]
pub struct EmptyList {
    pub rule: RuleId,
    field: &'static InheritedList,
}

#[derive(Debug)]
struct InheritedList {
    key: &'static str,
    is_set: fn(&Retry) -> bool,
    remedy: &'static str,
}

/// The lists under `retry` that a rule inherits from its sites. `retry.on` is left out, because an
/// empty list there is an error.
static FIELDS: [InheritedList; 2] = [
    InheritedList {
        key: "methods",
        is_set: |it| !it.methods.is_empty(),
        remedy: "use `methods: [GET]` to retry only the default methods",
    },
    InheritedList {
        key: "grpcStatuses",
        is_set: |it| !it.grpc_statuses.is_empty(),
        remedy: "use `attempts: 1` instead to disable retries",
    },
];

impl EmptyList {
    /// Finds the empty lists in the data of a rule.
    pub(crate) fn all(rule: &RuleId, data: &Tree) -> impl Iterator<Item = EmptyList> {
        let retry = data.get("retry");
        let is_empty = move |field: &&InheritedList| {
            let list = retry.and_then(|retry| retry.get(field.key));
            matches!(list, Some(Tree::List(items)) if items.is_empty())
        };
        FIELDS.iter().filter(is_empty).map(|field| EmptyList { rule: rule.clone(), field })
    }

    /// Whether the site has entries in the list that the rule left empty.
    pub fn is_set_by(&self, site: &Rule) -> bool {
        (self.field.is_set)(&site.retry)
    }

    /// The problem and its remedy. `site` describes the site whose list applies.
    pub fn message(&self, site: &str) -> String {
        let EmptyList { rule, field: InheritedList { key, remedy, .. } } = self;
        format!(
            "{rule}: an empty retry.{key} list does not override the list inherited from \
             {site}; {remedy}"
        )
    }
}

impl fmt::Display for EmptyList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message("a site"))
    }
}
