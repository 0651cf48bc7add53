//! Turns a router into rules: one for each redirect, and one for each way in which the path changes.

use serde_json::{Map, json};

use super::conditions::RouterConditions;
use super::entry_points::ListenerScheme;
use super::health_checks::ServiceCheck;
use super::paths::{PathEdit, variants};
use super::redirects::{UrlRedirect, exclude};
use super::settings::TraefikSettings;
use crate::draft::Draft;
use crate::missing::Note;
use crate::omitted;
use crate::order::Order;

/// How deep chains and services may be nested.
const MAX_DEPTH: usize = 8;
/// How many middlewares and services one router may use. This bounds the work for cycles with many
/// branches.
const MAX_REFERENCES: usize = 1_000;

/// Accumulates the effects of a router's middlewares and services, for one scheme or for both.
#[derive(Debug, Default)]
pub(super) struct RouteBuilder {
    pub(super) draft: Draft,
    pub(super) scheme: Option<ListenerScheme>,
    pub(super) edits: Vec<PathEdit>,
    pub(super) redirects: Vec<UrlRedirect>,
    /// The `Host` that targets receive.
    pub(super) host: Option<String>,
    pub(super) checks: Vec<ServiceCheck>,
    /// The services whose targets must each get their own name as `Host` (`passHostHeader: false`).
    /// A lone server's name is put into `host` instead.
    pub(super) with_own_host: Vec<String>,
    references: usize,
}

impl RouteBuilder {
    pub(super) fn new(name: &str, source: &str, scheme: Option<ListenerScheme>) -> RouteBuilder {
        let draft = Draft { name: name.to_owned(), source: source.to_owned(), ..Draft::default() };
        RouteBuilder { draft, scheme, ..RouteBuilder::default() }
    }

    pub(super) fn add_notes(&mut self, notes: impl IntoIterator<Item = Note>) {
        for note in notes {
            self.draft.note(note);
        }
    }

    /// Closes the route if `settings` has unread or unreadable keys.
    pub(super) fn close_for_unknown(&mut self, settings: TraefikSettings, location: &str) {
        self.add_notes(settings.unknown(location));
    }

    /// Adds a note for each of `keys` that is set. Use it only for settings that protect nothing.
    pub(super) fn note_untranslated(
        &mut self,
        settings: &mut TraefikSettings,
        keys: &[&str],
        location: &str,
    ) {
        for key in keys.iter().filter(|key| settings.is_set(key)) {
            self.draft.note(omitted::note(&format!("{location}, {key}"), key));
        }
    }

    /// Counts a reference to a middleware or service. If a limit is exceeded, closes the route and
    /// returns false.
    pub(super) fn may_follow(&mut self, depth: usize) -> bool {
        self.references += 1;
        let is_allowed = depth < MAX_DEPTH && self.references <= MAX_REFERENCES;
        if !is_allowed {
            let what = "the router's middlewares or services form a cycle or are nested too deeply";
            self.draft.note(Note::closing(what, "reference the middlewares and services directly"));
        }
        is_allowed
    }

    /// Whether a middleware redirects every request, so that nothing after it runs.
    pub(super) fn always_redirects(&self) -> bool {
        self.draft.data.contains_key("redirect")
    }
}

pub(super) fn order(priority: Vec<i64>) -> Order {
    Order { proxy: "traefik", priority }
}

/// Builds the drafts of a route. Without a priority, they come after all other routers.
pub(super) fn drafts(
    mut route: RouteBuilder,
    mut groups: Vec<RouterConditions>,
    priority: Option<i64>,
) -> Vec<Draft> {
    if let Some(scheme) = route.scheme {
        for alternative in groups.iter_mut().flat_map(|group| &mut group.alternatives) {
            alternative.insert("scheme".to_owned(), json!(scheme.name()));
        }
    }

    // Split the router into redirects, and one rule for each rewrite of the path.
    let mut redirects = Vec::new();
    let mut rules = Vec::new();
    for mut group in groups {
        redirects.extend(split_redirects(&mut route, &mut group));
        rules.extend(split_by_path(&mut route, &group));
    }

    // Give each draft a unique name.
    for (index, draft) in redirects.iter_mut().enumerate() {
        draft.name.push_str("-redirect");
        if index > 0 {
            draft.name.push_str(&format!("-{}", index + 1));
        }
    }

    // The last rule is the most general one, and keeps the plain id.
    for (index, draft) in rules.iter_mut().enumerate().rev().skip(1) {
        draft.name.push_str(&format!("-{}", index + 1));
    }

    // Traefik leaves the order of equal priorities to chance. Here, the protected router wins.
    let priority = match priority {
        Some(priority) => vec![priority, i64::from(route.draft.filters.has_protection())],
        None => vec![i64::MIN],
    };

    // Copy the route's notes. A redirect needs only those that close it.
    for draft in &mut redirects {
        draft.notes = route.draft.notes.iter().filter(|note| note.closes).cloned().collect();
    }
    for draft in &mut rules {
        draft.notes.clone_from(&route.draft.notes);
    }

    let mut drafts = redirects;
    drafts.extend(rules);
    for draft in &mut drafts {
        draft.order = Some(order(priority.clone()));
    }
    drafts
}

/// Builds a draft for each `redirectRegex`, and excludes the redirected requests from `group`.
fn split_redirects(route: &mut RouteBuilder, group: &mut RouterConditions) -> Vec<Draft> {
    let mut drafts = Vec::new();
    for redirect in route.redirects.clone() {
        match redirect.rule(group) {
            Ok(None) => {}
            Ok(Some((conditions, condition))) => {
                exclude(group, &conditions, &condition);
                if redirect.may_keep_url() {
                    for mut draft in split_by_path(route, &conditions) {
                        draft.filters.add("redirect", redirect.settings().clone());
                        drafts.push(draft);
                    }
                    continue;
                }

                let mut draft = route.draft.clone();
                draft.data.clear();
                draft.set("redirect", redirect.settings().clone());
                draft.hosts = conditions.hosts;
                draft.alternatives = conditions.alternatives;
                drafts.push(draft);
            }
            Err(why) => {
                let instead = "add a redirect rule; see docs/reference/rules.md#redirect";
                route.draft.note(Note::closing(format!("redirectRegex: {why}"), instead));
            }
        }
    }

    drafts
}

fn split_by_path(route: &mut RouteBuilder, group: &RouterConditions) -> Vec<Draft> {
    let edits = if route.draft.has_targets() { &route.edits[..] } else { &[] };
    let variants = variants(&group.alternatives, edits).unwrap_or_else(|why| {
        // The route is closed, because the rewrite may be all that keeps clients from the target's
        // other paths.
        let instead = "add the `rewrite` filter manually; see docs/reference/filters.md#rewrite";
        route.draft.note(Note::closing(format!("path rewrite: {why}"), instead));
        vec![(group.alternatives.clone(), None)]
    });

    let mut drafts = Vec::new();
    for (alternatives, rewrite) in variants {
        let mut draft = Draft { hosts: group.hosts.clone(), alternatives, ..route.draft.clone() };
        draft.filters.0.insert(0, Map::from_iter([("clientHeaders".to_owned(), json!({}))]));

        let mut rewrite = rewrite.unwrap_or_else(|| json!({}));
        if let Some(host) = &route.host {
            rewrite["host"] = json!(host);
        }
        if rewrite != json!({}) {
            draft.filters.add("rewrite", rewrite);
        }

        drafts.push(draft);
    }

    drafts
}
