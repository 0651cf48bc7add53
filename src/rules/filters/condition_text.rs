//! Short descriptions of the conditions of filters, for `explain` and the dashboard.
//!
//! Headers and query parameters appear by name only, because their values may be API keys.

use tradewind_model::rule::condition::Party;
use tradewind_model::rule::{Alternative, PathMatch};

/// The most alternatives, or networks of one alternative, that a description lists.
const MAX_NAMED: usize = 3;
/// The longest text for one alternative.
const MAX_CHARACTERS: usize = 120;

/// Describes a list of alternatives, such as `/admin or requests from 10.0.0.0/8`.
pub fn any_of(alternatives: &[Alternative]) -> String {
    first_few(alternatives.iter().map(of), " or ")
}

/// Describes one alternative, such as `POST /api from 10.0.0.0/8`.
pub(crate) fn of(alternative: &Alternative) -> String {
    let Alternative { path, methods, headers, query, scheme, further } = alternative;
    let mut parts = Vec::new();

    if !methods.is_empty() {
        parts.push(methods.join("/"));
    }
    parts.push(match path {
        Some(PathMatch::Prefix(prefix)) => prefix.clone(),
        Some(PathMatch::Exact(path)) => format!("exactly {path}"),
        Some(PathMatch::Regex(pattern)) => format!("paths matching {pattern}"),
        None => "requests".to_owned(),
    });

    parts.extend(scheme.map(|scheme| format!("over {}", scheme.as_str())));
    parts.extend(headers.iter().map(|(name, _)| format!("with a specific {name} header")));
    parts.extend(query.iter().map(|(name, _)| format!("with a specific {name} parameter")));

    if let Some(further) = further {
        for (party, word) in [(Party::Client, "from"), (Party::Peer, "through")] {
            let networks = Vec::from_iter(further.networks(party).iter().map(|it| it.to_string()));
            if !networks.is_empty() {
                parts.push(format!("{word} {}", first_few(networks.into_iter(), ", ")));
            }
        }

        parts.extend(further.host.iter().map(|pattern| format!("to hosts matching {pattern}")));
        parts
            .extend(further.headers.iter().map(|it| format!("with a matching {} header", it.name)));
        parts.extend(
            further.query.iter().map(|it| format!("with a matching {} parameter", it.name)),
        );
        if !further.not.is_empty() {
            parts.push(format!("except {}", any_of(&further.not)));
        }
    }

    // Join the parts, and shorten the text if it is too long.
    let text = parts.join(" ");
    match text.char_indices().nth(MAX_CHARACTERS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Returns a clause such as ", because a target may read the path as `/admin`". `reading` is the
/// interpretation of the path that decided a condition. For `None`, the clause is empty.
pub fn read_as(reading: Option<&str>) -> String {
    reading
        .map(|path| format!(", because a target may interpret the path as `{path}`"))
        .unwrap_or_default()
}

fn first_few(texts: impl ExactSizeIterator<Item = String>, separator: &str) -> String {
    let more = texts.len().saturating_sub(MAX_NAMED);
    let mut named: Vec<String> = texts.take(MAX_NAMED).collect();
    if more > 0 {
        named.push(format!("{more} more"));
    }
    named.join(separator)
}
