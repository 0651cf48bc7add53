//! Encodes the request body and decodes the response body of grpc.health.v1.
//!
//! The caller sends and receives the messages. A gRPC message consists of a compression flag, a
//! four-byte length, and the payload.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// The path of the health check method.
pub(crate) const METHOD: &str = "/grpc.health.v1.Health/Check";
/// The maximum size of a response body.
pub(crate) const MAX_RESPONSE_BYTES: usize = 1 << 10;

/// Encodes the health check request for a service. An empty name means the whole server.
pub(crate) fn encode_request(service: &str) -> Bytes {
    let question = HealthCheckRequest { service: service.to_owned() };
    let mut frame = BytesMut::with_capacity(PREFIX_BYTES + question.encoded_len());
    frame.put_u8(0);
    // The length fits, because rule validation limits the service's name.
    frame.put_u32(u32::try_from(question.encoded_len()).unwrap_or(0));
    frame.put_slice(&question.encode_to_vec());
    frame.freeze()
}

/// Whether a response body is exactly one message with the status SERVING.
pub(crate) fn is_serving(frame: &[u8]) -> bool {
    let Some((&[0, a, b, c, d], message)) = frame.split_first_chunk() else { return false };
    let is_whole = usize::try_from(u32::from_be_bytes([a, b, c, d])) == Ok(message.len());
    let status = HealthCheckResponse::decode(message).map(|response| response.status);
    is_whole && status == Ok(i32::from(ServingStatus::Serving))
}

const PREFIX_BYTES: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_grpc_health_request() {
        assert_eq!(&encode_request("a.B")[..], b"\0\0\0\0\x05\x0a\x03a.B");
        assert_eq!(&encode_request("")[..], b"\0\0\0\0\0");
    }

    #[test]
    fn grpc_health_check_passes_only_on_complete_serving_response() {
        assert!(is_serving(b"\0\0\0\0\x02\x08\x01"));
        for bad in [
            &b"\0\0\0\0\x02\x08\x02"[..],
            b"\0\0\0\0\0",
            b"\x01\0\0\0\x02\x08\x01",
            b"\0\0\0\0\x03\x08\x01",
            b"\0\0\0\0\x02\x08",
            b"\0\0\0",
            b"",
        ] {
            assert!(!is_serving(bad), "{bad:?}");
        }
    }
}
