//! Stores the slices of a large response while its first client downloads it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::StatusCode;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE};
use http_body::{Body, Frame, SizeHint};

use super::range;
use super::slice::Slice;
use super::store::{CacheEntry, CacheKey, CacheStore, FetchTicket, MemoryCharge, NewEntry};
use crate::exchange::body::response::CacheSource;
use crate::transport::exchange_error::ExchangeError;

pub(super) struct Slicing {
    source: CacheSource,
    store: Arc<CacheStore>,
    ticket: Arc<FetchTicket>,
    head: Arc<CacheEntry>,
    /// The slice that is arriving. `None` after a slice could not be stored.
    arriving: Option<(Slice, MemoryCharge, Vec<u8>)>,
}

impl Slicing {
    /// Wraps the body of a large response. `key` and `head` are the response's key and head entry.
    pub(super) fn new(
        source: CacheSource,
        store: Arc<CacheStore>,
        ticket: Arc<FetchTicket>,
        key: CacheKey,
        head: Arc<CacheEntry>,
    ) -> Slicing {
        let mut slicing = Slicing { source, store, ticket, head, arriving: None };
        slicing.begin(0, key);
        slicing
    }

    fn begin(&mut self, offset: usize, key: CacheKey) {
        self.arriving = Slice::at(offset, key, &self.head).and_then(|slice| {
            let length = slice.bytes.len();
            Some((slice, self.store.charge(length)?, Vec::with_capacity(length)))
        });
    }

    fn keep(&mut self, mut data: &[u8]) {
        while !data.is_empty()
            && let Some((slice, _, bytes)) = &mut self.arriving
        {
            let (own, later) = data.split_at(data.len().min(slice.bytes.len() - bytes.len()));
            bytes.extend_from_slice(own);
            data = later;

            let complete =
                self.arriving.take_if(|(slice, _, bytes)| bytes.len() == slice.bytes.len());
            if let Some((slice, charge, bytes)) = complete
                && self.insert(&slice, charge.into_body(bytes))
            {
                self.begin(slice.bytes.end, slice.whole);
            }
        }
    }

    /// Stores a slice as the 206 response that the target would have sent for it.
    fn insert(&self, slice: &Slice, body: Bytes) -> bool {
        let CacheEntry { headers, terms, target, parent, .. } = &*self.head;
        let mut headers = headers.clone();
        headers.insert(CONTENT_RANGE, range::content_range(&slice.bytes, slice.length));
        headers.insert(CONTENT_LENGTH, body.len().into());

        let entry = NewEntry {
            status: StatusCode::PARTIAL_CONTENT,
            headers,
            terms: terms.clone(),
            target: target.clone(),
            parent: parent.clone(),
            body,
        };
        self.store
            .insert(&self.ticket, slice.key(), entry, |other| *other == self.head.target)
            .is_ok()
    }
}

impl Body for Slicing {
    type Data = Bytes;
    type Error = ExchangeError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ExchangeError>>> {
        let slicing = self.get_mut();
        let frame = ready!(slicing.source.as_mut().poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            slicing.keep(data);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.source.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.source.size_hint()
    }
}
