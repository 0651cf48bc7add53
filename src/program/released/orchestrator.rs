//! An orchestrator that runs inside another program, and operations on its data.

use std::net::SocketAddr;

use tradewind_model::ids::ClusterId;
use tradewind_model::ledger::key::PublicKey;
pub use tradewind_orchestrator::{OrchestratorError, OrchestratorOptions, RolloutSetting};

use crate::build_info;

/// A running orchestrator.
pub struct Orchestrator(tradewind_orchestrator::Orchestrator);

impl Orchestrator {
    /// Opens the store and the ports, and serves.
    ///
    /// # Errors
    /// Nothing runs then.
    pub async fn start(options: OrchestratorOptions) -> Result<Orchestrator, OrchestratorError> {
        tradewind_orchestrator::Orchestrator::start(build_info::complete(options))
            .await
            .map(Orchestrator)
    }

    /// Where gRPC is served.
    pub fn grpc_addr(&self) -> SocketAddr {
        self.0.grpc_addr()
    }

    /// Where HTTP is served.
    pub fn http_addr(&self) -> SocketAddr {
        self.0.http_addr()
    }

    /// The key that signs.
    pub fn public_key(&self) -> PublicKey {
        self.0.public_key()
    }

    /// The fleet.
    pub fn cluster(&self) -> ClusterId {
        self.0.cluster()
    }

    /// Why it accepts no writes, if so.
    pub fn fenced(&self) -> Option<String> {
        self.0.fenced()
    }

    /// Waits briefly for calls in progress, and closes the ports and the store.
    pub async fn shutdown(self) {
        self.0.shutdown().await;
    }
}

pub mod keeping {
    pub use tradewind_orchestrator::keeping::{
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
