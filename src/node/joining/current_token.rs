//! Tracks the join token while a node waits for its certificate, since an operator may replace the
//! token file.

use std::sync::Mutex;

use tradewind_identity::name::Identity;
use tradewind_model::lock::Locked;

use crate::join_token::{JoinTokenSource, SignedToken};
use crate::joined::Joined;

/// The latest token that is meant for a node.
pub(super) struct CurrentToken {
    source: Option<JoinTokenSource>,
    node: Identity,
    last: Mutex<SignedToken>,
}

impl CurrentToken {
    /// Begins with `first`, which was read at the start of the node.
    pub(super) fn new(joined: &Joined, first: SignedToken) -> CurrentToken {
        let source = joined.token.clone();
        let node = joined.identity.clone();
        CurrentToken { source, node, last: Mutex::new(first) }
    }

    /// Reads the token again. Returns the previous token if the file is missing or half written, or
    /// if the new token would change the node's name or region.
    pub(super) fn read(&self) -> SignedToken {
        let mut last = self.last.locked();
        if let Some(source) = &self.source
            && source.text().is_ok_and(|text| text != last.text)
            && let Ok(token) = source.read()
            && token.is_for(&self.node)
        {
            *last = token;
        }
        last.clone()
    }
}
