//! Re-exports items at the paths under which earlier releases published them, wherever they are
//! defined today.
//!
//! Items are listed by name, so that an item which becomes `pub` for another crate of the workspace
//! is not published. `tests/it/library.rs` checks this list against the released API.

#![allow(deprecated, reason = "former names stay available")]

pub mod engine;
pub mod model;
pub mod orchestrator;
pub mod routing;

/// The protobuf messages and services.
pub mod wire {
    #[cfg(fuzzing)]
    pub use tradewind_control::wire::fuzzing;
    pub use tradewind_proto::v1 as proto;

    /// Why bytes are not a valid message.
    pub mod error {
        pub use tradewind_proto::error::WireError;
    }
}

/// The traffic path, which has public items only for fuzzing.
pub mod proxy {
    #[cfg(fuzzing)]
    pub use tradewind_proxy::fuzzing;
}

/// Has no public items: a program runs a node through [`crate::cli::main`].
pub mod node {}

/// An empty module, which is kept because earlier releases had this path.
pub mod telemetry {}
