//! What a node may do on which evidence: the more a wrong action costs, the more evidence it needs.
//!
//! Waiting cannot tell a dead server from a busy one, or a broken link from a short gap.
//!
//! | action | needs |
//! |---|---|
//! | Steer a request without affinity, or stop using a connection for new requests | suspicion |
//! | Retry a GET on another path | suspicion, and a path that works |
//! | Send unsent requests past an overloaded target | a wait that has cost clients |
//! | Move requests with affinity, or fail over to a standby | failures, or a wait and a comparison probe |
//! | Abort open requests and tunnels | a timeout, or a long silence and a comparison probe |
//!
//! In a **comparison probe**, the suspect fails a test, then an alternative passes, and then the
//! suspect fails a fresh test. The proxy's module `compare` runs the tests, and this module decides
//! what follows from them.

mod finding;
mod overload;
mod silence;
mod wait_decision;

pub use self::finding::ComparisonResult;
pub use self::silence::{ConnectionSilence, MAX_SILENCE, Signs};
pub use self::wait_decision::{MAX_CONNECT_WAIT, WaitDecision};
