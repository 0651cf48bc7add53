//! Purges as people and programs ask for them (`request`), as they are answered and listed (`response`),
//! and as they travel between nodes and orchestrators (`batch_proto`).

pub mod request;
pub mod response;

pub mod batch_proto;

#[cfg(test)]
mod tests;
