//! How objects refer to others: by name, or by labels.

use serde_json::{Map, Value};

strict! {
    pub struct ObjectReference {
        pub group: String,
        pub kind: Option<String>,
        pub namespace: Option<String>,
        pub name: Option<String>,
        pub section_name: Option<String>,
    }

    pub struct LabelSelector {
        pub match_labels: Map<String, Value>,
        pub match_expressions: Vec<LabelSelectorRequirement>,
    }

    pub struct LabelSelectorRequirement {
        pub key: Option<String>,
        pub operator: String,
        pub values: Option<Vec<Value>>,
    }
}

impl ObjectReference {
    pub(crate) fn has_kind(&self, kind: &str) -> bool {
        self.kind.as_deref() == Some(kind)
    }

    pub(crate) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }
}
