//! Reads a whole response body into memory that is proportional to its length.

use std::pin::pin;

use bytes::Bytes;
use http_body_util::{BodyExt, Limited};
use hyper::body::Body;
use tower::BoxError;

/// Reads a body of at most `max_bytes`.
///
/// Each piece is copied as it arrives. `BodyExt::collect` would keep the pieces, and with each one
/// the whole buffer into which it was read.
pub async fn read<B>(body: B, max_bytes: usize) -> Result<Bytes, BoxError>
where
    B: Body<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    let mut body = pin!(Limited::new(body, max_bytes));
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        if let Some(data) = frame?.data_ref() {
            bytes.extend_from_slice(data);
        }
    }
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;

    use super::*;

    #[tokio::test]
    async fn body_is_limited_and_releases_its_read_buffer() {
        let buffer = Bytes::from(vec![7; 8 << 10]);
        let body = || Full::new(buffer.slice(..3));

        let whole = read(body(), 3).await.unwrap();

        assert!(buffer.is_unique());
        assert_eq!(whole[..], [7; 3]);
        assert!(read(body(), 2).await.is_err());
    }
}
