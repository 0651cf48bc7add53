//! Traefik's custom resources, and the Ingresses that Traefik serves, as its dynamic configuration.
//!
//! This module only resolves references, as Traefik's Kubernetes providers do. It passes all other
//! keys on, so that the translation of routers decides what is unknown.

mod dynamic;
mod ingresses;
mod resources;
mod services;

pub(crate) use resources::add_traefik_objects;
