//! Traffic summaries as protobuf messages of at most 2 KiB.
//!
//! The space is filled in this order, and entries that do not fit are left out:
//!
//! 1. Authentication and relay problems, up to half of the space.
//! 2. Rollouts, up to three quarters of the space.
//! 3. Certificate files, refusals and the cache.
//! 4. Rules, in the order of their importance.
//!
//! The field `outcomes` has room of its own, and takes the rules and refusals that are left over.

mod rule_lists;

use std::mem::take;

use prost::Message;
use tradewind_model::protocol::report_details::MAX_SUMMARY_BYTES;
use tradewind_model::reports::outcome_counts::MAX_LISTED;
use tradewind_model::reports::summary::TrafficSummary;
use tradewind_proto::error::WireError;
use tradewind_proto::{codecs, field, v1 as proto};

/// Converts a summary to a message of at most `SUMMARY_BYTES` besides its `outcomes`, leaving out the
/// entries that do not fit.
pub(crate) fn message(summary: &TrafficSummary) -> proto::TrafficSummary {
    // Take out the lists, and then put back as much of each as fits.
    let mut message = rule_lists::split(summary);
    let outcomes = message.outcomes.take();
    let auth_problems = take(&mut message.auth_problems);
    let relay_problems = take(&mut message.relay_problems);
    let rollouts = take(&mut message.rollouts);
    let files = message.file_certificates.take();
    let mut refusals = message.refusals.take();
    let mut of_rules = refusals.as_mut().map(|it| take(&mut it.rules)).unwrap_or_default();
    let cache = message.cache.take();
    let mut rules = take(&mut message.rules);

    let mut left = SUMMARY_BYTES.saturating_sub(message.encoded_len());
    message.auth_problems = fitting_problems(auth_problems, &mut left);
    message.relay_problems = fitting_problems(relay_problems, &mut left);

    // Add rollouts while a quarter of the space stays free.
    for stats in rollouts {
        let Some(rest) = left.checked_sub(stats.encoded_len() + ENTRY_BYTES) else { break };
        if rest < SUMMARY_BYTES / 4 {
            break;
        }
        left = rest;
        message.rollouts.push(stats);
    }

    message.file_certificates = files.and_then(|files| fitting_files(files, &mut left));
    message.refusals = refusals.and_then(|it| fitting_refusals(it, &mut of_rules, &mut left));
    message.cache = cache.and_then(|cache| fitting_cache(cache, &mut left));

    // Fill the rest with rules.
    let mut fitting = 0;
    for rule in &rules {
        let Some(rest) = left.checked_sub(rule.encoded_len() + ENTRY_BYTES) else { break };
        left = rest;
        fitting += 1;
    }
    message.rules.extend(rules.drain(..fitting));

    message.outcomes = outcomes.map(|outcomes| proto::OutcomeSummary {
        more_rules: codecs::fitting(rules.into_iter(), MORE_RULES_BYTES),
        more_refusals: codecs::fitting(of_rules.into_iter(), MORE_REFUSALS_BYTES),
        ..outcomes
    });
    message
}

/// Keeps problems while half of the summary stays free, and subtracts their size from `left`. The
/// first problem is kept whenever it fits at all.
fn fitting_problems<M: Message>(problems: Vec<M>, left: &mut usize) -> Vec<M> {
    let mut fitting = Vec::new();
    for problem in problems {
        let Some(rest) = left.checked_sub(problem.encoded_len() + ENTRY_BYTES) else { break };
        if rest < SUMMARY_BYTES / 2 && !fitting.is_empty() {
            break;
        }
        *left = rest;
        fitting.push(problem);
    }
    fitting
}

/// Fits the refusals into the summary with the first entries of `of_rules`, which it removes, and
/// subtracts their size from `left`. If they would leave less than a quarter of the summary free, only
/// their totals and first rule are kept.
fn fitting_refusals(
    mut refusals: proto::RefusalSummary,
    of_rules: &mut Vec<proto::RuleRefusals>,
    left: &mut usize,
) -> Option<proto::RefusalSummary> {
    let all_sites = refusals.sites.len();
    refusals.sites = codecs::fitting(refusals.sites.into_iter(), SITES_BYTES);
    refusals.more_sites |= refusals.sites.len() < all_sites;
    refusals.rules = codecs::fitting(of_rules.iter().cloned(), REFUSED_RULES_BYTES);

    if refusals.encoded_len() + SUMMARY_BYTES / 4 > *left {
        refusals.more_sites |= !refusals.sites.is_empty();
        refusals.sites.clear();
        refusals.causes.clear();
        refusals.rules.truncate(1);
    }
    *left = left.checked_sub(refusals.encoded_len() + ENTRY_BYTES)?;
    of_rules.drain(..refusals.rules.len());
    Some(refusals)
}

/// Keeps as many names of certificate files as fit, and subtracts their size from `left`.
fn fitting_files(
    files: proto::FileCertificates,
    left: &mut usize,
) -> Option<proto::FileCertificates> {
    let room = left.checked_sub(FILES_OVERHEAD_BYTES)?.min(FILES_BYTES);
    let mut message = proto::FileCertificates::default();
    for file in &files.names {
        message.names.push(file.clone());
        if message.encoded_len() > room {
            message.names.pop();
            break;
        }
    }

    *left -= message.encoded_len() + FILES_OVERHEAD_BYTES;
    message.partial = files.partial || message.names.len() < files.names.len();
    Some(message)
}

/// Keeps the cache's totals and its first rules, and subtracts their size from `left`.
fn fitting_cache(mut cache: proto::CacheSummary, left: &mut usize) -> Option<proto::CacheSummary> {
    cache.rules = codecs::fitting(cache.rules.into_iter(), CACHED_RULES_BYTES.min(*left / 4));
    *left = left.checked_sub(cache.encoded_len() + 2 * codecs::ENTRY_BYTES)?;
    Some(cache)
}

/// Encodes a summary for a neighbour's dashboard, in at most `SUMMARY_BYTES` including `outcomes`.
pub fn encode(summary: &TrafficSummary) -> Vec<u8> {
    encode_within(summary, SUMMARY_BYTES)
}

/// Encodes a summary, dropping outcomes and rules until it fits into `limit` bytes. Falls back to a
/// message without `outcomes`.
pub fn encode_within(summary: &TrafficSummary, limit: usize) -> Vec<u8> {
    let mut whole = message(summary);
    let rules = whole.rules.clone();

    while whole.encoded_len() > limit {
        let has_shortened = whole.outcomes.as_mut().is_some_and(shorten);
        if !has_shortened && whole.rules.pop().is_none() {
            return proto::TrafficSummary { rules, outcomes: None, ..whole }.encode_to_vec();
        }
    }
    whole.encode_to_vec()
}

/// Cuts a quarter off each list that grows with the number of rules or tenants. Returns whether the
/// message became smaller.
fn shorten(outcomes: &mut proto::OutcomeSummary) -> bool {
    let before = outcomes.encoded_len();
    outcomes.more_rules.truncate(outcomes.more_rules.len() * 3 / 4);
    outcomes.more_refusals.truncate(outcomes.more_refusals.len() * 3 / 4);
    outcomes.other_attempts.truncate(outcomes.other_attempts.len() * 3 / 4);
    outcomes.tenants.truncate(outcomes.tenants.len() * 3 / 4);
    outcomes.rules.truncate(MAX_LISTED.max(outcomes.rules.len() * 3 / 4));

    // The delegated requests are only for display, so they give way before the outcomes do.
    if outcomes.encoded_len() == before {
        outcomes.rules.iter_mut().for_each(|rule| rule.delegated = None);
    }
    outcomes.encoded_len() < before
}

pub fn decode(bytes: &[u8]) -> Result<TrafficSummary, WireError> {
    field::at_most(bytes.len(), MAX_SUMMARY_BYTES, "traffic")?;
    read(&proto::TrafficSummary::decode(bytes).map_err(|_| WireError::Undecodable("traffic"))?)
}

/// Validates the message of a summary.
pub(crate) fn read(message: &proto::TrafficSummary) -> Result<TrafficSummary, WireError> {
    let outcomes = message.outcomes.as_ref().map_or(0, |it| it.encoded_len() + 2 * ENTRY_BYTES);
    field::at_most(message.encoded_len(), SUMMARY_BYTES + outcomes, "traffic")?;
    rule_lists::join(message)
}

/// The maximum size of an encoded summary.
const SUMMARY_BYTES: usize = 2 << 10;
/// The size of the tag and length prefix of one list entry.
const ENTRY_BYTES: usize = 4;
/// The space for the names of certificate files, enough for about eight.
const FILES_BYTES: usize = 256;
/// The overhead of the `FileCertificates` message: its tag, its length and the field `partial`.
const FILES_OVERHEAD_BYTES: usize = 6;
/// The space for the refusals of individual rules, and that for sites.
const REFUSED_RULES_BYTES: usize = 440;
const SITES_BYTES: usize = 200;
/// The space in `outcomes` for the rules and refusals that are left over.
const MORE_RULES_BYTES: usize = 48 << 10;
const MORE_REFUSALS_BYTES: usize = 16 << 10;
/// The space for the cache stats of individual rules. The first rule is sent even if it needs more.
const CACHED_RULES_BYTES: usize = 320;

#[cfg(test)]
mod tests;
