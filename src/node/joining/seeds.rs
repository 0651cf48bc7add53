//! Finds a seed that accepts the token of a node's group.
//!
//! The name of a seed often stands for a whole group, so it may lead to machines that are gone, to
//! provisional nodes, and to this node itself. Names are therefore resolved for each search, and all
//! their addresses are tried, in random order and without waiting for each other.

use std::time::Duration;

use rand::seq::SliceRandom;
use tokio::task::JoinSet;
use tradewind_model::ids::PeerAddr;
use tradewind_model::ledger::head::Position;

use crate::peers::names;
use crate::peers::seed_client::{SeedClient, SeedError};

/// Between the attempts at two addresses of one name.
const ATTEMPT_DELAY: Duration = Duration::from_millis(25);
/// Addresses of one name that are tried in one search. The next search draws others.
const MAX_ADDRESSES: usize = 64;
/// Failures that a message names.
const NAMED_FAILURES: usize = 4;
/// For one lookup: a resolver that tries a second server takes 5 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(6);

/// The end of one step of a search.
enum Step {
    Resolved(Vec<PeerAddr>),
    Accepted(PeerAddr),
    /// At this URL or address.
    Failed(String, SeedError),
}

/// The first seed that accepts the token and whose ledger is not behind `position`.
pub(super) async fn find(
    urls: &[String],
    client: &SeedClient,
    token: &str,
    position: Option<Position>,
) -> Result<PeerAddr, SeedError> {
    let mut steps: JoinSet<Step> = urls.iter().cloned().map(resolve).collect();
    let (mut failures, mut is_refused) = (Vec::new(), false);
    while let Some(Ok(step)) = steps.join_next().await {
        match step {
            Step::Accepted(seed) => return Ok(seed),
            Step::Resolved(addresses) => {
                for (turn, seed) in (0..).zip(addresses) {
                    let (client, token) = (client.clone(), token.to_owned());
                    steps.spawn(async move {
                        tokio::time::sleep(ATTEMPT_DELAY * turn).await;
                        match client.status(seed, &token, position).await {
                            Ok(_) => Step::Accepted(seed),
                            Err(error) => Step::Failed(seed.to_string(), error),
                        }
                    });
                }
            }
            Step::Failed(seed, SeedError::Revoked(why)) => {
                return Err(SeedError::Revoked(format!("seed {seed}: {why}")));
            }
            // Another seed may have a better clock, or see this node at another address.
            Step::Failed(seed, SeedError::Refused(why)) => {
                is_refused = true;
                failures.insert(0, format!("seed {seed}: {why}"));
            }
            Step::Failed(seed, why) => failures.push(format!("seed {seed}: {why}")),
        }
    }
    if !is_refused {
        // The same failures give the same text, whichever seed answered first.
        failures.sort();
    }
    let mut text = failures[..failures.len().min(NAMED_FAILURES)].join("; ");
    if failures.len() > NAMED_FAILURES {
        text.push_str(&format!("; and {} more", failures.len() - NAMED_FAILURES));
    }
    Err(if is_refused { SeedError::Refused(text) } else { SeedError::Unavailable(text) })
}

async fn resolve(url: String) -> Step {
    if let Some(literal) = PeerAddr::parse(&url) {
        return Step::Resolved(vec![literal]);
    }
    let lookup = names::look_up(names::authority(&url).unwrap_or_default().to_owned());
    let why = match tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await {
        Ok(Ok(mut found)) if !found.is_empty() => {
            found.sort();
            found.dedup();
            found.shuffle(&mut rand::rng());
            return Step::Resolved(found.into_iter().take(MAX_ADDRESSES).map(PeerAddr).collect());
        }
        Ok(Ok(_)) => "the name has no address".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the resolver did not answer in time".to_owned(),
    };
    Step::Failed(url, SeedError::Unavailable(why))
}
