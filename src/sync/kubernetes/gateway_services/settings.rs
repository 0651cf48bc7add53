//! The values of `--gateway-services` and `--gateway-ports`.

use std::collections::BTreeMap;
use std::str::FromStr;

use serde::Deserialize;
use serde_json::{Map, Value};
use tradewind_import::kubernetes::api::object::Object;
use tradewind_model::rule::ports::{PORTS_PER_NODE, is_port_name};

#[derive(Clone, Debug)]
pub struct GatewayServices {
    pub template: Template,
    pub ports: PortRange,
}

/// The settings that the Services of all Gateways share.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Template {
    /// The namespace of the nodes' Service.
    pub(crate) namespace: String,
    /// The name of the nodes' Service.
    pub(super) owner: String,
    #[serde(default)]
    pub(super) annotations: BTreeMap<String, String>,
    pub(super) spec: Map<String, Value>,
}

/// A range of named ports.
#[derive(Clone, Debug)]
pub struct PortRange {
    name: String,
    pub(super) count: usize,
}

impl Template {
    /// Whether an object of the chart may belong to the same Helm release as the nodes. An object
    /// without a release namespace may do so, because `helm template` does not record it.
    pub(crate) fn may_share_release_with(&self, object: &Object) -> bool {
        const RELEASE_LABEL: &str = "app.kubernetes.io/instance";
        let namespace = object.annotation("meta.helm.sh/release-namespace");
        self.selector()[RELEASE_LABEL].as_str() == object.label(RELEASE_LABEL)
            && namespace.is_none_or(|it| it == self.namespace)
    }

    /// The selector for the pods of the nodes.
    pub(super) fn selector(&self) -> &Value {
        self.spec.get("selector").unwrap_or(&Value::Null)
    }
}

impl PortRange {
    /// Returns the name by which rules refer to the port at `index`.
    pub(super) fn name(&self, index: usize) -> String {
        format!("{}-{index}", self.name)
    }
}

impl FromStr for PortRange {
    type Err = String;

    fn from_str(text: &str) -> Result<PortRange, String> {
        let range = text.split_once(':').and_then(|(name, count)| {
            let count = count.parse().ok().filter(|it| (1..=PORTS_PER_NODE).contains(it))?;
            Some(PortRange { name: name.to_owned(), count })
        });

        range.filter(|it| is_port_name(&it.name(it.count - 1))).ok_or_else(|| {
            format!(
                "expected NAME:SIZE, where NAME is a port range from the nodes' --port and SIZE is \
                 at most {PORTS_PER_NODE}, such as fra-gateway:128"
            )
        })
    }
}

impl FromStr for Template {
    type Err = String;

    fn from_str(text: &str) -> Result<Template, String> {
        let help = "see docs/guides/gateway-api.md#without-the-chart";
        let read: Template = serde_json::from_str(text).map_err(|why| format!("{why}; {help}"))?;
        if !read.spec.contains_key("selector") {
            return Err(format!("spec.selector is required and must select the node pods; {help}"));
        }
        Ok(read)
    }
}
