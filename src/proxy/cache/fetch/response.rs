//! Handles the response to a fetch. It announces the head to the requests that wait, renews an
//! entry after a 304, and hands a storable body to a `BodyReceiver`.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use http::header::HeaderMap;
use http::{Method, StatusCode};
use http_body::Body;

use super::{Fetch, FetchResponse, ResponseOrigin};
use crate::cache::deliver::ResponseContent;
use crate::cache::fetches::{Announcement, SharedHead};
use crate::cache::policy::terms::Terms;
use crate::cache::policy::unstored::Unstored;
use crate::cache::policy::{freshness, stored_head};
use crate::cache::receiver::{self, BodyReceiver};
use crate::cache::request::KeyedRequest;
use crate::cache::shared_body::SharedBody;
use crate::cache::slicing::Slicing;
use crate::cache::status::CACHE_STATUS;
use crate::cache::store::CacheEntry;
use crate::cache::{bodies, slice};
use crate::exchange::body::response::ProxyBody;
use crate::transport::fields::parent_headers::ParentResult;

impl Fetch {
    pub(super) async fn receive(
        self,
        headers: HeaderMap,
        body: ProxyBody,
        origin: ResponseOrigin,
    ) -> FetchResponse {
        let status = origin.status;
        if freshness::is_error(status) || origin.parent_result().hides_failure() {
            self.note_failure();
        }

        // After a 304, renew the stale entry.
        if let Some(entry) = self.confirmed_by(status) {
            return self.refresh(entry, &headers, origin);
        }

        // Pass the response on without storing it if it fits only this request, or if it is an
        // error that the stale entry may replace.
        let length = body.size_hint().exact();
        let is_about_request = match &self.request.slice {
            Some(slice) => !slice.matches_response(status, &headers, length),
            None => matches!(
                status,
                StatusCode::NOT_MODIFIED
                    | StatusCode::PARTIAL_CONTENT
                    | StatusCode::RANGE_NOT_SATISFIABLE
            ),
        };
        let is_hidden = freshness::is_error(status)
            && self.stale.as_ref().is_some_and(|stale| {
                let allowed = self.request.settings.stale_if_error;
                stale.freshness.may_serve_on_error(origin.timing.received, allowed)
            });

        if is_about_request || is_hidden || self.exchange.parts.method == Method::HEAD {
            self.announce(Announcement::Unstorable(status));
            let content = ResponseContent::Unshared(body);
            return FetchResponse {
                status,
                headers,
                content,
                origin,
                stored: None,
                head_entry: None,
                arriving: None,
            };
        }

        self.receive_whole(headers, body, origin).await
    }

    /// Handles a whole response, which is stored in one piece, in slices, or not at all.
    async fn receive_whole(
        self,
        headers: HeaderMap,
        body: ProxyBody,
        origin: ResponseOrigin,
    ) -> FetchResponse {
        let status = origin.status;
        let length = body.size_hint().exact();
        let shared = SharedBody::new(length);
        let is_sliceable =
            length.is_some_and(|it| slice::is_sliceable(&self.cache.store, status, &headers, it));

        // Store the response in one piece if it fits. If it is too large, store only its head now.
        let head_entry = match self
            .shared_head(status, &headers, &origin)
            .map(|head| (self.reserve(&shared, &body), head))
        {
            Ok((Ok(()), head)) => {
                return self.store(Arc::new(head), headers, (body, shared), origin).await;
            }
            Ok((Err(Unstored::TooLarge), head)) if is_sliceable && self.is_shared => {
                self.store_head(head)
            }
            // Slicing has failed recently, so the key is marked as unstorable. Return without
            // renewing the mark, so that it can expire.
            Ok((Err(reason @ Unstored::TooLarge), _)) if is_sliceable => {
                return FetchResponse::whole(headers, self.unstored(body), origin, Err(reason));
            }
            Ok((Err(reason), _)) | Err(reason) => Err(reason),
        };

        let stored = head_entry.clone().map(drop);
        if let Err(reason) = stored {
            self.refuse(reason, &origin);
        }

        // Stream the body to the client. If the head was stored, store the slices on the way.
        let content = match &head_entry {
            Ok(head) => {
                let source = bodies::source(body);
                let store = self.cache.store.clone();
                ResponseContent::Arriving(Box::pin(Slicing::new(
                    source,
                    store,
                    self.ticket,
                    self.request.key,
                    head.clone(),
                )))
            }
            Err(_) => self.unstored(body),
        };

        FetchResponse {
            head_entry: head_entry.ok(),
            ..FetchResponse::whole(headers, content, origin, stored)
        }
    }

    /// Receives a storable body: at once if it has arrived with the head, and otherwise in a task.
    async fn store(
        self,
        head: Arc<SharedHead>,
        headers: HeaderMap,
        (source, body): (ProxyBody, Arc<SharedBody>),
        origin: ResponseOrigin,
    ) -> FetchResponse {
        let reader = body.reader().expect("nothing was written to the body yet");
        self.announce(Announcement::Response(head.clone(), body.clone()));

        let worker = &self.exchange.worker;
        let receiver = BodyReceiver {
            store: self.cache.store.clone(),
            clock: worker.clock,
            _permit: self.permit,
            route: self.exchange.route.clone(),
            request: self.request,
            ticket: self.ticket,
            announcer: self.announcer,
            head,
            source,
            body: body.clone(),
            unstored: None,
        };

        // Poll the receiver once, and spawn it only if the body is still arriving.
        let mut receiving = Box::pin(receiver.run());
        let unstored = match poll_fn(|cx| Poll::Ready(receiving.as_mut().poll(cx))).await {
            Poll::Ready(unstored) => unstored,
            Poll::Pending => {
                tokio::task::spawn_local(receiving);
                None
            }
        };

        // Serve the client from the new entry, or else from the arriving body.
        let content = body
            .entry()
            .map_or_else(|| ResponseContent::Arriving(Box::pin(reader)), ResponseContent::Stored);
        let stored = unstored.map_or(Ok(()), Err);
        FetchResponse {
            arriving: Some(body),
            ..FetchResponse::whole(headers, content, origin, stored)
        }
    }

    /// Renews the entry that a 304 has confirmed.
    fn refresh(
        &self,
        entry: &Arc<CacheEntry>,
        not_modified: &HeaderMap,
        origin: ResponseOrigin,
    ) -> FetchResponse {
        let mut headers = stored_head::updated(&entry.headers, not_modified, origin.timing.wall);
        let stored = self
            .shared_head(entry.status, &headers, &origin)
            .and_then(|head| self.store_refreshed(entry, head));
        if let Err(reason) = stored {
            self.refuse(reason, &origin);
        }

        if origin.parent.is_some() {
            headers.remove(CACHE_STATUS);
            for status in not_modified.get_all(CACHE_STATUS) {
                headers.append(CACHE_STATUS, status.clone());
            }
        }

        let content = ResponseContent::Stored(stored.as_ref().unwrap_or(entry).clone());
        let response = FetchResponse::whole(headers, content, origin, stored.map(drop));
        FetchResponse { status: entry.status, ..response }
    }

    /// Stores a revalidated entry with its new head, and announces it to the waiters.
    fn store_refreshed(
        &self,
        entry: &Arc<CacheEntry>,
        head: SharedHead,
    ) -> Result<Arc<CacheEntry>, Unstored> {
        let headers = head.headers.clone();
        let terms = head.terms.clone();
        let parent = head.parent.clone();
        let entry = self.cache.store.refresh(&self.ticket, entry, headers, terms, parent)?;

        self.announce(Announcement::Response(Arc::new(head), SharedBody::of_entry(entry.clone())));
        Ok(entry)
    }

    /// Builds the head for the store and for waiters. Fails if the response is not storable.
    fn shared_head(
        &self,
        status: StatusCode,
        headers: &HeaderMap,
        origin: &ResponseOrigin,
    ) -> Result<SharedHead, Unstored> {
        let KeyedRequest { settings, slice, .. } = &self.request;
        let of_whole = if slice.is_some() { StatusCode::OK } else { status };
        let mut terms =
            Terms::of(&self.request.terms(&self.fields), of_whole, headers, origin.timing)?;
        terms.freshness =
            terms.freshness.under_rule(status, settings.stale_while_revalidate, settings.error_ttl);

        let mut headers = stored_head::copy(headers, origin.timing.wall);
        let parent = origin.parent.as_ref();
        if parent.is_some() {
            // Later hits do not involve the parent, so its `Cache-Status` is not stored.
            headers.remove(CACHE_STATUS);
        }

        let parent_result = origin.parent_result();
        if parent_result.is_stale() {
            terms.freshness = terms.freshness.into_stale(origin.timing.received);
        }

        let target = origin.source.clone();
        let parent = parent.map(|parent| parent.node.clone());
        Ok(SharedHead { status, headers, terms, target, parent, parent_result })
    }

    /// Reserves the memory for a whole body of known length, so that a slow reader never loses
    /// bytes.
    fn reserve(&self, shared: &SharedBody, source: &ProxyBody) -> Result<(), Unstored> {
        let store = &self.cache.store;
        let length = usize::try_from(source.size_hint().lower()).unwrap_or(usize::MAX);
        if length > store.max_body() {
            return Err(Unstored::TooLarge);
        }

        let is_reserved = receiver::grow(store, &mut shared.lock(), length, length);
        if is_reserved { Ok(()) } else { Err(Unstored::NoMemory) }
    }

    /// Records that the response is not storable, and wakes the waiters so that they send their own
    /// requests.
    fn refuse(&self, reason: Unstored, origin: &ResponseOrigin) {
        let KeyedRequest { key, credentials, .. } = self.request;
        // An expired response from a parent's cache must not mark the key as unstorable. The parent
        // has stored it, so only this copy is too old.
        let is_only_too_old =
            reason == Unstored::Expired && origin.parent_result() != ParentResult::Miss;

        let store = &self.cache.store;
        let now = origin.timing.received;
        if origin.status.is_server_error() || origin.status == StatusCode::TOO_MANY_REQUESTS {
            // Leave the key unmarked, so that requests still share fetches. An overloaded target
            // needs that most, and its next response may be storable.
            store.note_unstored(key, credentials, reason, now);
        } else if !is_only_too_old {
            store.mark_unstorable(key, credentials, reason, now);
        }

        // Remove the stale entry if this response supersedes it. A personal response does not, nor
        // does an error that one request has caused.
        let is_replacement = origin.status.as_u16() < 400
            || matches!(origin.status, StatusCode::NOT_FOUND | StatusCode::GONE);
        let is_for_everybody = !credentials.is_some() && reason != Unstored::RequestNoStore;
        if is_replacement
            && is_for_everybody
            && !is_only_too_old
            && let Some(stale) = &self.stale
        {
            self.cache.store.remove(&stale.entry);
        }

        self.announce(Announcement::Unstorable(origin.status));
    }

    /// Stores the head of a response that is too large for one entry.
    fn store_head(&self, head: SharedHead) -> Result<Arc<CacheEntry>, Unstored> {
        let of = (&self.request, self.exchange.route.as_deref());
        let entry = receiver::insert(&self.cache.store, &self.ticket, of, &head, Bytes::new())?;
        self.announce(Announcement::Response(Arc::new(head), SharedBody::of_entry(entry.clone())));
        Ok(entry)
    }

    /// Wraps an unstored body for the client that began this fetch.
    fn unstored(&self, body: ProxyBody) -> ResponseContent {
        let is_as_asked = self.announcer.is_none() && self.stale.is_none();
        if is_as_asked {
            ResponseContent::Unshared(body)
        } else {
            ResponseContent::Arriving(bodies::source(body))
        }
    }
}

impl FetchResponse {
    fn whole(
        headers: HeaderMap,
        content: ResponseContent,
        origin: ResponseOrigin,
        stored: Result<(), Unstored>,
    ) -> FetchResponse {
        let status = origin.status;
        let stored = Some(stored);
        FetchResponse { status, headers, content, origin, stored, head_entry: None, arriving: None }
    }
}
