//! Whole files, and the tables of the Gateway API.

mod client_certificates;
mod compose;
mod conformance;
mod expansion;
mod files;
mod gateway;
mod ingress;
mod ingress_traefik;
mod live;
mod mirrors;
mod order;
mod ordinary_ingresses;
mod passthrough;
mod pools;
mod ports;
mod postgres;
mod sticky;
mod traefik;
mod traefik_options;
mod unusual_inputs;
mod zones;
