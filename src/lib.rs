//! Tradewind: a global HTTP proxy that keeps working when its control plane is gone.
//!
//! The modules are layers; each imports only layers below its own:
//!
//! ```text
//!  main.rs, cli/               commands
//!  lab/                        the demo and the benchmarks
//!  sync/                       keeps rules equal to containers and to objects of Kubernetes
//!  console/                    what commands share: clients of control ports, output
//!  import/                     rules from configurations of other proxies
//!  node/      orchestrator/    tasks, sockets, disk
//!  proxy/     control_port/    the traffic path; what control ports share
//!  identity/                   the cluster's own CA, its certificates and tokens
//!  http_client/                the HTTP client of the control side
//!  dns/                        lookups of host names
//!  tls/                        certificates, PEM and TLS configurations
//!  storage/                    what the stores of nodes and orchestrators share
//!  wire/                       bytes <-> model: protobuf, JSON
//!  filters/                    what rules change about requests: a file each
//!  schema/                     documents by the descriptors of proto/
//!  engine/    routing/         decisions: no IO, no clock, seeded randomness
//!  model/                      types and their algebra
//!  telemetry/                  used by all layers from proxy/ up
//! ```

#![forbid(unsafe_code)]

pub mod model;

pub mod engine;
pub mod routing;

mod filters;
mod schema;
pub mod wire;

pub mod proxy;

mod control_port;
mod dns;
mod http_client;
mod identity;
mod storage;
mod tls;

pub mod node;
pub mod orchestrator;

pub mod telemetry;

mod console;
mod import;
mod lab;
mod sync;

pub mod cli;
