//! Ingress objects: a rule for each path, matched in the order of ingress-nginx.

pub(super) mod classes;
pub(super) mod spec;

mod canaries;
mod hosts;
mod paths;
mod routes;
mod solvers;

pub(super) use routes::translate;
