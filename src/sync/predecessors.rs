//! `--after-pods`: a new replica waits until the replicas that it replaces have ended.
//!
//! Two releases, or two sets of flags, translate the same objects differently, and would undo each
//! other's rules. The old replicas keep the rules current until Kubernetes ends them.

use std::str::FromStr;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tradewind_import::kubernetes::api::object::{Object, ObjectList};
use tradewind_model::ids::NodeId;

use super::api::Api;

/// How often the old pods are listed. The rules are not updated for up to this long after the last
/// pod has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The pods of one namespace that match a label selector.
#[derive(Clone, Debug)]
pub struct PredecessorPods {
    path: String,
}

impl PredecessorPods {
    /// Waits until none of the pods is ready.
    ///
    /// Gives up if the pods cannot be listed. Old and new replicas may then undo each other's rules
    /// for a while, which is better than leaving the rules without updates.
    pub async fn wait(&self, api: &Api) {
        let mut has_logged = false;
        loop {
            match api.get::<ObjectList>(&self.path).await {
                Ok(pods) if pods.objects("Pod").iter().any(|pod| is_ready(pod)) => {}
                Ok(_) => return,
                Err(refused) => {
                    tracing::warn!(why = refused.why, "failed to list pods; ignoring --after-pods");
                    return;
                }
            }

            if !has_logged {
                has_logged = true;
                tracing::info!("waiting for the pods selected by --after-pods to terminate");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl FromStr for PredecessorPods {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<PredecessorPods, &'static str> {
        let (namespace, selector) = text.split_once('/').unwrap_or_default();
        // Validate the namespace as the name of a node, which has the same syntax.
        if NodeId::parse(namespace).is_none() || selector.is_empty() {
            return Err(
                "expected a namespace and a label selector, such as edge/app=sync,version!=2",
            );
        }

        let selector = utf8_percent_encode(selector, NON_ALPHANUMERIC);
        let path = format!("/api/v1/namespaces/{namespace}/pods?labelSelector={selector}");
        Ok(PredecessorPods { path })
    }
}

/// Whether a pod is `Ready`. A pod that crashes, or whose machine has failed, is not.
fn is_ready(pod: &Object) -> bool {
    pod.status.conditions.iter().any(|it| it.is_true("Ready"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tradewind_import::kubernetes::api::object::AnyObject;

    use super::*;

    #[test]
    fn pod_selector_is_url_encoded_and_requires_namespace() {
        let parsed: PredecessorPods = "edge/a/b!=c".parse().unwrap();
        assert_eq!(parsed.path, "/api/v1/namespaces/edge/pods?labelSelector=a%2Fb%21%3Dc");
        for invalid in ["edge", "edge/", "app.kubernetes.io/name=sync"] {
            assert!(invalid.parse::<PredecessorPods>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn waits_only_for_ready_pods() {
        let pod = |kind, status| {
            let condition = json!({ "type": kind, "status": status });
            let pod =
                json!({ "metadata": { "name": "a" }, "status": { "conditions": [condition] } });
            AnyObject::of_kind("Pod", pod).unwrap()
        };
        assert!(is_ready(&pod("Ready", "True")));
        assert!(!is_ready(&pod("Ready", "False")));
        assert!(!is_ready(&pod("PodScheduled", "True")));
    }
}
