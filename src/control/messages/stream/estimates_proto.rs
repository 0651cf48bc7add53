//! The load balancer's estimates as bytes, for a hot restart.

use tradewind_model::reports::estimates::Estimates;
use tradewind_proto::error::WireError;
use tradewind_proto::{convert, v1 as proto};

pub fn encode(estimates: &Estimates) -> Vec<u8> {
    convert::encode::<proto::Estimates>(estimates)
}

pub fn decode(bytes: &[u8]) -> Result<Estimates, WireError> {
    convert::decode::<proto::Estimates, _>(bytes, "estimates")
}
