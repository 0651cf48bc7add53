//! The table of localities that `explain` and `latency` print.
//!
//! A locality is a set of targets in one region that are about equally far from the node.

use tradewind_client::output;
use tradewind_rules::documents::explanation::PlaceEntry;

use crate::cli::json::or_dash;

/// Formats the localities (sets of nearby targets) of rules as a table after an empty line, or
/// returns an empty string if there are none. The RULE column appears only if the rules come with
/// ids.
pub(crate) fn table<'a>(
    rules: impl Iterator<Item = (Option<&'a str>, &'a [PlaceEntry])>,
) -> String {
    let all: Vec<_> =
        rules.flat_map(|(id, localities)| localities.iter().map(move |it| (id, it))).collect();
    let Some((first_id, _)) = all.first() else { return String::new() };

    let rows = all.iter().map(|(id, locality)| {
        let cells = [
            locality.name.clone(),
            or_dash(locality.set.as_deref()),
            locality.targets.len().to_string(),
            format!("{:.1} %", locality.share * 1e2),
            format!("{:.1} ms", locality.cost_ms),
            locality.text.clone(),
        ];
        id.map(str::to_owned).into_iter().chain(cells).collect()
    });

    let heading = ["RULE", "LOCALITY", "SET", "TARGETS", "SHARE", "COST", "SERVER + NETWORK"];
    format!("\n\n{}", output::table(&heading[usize::from(first_id.is_none())..], rows.collect()))
}
