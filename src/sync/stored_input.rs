//! The marker rule `PREFIXsync.input`, which holds the input that `sync` must not forget.
//!
//! The marker is an ordinary site with the JSON text in its error pages. Its selector matches no
//! node, so clients never see these pages.

use serde_json::{Value, json};
use tradewind_client::failure::CommandFailure;
use tradewind_import::input_state::StoredInput;
use tradewind_model::limits::RESPOND_BODY_BYTES;
use tradewind_model::protocol::sync_source::{MARKER, SyncSource};
use tradewind_rules::documents::document::{ParsedRule, rule_data_from_json};

pub(super) fn id(prefix: &str) -> String {
    format!("{prefix}{MARKER}input")
}

/// The host of the marker, which is the same in all prefixes of a source.
pub(super) fn host(source: &SyncSource) -> String {
    format!("input.{}.{}.owner.invalid", source.fingerprint, source.kind.as_str())
}

/// Builds the marker rule. Returns `None` if there is nothing to store.
pub(super) fn rule(
    input: &StoredInput,
    prefix: &str,
    source: &SyncSource,
) -> Result<Option<ParsedRule>, CommandFailure> {
    if *input == StoredInput::default() {
        return Ok(None);
    }

    let text: Vec<char> = json!(input).to_string().chars().collect();
    let bytes_per_char = if text.iter().all(char::is_ascii) { 1 } else { 4 };
    let page = |part: &[char]| json!({ "statuses": ["500"], "html": String::from_iter(part) });
    let pages: Vec<Value> = text.chunks(RESPOND_BODY_BYTES / bytes_per_char).map(page).collect();

    let data = json!({
        "site": {},
        "match": { "hosts": [host(source)] },
        "nodes": { "labels": { "sync/input": "stored" } },
        "filters": [{ "errors": { "pages": pages } }],
    });

    rule_data_from_json(&id(prefix), &data).map(Some).map_err(|_| {
        let failure = CommandFailure::failed("the ConfigMap's settings are too large to store");
        failure.next("shorten the address lists in the ConfigMap")
    })
}

/// Extracts the stored input from the JSON form of the marker.
pub(super) fn read(data: &Value) -> Option<StoredInput> {
    let pages = data.pointer("/filters/0/errors/pages")?.as_array()?;
    serde_json::from_str(&pages.iter().filter_map(|page| page["html"].as_str()).collect::<String>())
        .ok()
}
