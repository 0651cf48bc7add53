//! Refuses a write that introduces a hazard, or that changes a rule without fixing its hazard.
//!
//! Only the rules that share hosts with the write are read, and of those only the kinds that it can
//! conflict with. The rules of `sync` are never refused, because they must mean what their source
//! says.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use tradewind_model::ids::RuleId;
use tradewind_model::moment::WallTime;
use tradewind_model::protocol::sync_source::Marker;
use tradewind_model::rule::HostPattern;
use tradewind_monitor::protection_warnings::Warning;
use tradewind_rules::documents::rollout_proto::newest;
use tradewind_rules::documents::version::RuleVersion;

use super::facts::{Purpose, Role, SafetyFacts};
use super::hazard::{Hazard, HazardKind, hazards};

/// The creation time of a rule that does not exist yet.
const YOUNGEST: WallTime = WallTime(u64::MAX);
/// The most hazards that a refusal or the warnings of a write spell out.
const MAX_LISTED: usize = 5;

/// Host patterns, among which `None` means every host.
pub type Hosts<'r> = BTreeSet<Option<&'r HostPattern>>;

/// The rules that exist before a write.
pub trait ExistingRules {
    /// The creation time and the data of a rule.
    fn existing(&self, id: &RuleId) -> Option<(WallTime, Bytes)>;

    /// The rules of this sort that have a host in common with `hosts`. Further rules do no harm.
    fn sharing_hosts(&self, sort: Sort, hosts: &Hosts<'_>) -> BTreeSet<RuleId>;
}

/// The rules that a check asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sort {
    All,
    Sites,
    With(Role),
}

/// A write was refused, and nothing was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsafeWrite {
    /// Invariant: never empty.
    pub hazards: Vec<Hazard>,
}

/// A rule that a write creates, changes or deletes.
struct Change {
    before: Option<SafetyFacts>,
    after: Option<SafetyFacts>,
}

type Changes<'w> = BTreeMap<&'w RuleId, Change>;

/// Checks a write, in which `None` deletes a rule. Returns warnings about the new hazards that do
/// not refuse it: a change of protection alone must always be possible.
pub fn check_write(
    written: &BTreeMap<&RuleId, Option<&Bytes>>,
    rules: &dyn ExistingRules,
) -> Result<Vec<Warning>, UnsafeWrite> {
    let changes: Changes<'_> =
        written.iter().filter_map(|(id, data)| Some((*id, change(id, *data, rules)?))).collect();
    let data_of = |id: &RuleId| match written.get(id) {
        Some(data) => data.cloned(),
        None => rules.existing(id).map(|(_, data)| data),
    };
    if changes.keys().all(|id| is_synced(id, data_of)) {
        return Ok(Vec::new());
    }

    let others = related_rules(&changes, rules);
    let new_versions = changes.values().filter_map(|change| change.after.as_ref());
    let after = hazards(&Vec::from_iter(others.values().chain(new_versions)));
    if after.is_empty() {
        return Ok(Vec::new());
    }

    // Find the hazards that exist anyway, treating the changes of `sync` as already made.
    let (synced, own): (Changes<'_>, Changes<'_>) =
        changes.into_iter().partition(|(id, _)| is_synced(id, data_of));
    let synced = synced.values().filter_map(|change| change.after.as_ref());
    let old_versions = own.values().filter_map(|change| change.before.as_ref());
    let before = hazards(&Vec::from_iter(others.values().chain(synced).chain(old_versions)));
    let known: BTreeSet<_> = before.iter().map(Hazard::key).collect();

    // Refuse the write for the hazards that it is responsible for, and warn about other new ones.
    let is_moved = |id: &RuleId| own.get(id).is_some_and(Change::changes_match);
    let is_refused = |hazard: &Hazard| match hazard.kind {
        HazardKind::OpenedPath => is_moved(&hazard.rule) || is_moved(&hazard.other),
        _ => own.contains_key(&hazard.rule) || !known.contains(&hazard.key()),
    };
    let (refused, tolerated): (Vec<Hazard>, Vec<Hazard>) = after.into_iter().partition(is_refused);
    if !refused.is_empty() {
        return Err(UnsafeWrite { hazards: refused });
    }

    let new = tolerated.iter().filter(|hazard| !known.contains(&hazard.key()));
    Ok(as_warnings(new, &own))
}

/// Turns hazards into warnings, each about a written rule.
fn as_warnings<'h, T>(
    hazards: impl Iterator<Item = &'h Hazard>,
    written: &BTreeMap<&RuleId, T>,
) -> Vec<Warning> {
    let warning = |hazard: &Hazard| {
        let involved =
            [&hazard.rule, &hazard.other].into_iter().find(|id| written.contains_key(id));
        let cause = involved.or(written.keys().next().copied())?;
        Some((cause.clone(), hazard.to_string()))
    };
    hazards.filter_map(warning).take(MAX_LISTED).collect()
}

/// Whether a `sync` process owns a rule. `data_of` looks up a rule.
pub fn is_synced(id: &RuleId, data_of: impl Fn(&RuleId) -> Option<Bytes>) -> bool {
    let is_marker = |id| data_of(&id).is_some_and(|data| RuleVersion::oldest(&data).is_marker());
    Marker::Owner.ids_above(id).any(is_marker)
}

/// Compares a written rule with the existing one. Returns `None` if no check reads the difference.
fn change(id: &RuleId, data: Option<&Bytes>, rules: &dyn ExistingRules) -> Option<Change> {
    let held = rules.existing(id);
    if held.as_ref().map(|(_, held)| newest(held)) == data.map(newest) {
        return None;
    }

    let created = Some(held.as_ref().map_or(YOUNGEST, |(created, _)| *created));
    let before = held.and_then(|(_, held)| SafetyFacts::of(id, created, &held));
    let after = data.and_then(|data| SafetyFacts::of(id, created, data));
    (before.is_some() || after.is_some()).then_some(Change { before, after })
}

/// Reads the unchanged rules that can form a hazard with the changed ones, or prevent one.
fn related_rules(
    changes: &Changes<'_>,
    rules: &dyn ExistingRules,
) -> BTreeMap<RuleId, SafetyFacts> {
    let read = |sort: Sort, hosts: Hosts<'_>| {
        let ids =
            if hosts.is_empty() { BTreeSet::new() } else { rules.sharing_hosts(sort, &hosts) };
        let facts = |id: RuleId| {
            let (created, data) = rules.existing(&id)?;
            let facts = SafetyFacts::of(&id, Some(created), &data)?;
            Some((id, facts))
        };
        BTreeMap::from_iter(
            ids.into_iter().filter(|id| !changes.contains_key(id)).filter_map(facts),
        )
    };
    let changed = Vec::from_iter(changes.values().flat_map(Change::versions));

    // Read the rules that read the changed headers, and then all rules that set any of theirs.
    let setters = changed.iter().copied().filter(|rule| rule.has(Role::SetsHeaders));
    let mut related = read(Sort::With(Role::ReadsHeaders), hosts_of(setters));
    let readers =
        changed.iter().copied().chain(related.values()).filter(|rule| rule.has(Role::ReadsHeaders));
    let mut their_setters = read(Sort::With(Role::SetsHeaders), hosts_of(readers));
    related.append(&mut their_setters);

    let sites = changed.iter().copied().filter(|rule| rule.purpose == Purpose::Site);
    related.append(&mut read(Sort::Sites, hosts_of(sites)));

    // Read all rules of the changed hosts only if one of them protects paths.
    let affecting = || changes.values().filter(|it| it.affects_paths()).flat_map(Change::versions);
    let protecting = read(Sort::With(Role::ProtectsPaths), hosts_of(affecting()));
    if affecting().chain(protecting.values()).any(|rule| rule.has(Role::ProtectsPaths)) {
        related.append(&mut read(Sort::All, hosts_of(affecting())));
    }
    related
}

fn hosts_of<'r>(rules: impl Iterator<Item = &'r SafetyFacts>) -> Hosts<'r> {
    rules.flat_map(SafetyFacts::patterns).collect()
}

impl Change {
    fn versions(&self) -> impl Iterator<Item = &SafetyFacts> {
        self.before.iter().chain(&self.after)
    }

    /// Whether the rule is created, is deleted, or takes other requests than before.
    fn changes_match(&self) -> bool {
        let both = self.before.as_ref().zip(self.after.as_ref());
        both.is_none_or(|(before, after)| !before.matches_as(after))
    }

    /// Whether the change can open a protected path. An open rule for every host cannot.
    fn affects_paths(&self) -> bool {
        let both = self.before.as_ref().zip(self.after.as_ref());
        let changes_protection = both.is_some_and(|(old, new)| old.protection != new.protection);
        let matters = |rule: &SafetyFacts| !rule.hosts.is_empty() || !rule.protection.is_empty();
        (self.changes_match() || changes_protection) && self.versions().any(matters)
    }
}

/// The rules of a file, all of which are equally old.
impl ExistingRules for BTreeMap<RuleId, Bytes> {
    fn existing(&self, id: &RuleId) -> Option<(WallTime, Bytes)> {
        Some((WallTime(0), self.get(id)?.clone()))
    }

    fn sharing_hosts(&self, _: Sort, _: &Hosts<'_>) -> BTreeSet<RuleId> {
        self.keys().cloned().collect()
    }
}

impl UnsafeWrite {
    /// The warnings for a write that is made anyway, such as a rollback.
    pub fn into_warnings(self, written: &BTreeMap<&RuleId, Option<&Bytes>>) -> Vec<Warning> {
        as_warnings(self.hazards.iter(), written)
    }
}

impl fmt::Display for UnsafeWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let listed = self.hazards.iter().take(MAX_LISTED).map(Hazard::to_string);
        write!(f, "the write is unsafe: {}", Vec::from_iter(listed).join("; "))?;
        match self.hazards.len().saturating_sub(MAX_LISTED) {
            0 => Ok(()),
            more => write!(f, "; and {more} more"),
        }
    }
}
