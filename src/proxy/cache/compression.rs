//! Compresses stored bodies for the `compression` filter: once per coding, and off the traffic
//! threads.

use std::sync::Arc;

use bytes::Bytes;
use tradewind_rules::filters::{AcceptEncoding, Coding};

use super::state::Cache;
use super::store::CacheEntry;
use crate::exchange::Exchange;
use crate::exchange::body::encoder::Encoder;

/// Predicts the content coding, such as gzip, that the rule will apply to this entry.
/// `phases::compress` makes the final decision, after the filters have edited the response head.
pub(super) fn expected_coding(exchange: &Exchange, entry: &CacheEntry) -> Option<Coding> {
    let filter = exchange.filters()?.compression.applying(&exchange.input).next()?;
    let coding = AcceptEncoding::of(&exchange.parts.headers).best(filter.codings())?;

    let length = entry.body().len() as u64;
    let is_suitable =
        || length > 0 && filter.is_suitable(entry.status, &entry.headers, Some(length));
    (entry.coded(coding).is_some() || is_suitable()).then_some(coding)
}

/// Compresses the entry's body, or waits if another request is already doing so. Returns `None` if
/// memory is short.
pub(super) async fn compress_once(
    cache: Arc<Cache>,
    entry: Arc<CacheEntry>,
    coding: Coding,
) -> Option<Bytes> {
    // A separate task stores the result even if this client disconnects.
    let task = tokio::task::spawn_local(async move {
        let body = entry.body().clone();
        let compress = async {
            let _permit = cache.encoders.acquire().await.ok()?;
            let encode = move || Encoder::new(coding, Some(body.len() as u64), None)?.whole(&body);
            tokio::task::spawn_blocking(encode).await.ok()?.ok()
        };
        cache.store.code_once(&entry, coding, compress).await
    });

    task.await.ok()?
}
