//! `sync kubernetes`: follows the routes, Ingresses and ready endpoints of a Kubernetes API server.

mod acceptance;
pub mod access;
mod addresses;
mod backoff;
mod certificates;
mod contents;
mod entrances;
mod events;
mod features;
mod follower;
mod gateway_addresses;
mod gateway_choice;
mod gateway_classes;
pub mod gateway_services;
mod gateway_status;
mod gateway_verdicts;
mod kubeconfig;
mod listener_status;
mod objects;
mod outcome;
mod patch;
mod policy_status;
mod resources;
mod secrets;
mod status;
mod status_writer;
mod tasks;
mod translator;
mod warnings;
mod watch;

use std::path::Path;

use tradewind_client::failure::CommandFailure;
use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::api::object::RawObject;
use tradewind_model::protocol::sync_source::SourceKind;

pub use self::addresses::{Publish, PublishedAddress};
pub use self::tasks::SyncTasks;
use super::api::{Api, ApiRequestError};
use super::prefix::SourceIdentity;

/// An API server, and the controller whose gateways and ingresses are followed.
pub struct Kubernetes {
    pub api: Api,
    controller: String,
    pub choices: Choices,
    pub duties: SyncTasks,
    pub allows_external_names: bool,
}

impl Kubernetes {
    /// Finds the API server that a kubeconfig names, or the API server of the cluster that this
    /// process runs in.
    pub fn find(kubeconfig: Option<&Path>, controller: &str) -> Result<Kubernetes, CommandFailure> {
        Ok(Kubernetes {
            api: access::find(kubeconfig)?,
            controller: controller.to_owned(),
            choices: Choices::default(),
            duties: SyncTasks::default(),
            allows_external_names: false,
        })
    }

    /// Identifies the cluster by the UID of its `kube-system` namespace.
    pub async fn source(&self) -> Result<SourceIdentity, CommandFailure> {
        let read = || self.api.get("/api/v1/namespaces/kube-system");
        let mut found = read().await;
        if found.as_ref().is_err_and(ApiRequestError::is_forbidden) {
            access::wait_until_started(&self.api).await;
            found = read().await;
        }

        let RawObject { metadata, .. } = found.map_err(|refused| {
            access::failure("failed to query the Kubernetes cluster", &refused)
        })?;
        let identity = metadata.uid.unwrap_or_default();
        Ok(SourceIdentity { kind: SourceKind::Kubernetes, name: identity.clone(), identity })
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

#[cfg(test)]
#[path = "../tests/stored_input.rs"]
mod stored_input_tests;

#[cfg(test)]
#[path = "../tests/gateways/mod.rs"]
mod gateway_tests;
