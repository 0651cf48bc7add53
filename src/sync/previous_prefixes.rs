//! Removes the rules that this source has left under another prefix.
//!
//! Such rules are older and therefore take precedence, but their targets are no longer updated. One
//! source may also have several prefixes on purpose, such as one for each ingress class. Invariant:
//! a prefix is removed only if the current prefix is newer and has all of its routes.

use std::collections::BTreeSet;
use std::time::Duration;

use tradewind_client::api::{ClientWrite, FetchedRule};
use tradewind_client::failure::CommandFailure;
use tradewind_model::ids::RuleId;
use tradewind_model::protocol::sync_source::{Marker, SyncFailure};
use tradewind_model::readiness::is_drain_rule_id;
use tradewind_model::rule::{Action, HostPattern};

use super::fallbacks::route_or_site;
use super::health::SyncActivity;
use super::prefix::SharedPrefix;

/// The pause after the first search for previous prefixes. In most clusters, it is long enough for
/// the current prefix to upload its certificates.
const FIRST_PAUSE: Duration = Duration::from_secs(3);
/// The pause between later searches for previous prefixes. A replica that still uses a previous
/// prefix rewrites its rules within this time, so the next search finds them.
const CHECK_INTERVAL: Duration = Duration::from_secs(40);

/// An older prefix of this source that shares routes with the current prefix.
pub(super) struct PreviousPrefix<'a> {
    pub(super) text: &'a str,
    pub(super) rules: Vec<&'a FetchedRule>,
    /// Whether the current prefix has all routes of this previous prefix.
    pub(super) is_replaced: bool,
}

/// Deletes the rules and certificates of previous prefixes, and repeats until none is left.
pub(super) async fn remove(prefix: SharedPrefix) {
    let mut known = BTreeSet::new();
    for round in 0_u64.. {
        if let Ok(stored) = prefix.client.list("").await {
            // Delete the rules of each previous prefix.
            let found = find(&stored, &prefix.text, &known);
            let mut warnings = Vec::new();
            for previous in &found {
                known.insert(previous.text.to_owned());
                warnings.extend(previous.delete(&prefix).await.err());
            }

            // Report failures only from the second round on. The first may fail merely because
            // another replica was faster.
            if round > 0 {
                for warning in &warnings {
                    tracing::warn!("{}", warning.cause);
                }
                prefix.health.warn(SyncActivity::Moving, warnings);
            }

            // Remove the certificates of the prefixes whose rules are gone.
            for previous in known.iter().filter(|text| found.iter().all(|it| it.text != *text)) {
                if let Err(failure) = remove_uploads(previous, &prefix).await {
                    tracing::warn!(
                        why = failure.summary(),
                        "failed to remove the certificates of the previous prefix {previous}"
                    );
                }
            }

            // Stop when nothing is left, and deleted rules have had time to reappear.
            if found.is_empty() && (known.is_empty() || round > 1) {
                return;
            }
        }

        tokio::time::sleep(if round == 0 { FIRST_PAUSE } else { CHECK_INTERVAL }).await;
    }
}

/// Removes a previous prefix's certificates for names that the current prefix has uploaded too.
/// Otherwise they would take precedence over a renewed certificate that expires sooner.
async fn remove_uploads(previous: &str, prefix: &SharedPrefix) -> Result<(), CommandFailure> {
    let held = prefix.client.certificates().await?.uploads;
    let of = |text: &str| {
        let start = format!("{text}secret/");
        held.iter().filter(move |row| row.source.starts_with(&start))
    };

    let own: BTreeSet<&String> = of(&prefix.text).map(|row| &row.name).collect();
    for row in of(previous).filter(|row| own.contains(&row.name)) {
        prefix.client.remove_uploads(&row.source, std::slice::from_ref(&row.name)).await?;
    }
    Ok(())
}

/// Finds the previous prefixes of the prefix `own`. Prefixes in `known` are treated as older, even
/// if their rules have since been written again.
pub(super) fn find<'a>(
    all: &'a [FetchedRule],
    own: &str,
    known: &BTreeSet<String>,
) -> Vec<PreviousPrefix<'a>> {
    // Find all prefixes by their owner markers.
    let marked =
        |rule: &'a FetchedRule| Some((rule.id.strip_suffix(Marker::Owner.as_str())?, rule));
    let marks: Vec<(&str, &FetchedRule)> = all.iter().filter_map(marked).collect();
    let Some((_, own_mark)) = marks.iter().find(|(text, _)| *text == own) else {
        return Vec::new();
    };

    // One prefix can begin with another, so a rule belongs to the longest prefix that matches.
    let rules_of = |text: &str| -> Vec<&FetchedRule> {
        let is_inner =
            |id: &str| marks.iter().any(|(it, _)| it.len() > text.len() && id.starts_with(it));
        all.iter()
            .filter(|it| it.id.starts_with(text) && !is_inner(&it.id) && !is_drain_rule_id(&it.id))
            .collect()
    };

    // Select the older prefixes that have the same owner, and share a route with this one.
    let mut found = Vec::new();
    for (text, mark) in &marks {
        if mark.data != own_mark.data
            || mark.revision >= own_mark.revision && !known.contains(*text)
        {
            continue;
        }

        let rules = rules_of(text);
        let theirs = routes(&rules, text);
        let ours = routes(&rules_of(own), own);
        if !theirs.is_disjoint(&ours) {
            found.push(PreviousPrefix { text, rules, is_replaced: theirs.is_subset(&ours) });
        }
    }

    found
}

/// The ids of the routes without their prefix, each with its hosts.
fn routes<'a>(rules: &[&'a FetchedRule], prefix: &str) -> BTreeSet<(&'a str, Vec<HostPattern>)> {
    let route = |stored: &&'a FetchedRule| {
        let rule = route_or_site(stored.data.as_ref()?)?;
        (rule.action != Action::Site).then(|| (&stored.id[prefix.len()..], rule.hosts))
    };
    rules.iter().filter_map(route).collect()
}

impl PreviousPrefix<'_> {
    async fn delete(&self, prefix: &SharedPrefix) -> Result<(), SyncFailure> {
        let text = self.text;
        let deletion = |rule: &&FetchedRule| Some(ClientWrite::new(RuleId::parse(&rule.id)?, None));
        let writes: Vec<ClientWrite> = self.rules.iter().filter_map(deletion).collect();
        if self.is_replaced && prefix.client.apply(&writes, false).await.is_ok() {
            tracing::info!("deleted the rules of the previous prefix {text}");
            return Ok(());
        }

        let cause = format!(
            "this source also has routes under the older prefix {text}, which take precedence and \
             may have stale targets"
        );
        let next = format!(
            "switch back to --prefix {text}, or delete the rules listed by `tradewind rule list \
             --prefix {text}`"
        );
        Err(SyncFailure { cause, next })
    }
}
