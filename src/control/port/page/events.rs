//! Serves the fleet document, as a single response or as server-sent events.
//!
//! All readers receive the same bytes. The document is only built when there is a reader.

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

use super::{Dashboard, FleetDocument};
use crate::messages::fleet::selection::FleetSelection;
use crate::port::{background, event_stream, problem};

/// Builds the fleet document as JSON on a blocking thread.
async fn document(make: &FleetDocument, selection: FleetSelection) -> Bytes {
    let make = make.clone();
    tokio::task::spawn_blocking(move || make(&selection)).await.unwrap_or_default()
}

pub(super) async fn fleet(
    State(site): State<Dashboard>,
    query: Result<Query<FleetSelection>, QueryRejection>,
) -> Response {
    let selection = match query.map(|Query(selection)| selection.checked()) {
        Ok(Ok(selection)) => selection,
        Ok(Err(invalid)) => return problem::bad_query(&invalid.to_string()),
        Err(_) => {
            return problem::bad_query(
                "invalid query: supported parameters are list, name, search, sort, period, rule, \
                 region, state and limit (a number), each at most once",
            );
        }
    };

    let headers = [(CONTENT_TYPE, "application/json"), (CACHE_CONTROL, "no-store")];
    (headers, document(&site.document, selection).await).into_response()
}

pub(super) async fn events(State(site): State<Dashboard>) -> Response {
    let (sender, receiver) = mpsc::channel::<Result<Bytes, !>>(1);
    background::spawn(async move {
        let mut ticks = interval(EVENT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                () = sender.closed() => return,
            }

            let text = document(&site.document, FleetSelection::default()).await;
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
const EVENT_INTERVAL: Duration = Duration::from_secs(1);
