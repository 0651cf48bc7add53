//! The commands that run a node, an orchestrator or both, and their flags.

mod access_log;
pub(super) mod acme;
mod control_certificate;
pub(super) mod joining;
pub(super) mod node;
pub(super) mod node_arguments;
mod notify;
pub(super) mod orchestrator;
pub(super) mod orchestrator_arguments;
pub(super) mod serve;
pub(super) mod shared_store;
pub(super) mod token_secrets;
pub(super) mod traces;
pub(super) mod traffic;
mod validation;

use tradewind_client::failure::CommandFailure;
use tradewind_platform::net::sockets::InheritedSockets;

/// Takes the sockets that a service manager has passed to this process.
fn inherited_sockets() -> Result<InheritedSockets, CommandFailure> {
    InheritedSockets::from_service_manager().map_err(|error| {
        let cause = format!("cannot use the sockets passed in LISTEN_FDS: {error}");
        CommandFailure::configuration(cause).next("check the Listen settings of the socket unit")
    })
}
