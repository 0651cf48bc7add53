//! An orchestrator that runs inside another program, and operations on its data.

use std::net::SocketAddr;

use tradewind_model::ids::ClusterId;
use tradewind_model::ledger::key::PublicKey;
pub use tradewind_orchestrator::{OrchestratorError, OrchestratorOptions, RolloutSetting};

use crate::build_info;

/// A running orchestrator.
pub struct Orchestrator(tradewind_orchestrator::Orchestrator);

impl Orchestrator {
    /// Opens the store and the ports, and starts serving.
    ///
    /// # Errors
    /// Fails if the orchestrator cannot start. Nothing keeps running in that case.
    pub async fn start(options: OrchestratorOptions) -> Result<Orchestrator, OrchestratorError> {
        tradewind_orchestrator::Orchestrator::start(build_info::complete(options))
            .await
            .map(Orchestrator)
    }

    /// The address of the gRPC port.
    pub fn grpc_addr(&self) -> SocketAddr {
        self.0.grpc_addr()
    }

    /// The address of the HTTP port.
    pub fn http_addr(&self) -> SocketAddr {
        self.0.http_addr()
    }

    /// The public half of the cluster key, with which the orchestrator signs.
    pub fn public_key(&self) -> PublicKey {
        self.0.public_key()
    }

    /// The id of the fleet.
    pub fn cluster(&self) -> ClusterId {
        self.0.cluster()
    }

    /// The reason why the orchestrator accepts no writes, or `None` if it accepts them.
    pub fn fenced(&self) -> Option<String> {
        self.0.fenced()
    }

    /// Waits briefly for calls in progress, and closes the ports and the store.
    pub async fn shutdown(self) {
        self.0.shutdown().await;
    }
}

pub mod keeping {
    pub use tradewind_orchestrator::offline_admin::{
        RecoverFailure, RecoverOptions, RecoverReport, back_up, move_from_etcd, move_to_etcd,
        recover, rotate_keys, show_key,
    };
}

pub mod server {
    pub use super::{Orchestrator, OrchestratorError, OrchestratorOptions};
}

pub mod store_error {
    pub use tradewind_orchestrator::store_error::StoreError;
}
