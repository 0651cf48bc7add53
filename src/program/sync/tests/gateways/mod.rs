//! Gateways, from their objects to their Services, rules and statuses.

mod addresses;
mod listeners;
mod routes;
mod world;
