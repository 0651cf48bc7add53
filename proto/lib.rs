//! The code that is generated from the `.proto` files, and its conversions to model types.
//!
//! Begin with [`v1`], which has the messages and the gRPC services of a fleet. [`convert`] has the traits
//! that turn a message into a validated type of `tradewind-model` and back.
//!
//! This crate is internal and may change in any release.

pub mod codecs;
pub mod conversions;
pub mod convert;
pub mod error;
pub mod field;

/// The generated protobuf messages and services of `tradewind/v1`.
#[allow(unreachable_pub, clippy::all, clippy::pedantic)]
pub mod v1 {
    tonic::include_proto!("tradewind.v1");

    /// The descriptors of these files, for gRPC reflection and the schema of rules.
    pub const DESCRIPTORS: &[u8] = tonic::include_file_descriptor_set!("tradewind_descriptors");
}

/// The generated messages and clients of `etcd`.
#[allow(unreachable_pub, clippy::all, clippy::pedantic)]
pub mod etcd {
    tonic::include_proto!("etcdserverpb");
}
