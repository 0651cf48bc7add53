//! The fleet's document over HTTP: once, and as server-sent events.
//!
//! All readers get the same bytes; the document is not made without a reader.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tokio_stream::wrappers::ReceiverStream;

use super::{FleetDocument, Site};
use crate::port::{background, event_stream, problem};
use crate::wire::fleet::selection::Selection;

/// The document as JSON text; made on a thread that may take its time.
pub(super) async fn document(make: &FleetDocument, selection: Selection) -> Bytes {
    let make = make.clone();
    tokio::task::spawn_blocking(move || make(&selection)).await.unwrap_or_default()
}

pub(super) async fn fleet(
    State(site): State<Site>,
    query: Result<Query<Selection>, QueryRejection>,
) -> Response {
    let selection = match query.map(|Query(selection)| selection.checked()) {
        Ok(Ok(selection)) => selection,
        Ok(Err(invalid)) => return problem::bad_query(&invalid.to_string()),
        Err(_) => {
            return problem::bad_query(
                "the query takes list, name, search, sort, period, rule, region, state and a \
                 number as limit, once each",
            );
        }
    };
    let headers = [(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-store")];
    (headers, document(&site.document, selection).await).into_response()
}

pub(super) async fn events(State(site): State<Site>) -> Response {
    let (sender, receiver) = mpsc::channel::<Result<Bytes, Infallible>>(1);
    background::spawn(async move {
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = sender.closed() => return,
            }
            let text = document(&site.document, Selection::default()).await;
            for part in [Bytes::from_static(b"event: fleet\ndata: "), text, END] {
                if sender.send(Ok(part)).await.is_err() {
                    return;
                }
            }
        }
    });
    event_stream::response(Body::from_stream(ReceiverStream::new(receiver)))
}

const END: Bytes = Bytes::from_static(b"\n\n");
/// From one event to the next.
const INTERVAL: Duration = Duration::from_secs(1);
