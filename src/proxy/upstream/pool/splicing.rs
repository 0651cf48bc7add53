//! Splicing over a leased connection (`transport/splice`), which only HTTP/1.1 allows.

use std::task::Context;

use bytes::Bytes;

use super::{Carrier, Lease};
use crate::transport::splice::download::Downloads;
use crate::transport::splice::upload::SplicedUpload;

impl Lease {
    /// Enables splicing for the current request's body.
    pub(crate) fn splice_request(&mut self, upload: Box<SplicedUpload>) {
        if let Carrier::Http1(connection) = &mut self.carrier {
            connection.splice_request(upload);
        }
    }

    /// Splices the next part of the response body if possible, and returns a placeholder of the
    /// same length.
    pub(crate) fn splice_response(
        &mut self,
        to: &Downloads,
        cx: &mut Context<'_>,
    ) -> Option<Bytes> {
        match &mut self.carrier {
            Carrier::Http1(connection) => connection.splice_response(to, cx),
            Carrier::Uploading(upload) => {
                upload.with(|connection| connection.splice_response(to, cx))
            }
            Carrier::Http2(_) | Carrier::Over => None,
        }
    }
}
