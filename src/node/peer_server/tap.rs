//! Streams a live sample of this node's access log.

use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use percent_encoding::percent_decode_str;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tradewind_control::port::problem;
use tradewind_model::network::Network;
use tradewind_telemetry::access_log::AccessLog;
use tradewind_telemetry::access_log::tap::TapFilter;

use super::event_stream::event_stream;

/// `GET /v1/requests`: streams the access log lines of finished requests as server-sent events.
///
/// The query is a filter, such as `?rule=shop&host=shop.example&client=10.0.0.0/8&status=5xx`.
/// `rate` limits the lines per second. Lines above the limit are only counted: `{"skipped":7}`.
pub(super) async fn requests(
    State(log): State<Option<Arc<AccessLog>>>,
    RawQuery(query): RawQuery,
) -> Response {
    let filter = match read_filter(query.as_deref().unwrap_or_default()) {
        Ok(filter) => filter,
        Err(why) => return problem::response(StatusCode::BAD_REQUEST, "bad_query", &why),
    };
    let Some(log) = log else {
        let why = "request tapping is not available on this node";
        return problem::response(StatusCode::NOT_FOUND, "no_requests", why);
    };

    let lines = ReceiverStream::new(log.tap.watch(filter));
    event_stream(lines.map(|line| Bytes::from([b"data: ", &line[..], b"\n\n"].concat())))
}

fn read_filter(query: &str) -> Result<TapFilter, String> {
    let mut filter = TapFilter { per_second: DEFAULT_RATE, ..TapFilter::default() };
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let value = percent_decode_str(value).decode_utf8_lossy().into_owned();
        let wrong = || format!("invalid value {value:?} for parameter {name}");

        match name {
            "rule" => filter.rule = Some(value),
            "host" => filter.host = Some(value),
            "tenant" => filter.tenant = Some(value),
            "client" => filter.client = Some(Network::parse(&value).ok_or_else(wrong)?),
            "status" => {
                filter.statuses = Some(TapFilter::parse_statuses(&value).ok_or_else(wrong)?);
            }
            "rate" => filter.per_second = value.parse::<u32>().map_err(|_| wrong())?.min(MAX_RATE),
            _ => return Err(format!("unknown parameter {name:?}")),
        }
    }
    Ok(filter)
}

/// The lines per second if the query has no `rate`.
const DEFAULT_RATE: u32 = 20;
/// The most lines a second that a client can ask for.
const MAX_RATE: u32 = 1_000;
