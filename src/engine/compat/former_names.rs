//! Names that public items had in earlier releases.

use std::sync::Arc;
use std::time::Duration;

use tradewind_model::moment::Moment;
use tradewind_model::protocol::follow::Hello;

use crate::Engine;
use crate::config::StoredState;
use crate::fleet::followers::{Followers, StreamId};
use crate::port::OverrideWrite;

/// What a node keeps on its disk.
#[deprecated(note = "use `StoredState`")]
pub type Keep = StoredState;

/// One rule written at a node.
#[deprecated(note = "use `OverrideWrite`")]
pub type HandWrite = OverrideWrite;

impl Engine {
    /// The former name of `stored_state`.
    #[deprecated(note = "use `stored_state`")]
    pub fn keep(&self) -> StoredState {
        self.stored_state()
    }
}

impl Followers {
    /// The former name of `hello_via`.
    #[deprecated(note = "use `hello_via`")]
    pub fn relayed(
        &mut self,
        hello: Hello,
        via: Arc<str>,
        age: Duration,
        now: Moment,
    ) -> Option<(StreamId, bool)> {
        self.hello_via(hello, via, age, now)
    }
}
