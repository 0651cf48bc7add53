//! Whole files, and the tables of the Gateway API.

mod compose;
mod conformance;
mod files;
mod gateway;
mod order;
mod traefik;
