//! The wire formats of cache purges: `request` parses requests, `response` builds responses and
//! lists, and `batch_proto` encodes the batches that nodes and orchestrators exchange.

pub mod request;
pub mod response;

pub mod batch_proto;

#[cfg(test)]
mod tests;
