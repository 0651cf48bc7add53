//! What an API server of Kubernetes has: routes, ingresses, and the ready endpoints of their
//! services.

mod acceptance;
pub(crate) mod access;
mod addresses;
mod backoff;
mod certificates;
mod contents;
mod duties;
mod entrances;
mod events;
mod follower;
mod gateway_status;
mod kubeconfig;
mod objects;
mod placeholder;
mod resources;
mod secrets;
mod status;
mod status_writer;
mod translator;
mod warnings;
mod watch;

use std::path::Path;

use tradewind_import::choices::Choices;
use tradewind_model::protocol::sync_source::SourceKind;

pub(crate) use self::addresses::{Address, Publish};
pub(crate) use self::duties::Duties;
use super::api::Api;
use super::prefix::Source;
use crate::console::failure::Failure;

/// An API server, and the controller whose gateways and ingresses are followed.
pub(crate) struct Kubernetes {
    pub(crate) api: Api,
    controller: String,
    pub(crate) choices: Choices,
    pub(crate) duties: Duties,
    pub(crate) allows_external_names: bool,
}

impl Kubernetes {
    /// The server that a kubeconfig names, or the one of the cluster that this process runs in.
    pub(crate) fn find(kubeconfig: Option<&Path>, controller: &str) -> Result<Kubernetes, Failure> {
        Ok(Kubernetes {
            api: access::find(kubeconfig)?,
            controller: controller.to_owned(),
            choices: Choices::default(),
            duties: Duties::default(),
            allows_external_names: false,
        })
    }

    /// What distinguishes this cluster from others.
    pub(crate) async fn source(&self) -> Result<Source, Failure> {
        let found = self.api.get("/api/v1/namespaces/kube-system").await;
        let namespace = found.map_err(|refused| {
            access::failure("the Kubernetes cluster cannot be read", &refused)
        })?;
        let identity = namespace["metadata"]["uid"].as_str().unwrap_or_default().to_owned();
        Ok(Source { kind: SourceKind::Kubernetes, name: identity.clone(), identity })
    }
}

#[cfg(test)]
#[path = "../tests/kubernetes.rs"]
mod tests;

#[cfg(test)]
#[path = "../tests/credentials.rs"]
mod credential_tests;

#[cfg(test)]
#[path = "../tests/duties.rs"]
mod duty_tests;

#[cfg(test)]
#[path = "../tests/statuses.rs"]
mod status_tests;

#[cfg(test)]
#[path = "../tests/hsts.rs"]
mod hsts_tests;
