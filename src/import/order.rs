//! Preserves the order in which another proxy tries its routes.
//!
//! In Tradewind, the most specific rule wins. Traefik orders routes by priority, and ingress-nginx
//! by the length of their expression. If a later route would take requests from an earlier route,
//! its rule gets the earlier route's conditions in `not`. An index by host and path keeps the cost
//! near linear.
//!
//! `not` cannot be nested, so a rule loses the requests that an earlier route excludes. If the rule
//! would have refused or redirected them, no later rule may serve them either.

use std::cell::OnceCell;
use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;
use std::rc::Rc;

use regex_automata::meta::Regex;
use serde_json::{Value, json};
use tradewind_matching::expression;
use tradewind_model::limits::{CONDITIONS, REGEX_BYTES};

use super::alternative::{Alternative, PathCondition, condition_rank, negations, overlap, unmet};
use super::draft::Draft;
use super::host_patterns;
use super::missing::Note;
use super::syntax::expression::literal;

/// The position of a route in the order of its proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Order {
    /// The kind of proxy, such as `traefik`. Only routes of the same kind are compared.
    pub(super) proxy: &'static str,
    /// The route's priority, compared lexicographically. The matching route with the highest
    /// priority wins.
    pub(super) priority: Vec<i64>,
}

/// One alternative of a route with a higher priority, before any exclusions were added.
struct EarlierAlternative {
    source: String,
    /// The host patterns of the route, sorted.
    hosts: Vec<String>,
    alternative: Alternative,
    host_regex: OnceCell<Option<Regex>>,
    /// Whether its rule has lost requests that no later rule may serve. Even rules of a lower rank
    /// then have to exclude this alternative.
    is_reserved: bool,
}

#[derive(Default)]
struct Index {
    /// Earlier alternatives by host pattern, and by the start of their path in lower case.
    by_host: BTreeMap<String, BTreeMap<String, Vec<Rc<EarlierAlternative>>>>,
    /// Each host pattern of a reserved alternative, listed under every wider pattern.
    reserved_below: BTreeMap<String, Vec<(String, Rc<EarlierAlternative>)>>,
}

/// Excludes the requests of earlier routes from each draft. Removes and returns the drafts that are
/// completely shadowed.
pub(super) fn apply(drafts: &mut Vec<Draft>) -> Vec<Draft> {
    let ordered = drafts.iter().enumerate().filter(|(_, draft)| !draft.is_site());
    let mut ordered: Vec<_> = ordered
        .filter_map(|(position, draft)| {
            let Order { proxy, priority } = draft.order.clone()?;
            Some((proxy, Reverse(priority), position))
        })
        .collect();
    ordered.sort();

    let mut is_shadowed = vec![false; drafts.len()];
    for of_proxy in ordered.chunk_by(|one, next| one.0 == next.0) {
        let mut index = Index::default();
        for equals in of_proxy.chunk_by(|one, next| one.1 == next.1) {
            // Routes of equal priority do not exclude each other, so they are indexed afterwards.
            let mut originals = Vec::new();
            for &(_, _, position) in equals {
                let draft = &mut drafts[position];
                originals.extend(exclude_earlier_routes(draft, &index));
                is_shadowed[position] = draft.alternatives.is_empty();
            }
            for earlier in originals {
                index.insert(earlier);
            }
        }
    }

    let mut is_shadowed = is_shadowed.into_iter();
    drafts.extract_if(.., |_| is_shadowed.next() == Some(true)).collect()
}

/// Excludes the requests of earlier routes from a draft, and drops the alternatives that have none
/// left. Returns the draft's original alternatives, for the routes that follow it.
fn exclude_earlier_routes(draft: &mut Draft, index: &Index) -> Vec<EarlierAlternative> {
    let mut originals = EarlierAlternative::all(draft);
    let mut kept = Vec::new();
    for original in &mut originals {
        let mut alternative = original.alternative.clone();

        // Collect a `not` entry for each earlier alternative that this one would take requests
        // from.
        let mut excluded: Vec<Alternative> = negations(&alternative).cloned().collect();
        let mut notes = Vec::new();
        let mut is_shadowed = false;
        for (host, earlier) in overtaken(draft, &alternative, index) {
            let condition = earlier.exclusion(host, draft, &alternative);
            if negations(&earlier.alternative).any(|not| overlap(not, &alternative)) {
                // Warn that the earlier route's own `not` is lost, because `not` cannot be nested.
                // This rule therefore excludes more requests than that route takes.
                notes.push(Note::new(
                    format!(
                        "priority: requests excluded by {} do not fall through to this rule",
                        earlier.source
                    ),
                    "extend this rule's `match` to cover the excluded requests; `tradewind explain \
                     URL` shows which rule matches",
                ));
                original.is_reserved = draft.withholds_requests();
            }

            is_shadowed |= condition.is_empty();
            if !excluded.contains(&condition) {
                excluded.push(condition);
            }
        }

        for note in notes {
            draft.note(note);
        }

        // Drop an alternative that has no request left, or else write its exclusions.
        if is_shadowed {
            continue;
        }

        if excluded.len() > CONDITIONS {
            excluded = join_paths(excluded);
        }
        if excluded.len() > CONDITIONS {
            excluded = join_hosts(excluded);
        }
        if !excluded.is_empty() {
            alternative.insert("not".to_owned(), json!(excluded));
        }
        kept.push(alternative);
    }

    draft.alternatives = kept;
    originals
}

/// Finds the earlier alternatives from which `alternative` would take requests. Each is returned
/// with the affected host pattern.
fn overtaken<'a>(
    draft: &'a Draft,
    alternative: &Alternative,
    index: &'a Index,
) -> Vec<(&'a str, &'a EarlierAlternative)> {
    let path = PathCondition::of(alternative);
    let (conditions, further) = condition_rank(alternative);
    let start = path.start().to_lowercase();

    // Find the overlapping alternatives that do not outrank this one. Those that outrank it only by
    // their number of further conditions go into `close`.
    let mut overtaken = Vec::new();
    let mut close = Vec::new();
    for host in host_patterns::of(draft) {
        for (level, pattern) in host_patterns::covering(host).iter().enumerate() {
            for earlier in index.near(pattern, &start) {
                let (earlier_conditions, earlier_further) = condition_rank(&earlier.alternative);
                let earlier_rank =
                    (0, PathCondition::of(&earlier.alternative).rank(), earlier_conditions);
                // A `level` above 0 means that this draft has the more specific host, which takes
                // precedence over everything else.
                let list = match (level, path.rank(), conditions).cmp(&earlier_rank) {
                    _ if earlier.is_reserved => &mut overtaken,
                    Ordering::Less => continue,
                    Ordering::Equal if further < earlier_further => &mut close,
                    Ordering::Equal | Ordering::Greater => &mut overtaken,
                };

                if earlier.may_match(host) && overlap(alternative, &earlier.alternative) {
                    list.push((host, earlier));
                }
            }
        }
    }

    // A reserved alternative also counts if it has the more specific host.
    let below = host_patterns::of(draft).filter_map(|host| index.reserved_below.get(host));
    for (host, earlier) in below.flatten() {
        if earlier.may_match(host) && overlap(alternative, &earlier.alternative) {
            overtaken.push((host, earlier));
        }
    }

    // Each exclusion is a further condition, and so raises the rank of `alternative`. Once it has
    // any, it may also overtake the entries of `close`.
    if !overtaken.is_empty() {
        overtaken.append(&mut close);
    }
    overtaken
}

/// Joins path-only conditions into a few regular expressions, because the length of `not` is
/// limited.
fn join_paths(conditions: Vec<Alternative>) -> Vec<Alternative> {
    let mut joined = Vec::new();
    let mut expressions: Vec<String> = Vec::new();
    for condition in conditions {
        let expression = match PathCondition::of(&condition) {
            PathCondition::Regex(regex) if condition.len() == 1 => without_group_names(regex),
            PathCondition::Prefix(prefix) if condition.len() == 1 => {
                format!("{}(?:/.*)?", literal(prefix))
            }
            PathCondition::Exact(path) if condition.len() == 1 => literal(path),
            _ => {
                joined.push(condition);
                continue;
            }
        };

        match expressions.last_mut() {
            Some(last) if last.len() + expression.len() < JOINED_BYTES_MAX => {
                last.push_str(&format!("|(?:{expression})"));
            }
            _ => expressions.push(format!("(?:{expression})")),
        }
    }

    let path = |regex| Alternative::from_iter([("path".to_owned(), json!({ "regex": regex }))]);
    joined.extend(expressions.into_iter().map(path));
    joined
}

/// Joins conditions that differ only in their `hostRegex`, because the length of `not` is limited.
fn join_hosts(conditions: Vec<Alternative>) -> Vec<Alternative> {
    let mut joined = Vec::new();
    let mut groups: Vec<(Alternative, String)> = Vec::new();
    for mut condition in conditions {
        let Some(Value::String(host)) = condition.remove("hostRegex") else {
            joined.push(condition);
            continue;
        };

        let host = format!("(?:{})", without_group_names(&host));
        match groups.iter_mut().rfind(|(rest, _)| *rest == condition) {
            Some((_, hosts)) if hosts.len() + host.len() < JOINED_BYTES_MAX => {
                hosts.extend(["|", &host]);
            }
            _ => groups.push((condition, host)),
        }
    }

    for (mut condition, hosts) in groups {
        condition.insert("hostRegex".to_owned(), json!(hosts));
        joined.push(condition);
    }
    joined
}

/// Makes named groups non-capturing, because a joined expression must not repeat a group name.
fn without_group_names(regex: &str) -> String {
    let regex = regex.replace("(?P<", "(?<");
    let mut parts = regex.split("(?<");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| text + "(?:" + part.split_once('>').map_or(part, |it| it.1))
}

impl EarlierAlternative {
    fn all(draft: &Draft) -> Vec<EarlierAlternative> {
        let mut hosts: Vec<String> = host_patterns::of(draft).map(str::to_owned).collect();
        hosts.sort();
        let earlier = |alternative| EarlierAlternative {
            source: draft.source.clone(),
            hosts: hosts.clone(),
            alternative,
            host_regex: OnceCell::new(),
            is_reserved: false,
        };
        draft.all_alternatives().into_iter().map(earlier).collect()
    }

    /// Whether the alternative's `hostRegex`, if any, can match a host of the pattern `host`.
    fn may_match(&self, host: &str) -> bool {
        !host_patterns::is_exact(host) || self.host_regex().is_none_or(|regex| regex.is_match(host))
    }

    fn host_regex(&self) -> Option<&Regex> {
        let compile = || {
            let text = self.alternative.get("hostRegex").and_then(Value::as_str)?;
            if text.len() > REGEX_BYTES {
                return None;
            }
            expression::compile(text).ok()
        };
        self.host_regex.get_or_init(compile).as_ref()
    }

    /// Builds the `not` entry that stops `later` from taking this alternative's requests for
    /// `host`. Conditions that `later` already implies are omitted.
    fn exclusion(&self, host: &str, draft: &Draft, later: &Alternative) -> Alternative {
        let mut condition = unmet(&self.alternative, later);
        let is_decided = host_patterns::is_exact(host) && self.host_regex().is_some();
        if is_decided {
            condition.remove("hostRegex");
        }

        let has = |pattern: &String| self.hosts.binary_search(pattern).is_ok();
        let applies = |other: &str| {
            host_patterns::covering(other).iter().any(has)
                && (!is_decided || host_patterns::is_exact(other) && self.may_match(other))
        };
        if !condition.contains_key("hostRegex") && !host_patterns::of(draft).all(applies) {
            condition.insert("hostRegex".to_owned(), json!(host_patterns::expression(host)));
        }
        condition
    }
}

impl Index {
    fn insert(&mut self, earlier: EarlierAlternative) {
        let start = PathCondition::of(&earlier.alternative).start().to_lowercase();
        let earlier = Rc::new(earlier);
        for host in &earlier.hosts {
            let by_start = self.by_host.entry(host.clone()).or_default();
            by_start.entry(start.clone()).or_default().push(earlier.clone());

            if earlier.is_reserved {
                for wider in host_patterns::covering(host).into_iter().skip(1) {
                    let below = self.reserved_below.entry(wider).or_default();
                    below.push((host.clone(), earlier.clone()));
                }
            }
        }
    }

    /// Returns the alternatives with this host pattern whose path start is a prefix of `start`, or
    /// begins with `start`.
    fn near(&self, pattern: &str, start: &str) -> Vec<&EarlierAlternative> {
        let Some(by_start) = self.by_host.get(pattern) else { return Vec::new() };
        let shorter = start.char_indices().filter_map(|(end, _)| by_start.get(&start[..end]));
        let longer =
            by_start.range(start.to_owned()..).take_while(|(key, _)| key.starts_with(start));
        shorter.chain(longer.map(|(_, list)| list)).flatten().map(Rc::as_ref).collect()
    }
}

/// The maximum length of an expression that joins several paths or hosts.
const JOINED_BYTES_MAX: usize = 900;
