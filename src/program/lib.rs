//! Tradewind: a global HTTP proxy that keeps working when its control plane is gone.
//!
//! This crate is the program. [`cli::main`] runs any of its commands, and [`wire::proto`] has the
//! generated gRPC clients and messages. The `tradewind-*` crates behind it are internal and may
//! change in any release; `docs/internals/architecture.md` has a map of them.
//!
//! # Example
//!
//! This program pushes a rule to a running fleet. It also needs the crates `tokio` and `tonic`.
//!
//! ```no_run
//! use tradewind::wire::proto::rule_service_client::RuleServiceClient;
//! use tradewind::wire::proto::{PutRuleRequest, Rule, RuleData, Target};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // A rule without `match` takes every request.
//!     let target = Target { url: "http://127.0.0.1:3000".into(), ..Default::default() };
//!     let rule = Rule {
//!         id: "shop".into(),
//!         data: Some(RuleData { targets: vec![target], ..Default::default() }),
//!         ..Default::default()
//!     };
//!
//!     let write = PutRuleRequest { rule: Some(rule), ..Default::default() };
//!     let mut request = tonic::Request::new(write);
//!     let token = std::fs::read_to_string(std::env::var("TRADEWIND_TOKEN_FILE")?)?;
//!     request.metadata_mut().insert("authorization", format!("Bearer {}", token.trim()).parse()?);
//!
//!     let mut rules = RuleServiceClient::connect("http://127.0.0.1:7400").await?;
//!     let written = rules.put_rule(request).await?.into_inner();
//!     println!("stored version {}", written.result.unwrap_or_default().version);
//!     Ok(())
//! }
//! ```

pub mod cli;

mod build_info;
mod lab;

/// The gRPC API.
pub mod wire {
    pub use tradewind_proto::v1 as proto;
}
