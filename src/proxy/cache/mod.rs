//! The response cache. Its decisions that need no IO are in `routing/cache/`.

pub(crate) mod store;
