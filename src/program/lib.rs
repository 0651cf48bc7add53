//! Tradewind: a global HTTP proxy that keeps working when its control plane is gone.
//!
//! This crate is the program, and the stable Rust API. The `tradewind-*` crates behind it are internal
//! and may change in any release; `docs/internals/architecture.md` has a map of them.
//!
//! | to | begin with |
//! |---|---|
//! | push rules to a fleet | [`wire::proto`], the generated gRPC clients and messages |
//! | run an orchestrator in your process | [`orchestrator::Orchestrator`] |
//! | run a node, or any command | [`cli::main`] |
//! | use the decisions without IO | [`model`], [`routing`] and [`engine`] |
//!
//! # Example
//!
//! This program starts an orchestrator that requires a token, and pushes a rule to it. For a running
//! fleet, connect to its gRPC port instead. It also needs the crates `tokio`, `tonic` and `tempfile`.
//!
//! ```
//! use tradewind::orchestrator::{Orchestrator, OrchestratorOptions};
//! use tradewind::wire::proto::rule_service_client::RuleServiceClient;
//! use tradewind::wire::proto::{PutRuleRequest, Rule, RuleData, Target};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let token = "replace-this-with-a-long-random-token";
//!     let data = tempfile::tempdir()?;
//!     let mut options = OrchestratorOptions::local(data.path());
//!     options.token = Some(token.to_owned());
//!     let orchestrator = Orchestrator::start(options).await?;
//!
//!     // A rule without `match` takes every request.
//!     let target = Target { url: "http://127.0.0.1:3000".into(), ..Default::default() };
//!     let rule = Rule {
//!         id: "shop".into(),
//!         data: Some(RuleData { targets: vec![target], ..Default::default() }),
//!         ..Default::default()
//!     };
//!     let write = PutRuleRequest { rule: Some(rule), ..Default::default() };
//!
//!     let url = format!("http://{}", orchestrator.grpc_addr());
//!     let mut rules = RuleServiceClient::connect(url).await?;
//!     let refused = rules.put_rule(write.clone()).await.unwrap_err();
//!     assert_eq!(refused.code(), tonic::Code::Unauthenticated);
//!
//!     let mut request = tonic::Request::new(write);
//!     request.metadata_mut().insert("authorization", format!("Bearer {token}").parse()?);
//!     let written = rules.put_rule(request).await?.into_inner();
//!     assert_eq!(written.result.map(|result| result.version), Some(1));
//!
//!     orchestrator.shutdown().await;
//!     Ok(())
//! }
//! ```

pub mod cli;

mod build_info;
mod console;
mod lab;
mod sync;

mod released;

pub use released::{engine, model, node, orchestrator, proxy, routing, telemetry, wire};
