//! Finds a seed that accepts the token of a node's group.
//!
//! A seed's DNS name often covers a whole group, so it may resolve to machines that are gone, to
//! provisional nodes, and to this node itself. Each search therefore resolves the names again, and
//! tries their addresses concurrently, in random order.

use std::time::Duration;

use rand::seq::SliceRandom;
use tokio::task::JoinSet;
use tradewind_model::ids::PeerAddr;
use tradewind_model::ledger::head::Position;

use crate::peers::names;
use crate::peers::seed_client::{SeedClient, SeedError};

/// The delay between the attempts at two addresses of one name.
const ATTEMPT_DELAY: Duration = Duration::from_millis(25);
/// The most addresses of one name that a search tries. Each search takes a new random sample.
const MAX_ADDRESSES: usize = 64;
/// The most failures that an error message lists.
const NAMED_FAILURES: usize = 4;
/// The timeout of a DNS lookup. A resolver takes 5 s to fall back to a second server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(6);

/// The result of one DNS lookup or request during a search.
enum SearchStep {
    Resolved(Vec<PeerAddr>),
    Accepted(PeerAddr),
    /// The lookup of this URL, or the request to this address, failed.
    Failed(String, SeedError),
}

/// The first seed that accepts the token and whose ledger is not behind `position`.
pub(super) async fn find(
    urls: &[String],
    client: &SeedClient,
    token: &str,
    position: Option<Position>,
) -> Result<PeerAddr, SeedError> {
    let mut steps: JoinSet<SearchStep> = urls.iter().cloned().map(resolve).collect();
    let mut failures = Vec::new();
    let mut is_refused = false;

    // Ask each address as soon as its name is resolved, until a seed accepts the token.
    while let Some(Ok(step)) = steps.join_next().await {
        match step {
            SearchStep::Accepted(seed) => return Ok(seed),
            SearchStep::Resolved(addresses) => {
                for (turn, seed) in (0..).zip(addresses) {
                    let client = client.clone();
                    let token = token.to_owned();
                    steps.spawn(async move {
                        tokio::time::sleep(ATTEMPT_DELAY * turn).await;
                        match client.status(seed, &token, position).await {
                            Ok(_) => SearchStep::Accepted(seed),
                            Err(error) => SearchStep::Failed(seed.to_string(), error),
                        }
                    });
                }
            }
            SearchStep::Failed(seed, SeedError::Revoked(why)) => {
                return Err(SeedError::Revoked(format!("seed {seed}: {why}")));
            }
            // Keep searching after a refusal. Another seed may have a better clock, or see this
            // node at another address.
            SearchStep::Failed(seed, SeedError::Refused(why)) => {
                is_refused = true;
                failures.insert(0, format!("seed {seed}: {why}"));
            }
            SearchStep::Failed(seed, why) => failures.push(format!("seed {seed}: {why}")),
        }
    }

    // No seed has accepted the token, so summarise the failures.
    if !is_refused {
        // Sort, so that the text does not depend on which seed answered first.
        failures.sort();
    }
    let mut text = failures[..failures.len().min(NAMED_FAILURES)].join("; ");
    if failures.len() > NAMED_FAILURES {
        text.push_str(&format!("; and {} more", failures.len() - NAMED_FAILURES));
    }
    Err(if is_refused { SeedError::Refused(text) } else { SeedError::Unavailable(text) })
}

async fn resolve(url: String) -> SearchStep {
    if let Some(literal) = PeerAddr::parse(&url) {
        return SearchStep::Resolved(vec![literal]);
    }

    let lookup = names::look_up(names::authority(&url).unwrap_or_default().to_owned());
    let why = match tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await {
        Ok(Ok(mut found)) if !found.is_empty() => {
            found.sort();
            found.dedup();
            found.shuffle(&mut rand::rng());
            return SearchStep::Resolved(
                found.into_iter().take(MAX_ADDRESSES).map(PeerAddr).collect(),
            );
        }
        Ok(Ok(_)) => "no addresses found for the host name".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "DNS lookup timed out".to_owned(),
    };
    SearchStep::Failed(url, SeedError::Unavailable(why))
}
