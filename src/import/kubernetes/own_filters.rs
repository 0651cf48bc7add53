//! The annotation `tradewind.dev/filters`, whose filters take the place of nginx's snippets.
//!
//! Invariant: these filters apply only to the rules of the annotated object. They cannot refer to
//! another rule, a file on a node or a cached response.

use serde_json::{Map, Value};
use tradewind_rules::documents::text::parse_text;
use tradewind_rules::filters::{KINDS, named};

use super::api::object::Object;
use crate::draft::Draft;
use crate::missing::{Missing, Note};

const ANNOTATION: &str = "tradewind.dev/filters";
const GUIDE: &str = "docs/guides/replacing-ingress-nginx.md#snippets";
/// The fields of `basicAuth` that the annotation may set. They are added to the filter that
/// `auth-type: basic` has created.
const BASIC_AUTH_FIELDS: [&str; 2] = ["userHeader", "forward"];

type Filter = Map<String, Value>;

/// The filters in an object's annotation, or the error from parsing them. Holds `None` if the
/// object lacks the annotation.
#[derive(Default)]
pub(crate) struct OwnFilters(Option<Result<Vec<Filter>, String>>);

impl OwnFilters {
    pub(super) fn of(object: &Object) -> OwnFilters {
        OwnFilters(annotation(object).map(|(key, value)| match value.as_str() {
            Some(text) if key == ANNOTATION => parse(text),
            Some(_) => Err(format!("the annotation name is misspelt as {key}")),
            None => Err("the value must be a string; add | before the list".to_owned()),
        }))
    }

    /// Returns the note that closes a route with a snippet, unless the annotation replaces the
    /// snippet. `holder` names the object on which the user should put the annotation.
    pub(super) fn snippet_note(&self, snippet: &str, holder: &str) -> Option<Note> {
        let instead = format!(
            "add equivalent filters to the {ANNOTATION} annotation of {holder}, or set it to \
             \"[]\" if none are needed; see {GUIDE}"
        );
        self.0.is_none().then(|| Note { instead, ..Missing::Snippet.note(snippet) })
    }

    /// Whether a `rewrite` can lead to a path with this prefix.
    pub(super) fn may_rewrite_to(&self, prefix: &str) -> bool {
        let rewrites = self.0.iter().flatten().flatten().filter_map(|filter| filter.get("rewrite"));
        let mut paths = rewrites
            .flat_map(|it| ["path", "pathTemplate", "prefix"].map(|key| it[key].as_str()))
            .flatten();
        paths.any(|path| {
            let start = path.split('{').next().unwrap_or(path);
            start.starts_with(prefix) || prefix.starts_with(start)
        })
    }

    /// Appends the filters to a draft. An invalid annotation closes the draft.
    pub(super) fn apply(&self, draft: &mut Draft) {
        let Some(filters) = self.0.clone() else { return };
        let added = filters.and_then(|all| all.into_iter().try_for_each(|one| add(one, draft)));
        if let Err(why) = added {
            draft.note(invalid(&why));
        }
    }
}

/// Finds the filters annotation of an object. Misspelt names are found too, so that a typo cannot
/// silently drop an `access` filter.
pub(super) fn annotation(object: &Object) -> Option<(&String, &Value)> {
    object
        .annotations()
        .find(|(key, _)| key.to_ascii_lowercase().starts_with("tradewind.dev/filter"))
}

fn parse(text: &str) -> Result<Vec<Filter>, String> {
    let documents = parse_text(text).map_err(|problems| problems.to_string())?;
    let only = <[_; 1]>::try_from(documents).ok();
    only.and_then(|[document]| serde_json::from_value(document.into()).ok())
        .ok_or_else(|| "the value must be a list of filters".to_owned())
}

fn add(mut filter: Filter, draft: &mut Draft) -> Result<(), String> {
    let when = filter.remove("when");
    let mut entries = filter.into_iter();
    let (Some((key, Value::Object(settings))), None) = (entries.next(), entries.next()) else {
        return Err("each entry must contain exactly one filter and its settings".to_owned());
    };

    match (key.as_str(), when) {
        ("basicAuth", None)
            if settings.keys().all(|it| BASIC_AUTH_FIELDS.contains(&it.as_str())) =>
        {
            let known = draft.filters.0.iter_mut().find_map(|it| it.get_mut(&key)?.as_object_mut());
            known.ok_or("basicAuth requires `auth-type: basic` and its Secret")?.extend(settings);
        }
        (key, _) if !named(key).is_some_and(|kind| kind.in_annotation) => {
            let allowed: Vec<&str> =
                KINDS.iter().filter(|kind| kind.in_annotation).map(|kind| kind.name).collect();
            return Err(format!(
                "filter {key} is not allowed here; allowed filters: {}",
                allowed.join(", ")
            ));
        }
        ("rewrite", Some(when)) => add_rewrite(settings, when, draft),
        ("targetTls" | "clientHeaders", None) => draft.filters.set(&key, settings.into()),
        (key, None) => draft.filters.add(key, settings.into()),
        (key, Some(when)) => draft.filters.add_when(key, settings.into(), when),
    }
    Ok(())
}

/// Adds a conditional `rewrite`. Only the first matching `rewrite` applies, so it is placed before
/// the unconditional `rewrite`, whose host it inherits.
fn add_rewrite(mut settings: Filter, when: Value, draft: &mut Draft) {
    let is_general = |one: &mut Filter| one.contains_key("rewrite") && !one.contains_key("when");
    let general = draft.filters.0.extract_if(.., is_general).next();
    if let Some(host) = general.as_ref().and_then(|one| one["rewrite"].get("host"))
        && !settings.contains_key("hostTemplate")
    {
        settings.entry("host").or_insert_with(|| host.clone());
    }

    draft.filters.add_when("rewrite", settings.into(), when);
    draft.filters.0.extend(general);
}

fn invalid(why: &str) -> Note {
    Note::closing(format!("{ANNOTATION}: {why}"), format!("correct the annotation; see {GUIDE}"))
}
