//! Whole files, and the tables of the Gateway API.

mod compose;
mod conformance;
mod files;
mod order;
mod traefik;
