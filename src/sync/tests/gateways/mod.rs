//! Gateways, from their objects to their Services, rules and statuses.

mod addresses;
mod classes;
mod exposure;
mod listeners;
mod policies;
mod privacy;
mod routes;
mod services;
mod simulation;
