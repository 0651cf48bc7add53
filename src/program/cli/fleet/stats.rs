//! Formats rates, percentages and latencies for tables. An unknown value is shown as a dash.

use tradewind_client::output;
use tradewind_control::messages::fleet::document::traffic::PassedConnections;

pub(super) fn number(value: Option<f64>) -> String {
    let digits = |number: f64| if number < 10.0 { 1 } else { 0 };
    value.map_or("-".to_owned(), |number| format!("{number:.*}", digits(number)))
}

pub(super) fn percent(share: Option<f64>) -> String {
    share.map_or("-".to_owned(), |share| format!("{:.2} %", share * 100.0))
}

pub(super) fn millis(value: Option<f64>) -> String {
    value.map_or("-".to_owned(), |ms| format!("{ms:.0} ms"))
}

/// Formats a table of the `limit` entries with the most open passthrough connections, after an
/// empty line. Returns an empty string if no entry has such connections.
pub(super) fn connection_table<'a>(
    subject: &str,
    entries: impl Iterator<Item = (&'a String, Option<PassedConnections>)>,
    limit: usize,
) -> String {
    let mut all: Vec<_> = entries.filter_map(|(name, it)| Some((name, it?))).collect();
    if all.is_empty() {
        return String::new();
    }

    all.sort_by_key(|(_, connections)| std::cmp::Reverse(connections.open));
    let rate = |bytes: f64| format!("{} kB/s", number(Some(bytes / 1e3)));
    let rows = all.into_iter().take(limit).map(|(name, it)| {
        let open = it.open.to_string();
        vec![name.clone(), open, rate(it.received_bytes_per_second), rate(it.sent_bytes_per_second)]
    });

    format!(
        "\n\n{}",
        output::table(&[subject, "OPEN", "FROM CLIENTS", "TO CLIENTS"], rows.collect())
    )
}
