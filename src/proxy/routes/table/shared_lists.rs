//! Lets rules share one target list if they use the same pools or host names with the same
//! settings.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use tradewind_model::rule::balance::BalanceOptions;
use tradewind_model::rule::pool::{PoolEntry, PoolName};
use tradewind_model::rule::target_trust::TargetTrust;
use tradewind_model::rule::{Rule, Target};

use crate::routes::active::TargetList;
use crate::routes::checks;

/// The maximum number of shareable lists for one pool or name. A few are enough, because the rules
/// of one operator tend to repeat the same settings.
const MAX_LISTS: usize = 32;

/// The most recent target lists, which further rules can share.
#[derive(Default)]
pub(super) struct SharedLists(BTreeMap<ListOrigin, VecDeque<(ListKey, Weak<TargetList>)>>);

/// The key by which lists are grouped: a rule's first pool, or else the host of its first target.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ListOrigin {
    Pool(PoolName),
    Host(String),
}

/// The settings of a rule that its target list depends on.
#[derive(PartialEq)]
struct ListKey {
    own: Vec<Target>,
    entries: Vec<PoolEntry>,
    balance: Option<Box<BalanceOptions>>,
    checks: [[Option<checks::CheckSettings>; 2]; 2],
    trust: Option<TargetTrust>,
}

impl SharedLists {
    /// Finds the list of a rule with the same settings, unless its DNS replicas are outdated.
    pub(super) fn find(&self, rule: &Rule) -> Option<Arc<TargetList>> {
        let lists = self.0.get(&ListOrigin::of(rule)?)?;
        let key = ListKey::of(rule);
        let list = lists.iter().find(|(of, _)| *of == key)?.1.upgrade()?;
        list.names.iter().all(|(name, replicas)| name.replicas() == *replicas).then_some(list)
    }

    /// Makes a rule's list available for sharing, if it has pools or several replicas. An election
    /// belongs to one rule, so a list that has one is not shared.
    pub(super) fn add(&mut self, rule: &Rule, list: &Arc<TargetList>) {
        if (rule.pools.is_some() || !list.target_indexes.is_empty())
            && !rule.health.has_election()
            && let Some(source) = ListOrigin::of(rule)
        {
            let lists = self.0.entry(source).or_default();
            lists.truncate(MAX_LISTS - 1);
            lists.push_front((ListKey::of(rule), Arc::downgrade(list)));
        }
    }

    /// Removes the lists that no rule uses any more, and those that contain the pool `changed`.
    pub(super) fn sweep(&mut self, changed: Option<&PoolName>) {
        let is_outdated = |key: &ListKey| key.entries.iter().any(|it| Some(&it.name) == changed);
        self.0.retain(|_, lists| {
            lists.retain(|(key, list)| !is_outdated(key) && list.strong_count() > 0);
            !lists.is_empty()
        });
    }
}

impl ListOrigin {
    fn of(rule: &Rule) -> Option<ListOrigin> {
        let host = || Some(ListOrigin::Host(rule.targets().first()?.address.host.clone()));
        rule.pool_names().next().cloned().map(ListOrigin::Pool).or_else(host)
    }
}

impl ListKey {
    fn of(rule: &Rule) -> ListKey {
        ListKey {
            own: rule.targets().to_vec(),
            entries: rule.pools.as_ref().map(|pools| pools.entries.clone()).unwrap_or_default(),
            balance: rule.balance_options.clone(),
            // Include the check settings for each kind of target: with or without a server name,
            // and standby or not. The `Host` of a probe may depend on the rule's hosts and on that
            // name.
            checks: [None, Some("")].map(|server_name| {
                [0, 1].map(|priority| checks::settings(rule, priority, server_name))
            }),
            trust: TargetTrust::of(rule).cloned(),
        }
    }
}
