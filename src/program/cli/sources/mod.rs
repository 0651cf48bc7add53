//! `import` and `sync`: rules from the configurations of other proxies, Docker and Kubernetes.

pub(super) mod entrances;
pub(super) mod import;
pub(super) mod sync;
pub(super) mod sync_ingress;
pub(super) mod sync_pools;
