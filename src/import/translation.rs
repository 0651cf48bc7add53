//! The result of a translation: valid rules with stable ids, and notes about everything else.
//!
//! Invariant: each rule has passed the same validation as a rule from a file.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::rule::ports::{DEFAULT_PORT, RulePorts};
use tradewind_model::rule::{Action, Rule};
use tradewind_model::text::invisible::is_invisible;
use tradewind_rules::documents::document::{ParsedRule, rule_to_yaml};
use tradewind_rules::syntax::problems::Problems;

use super::choices::{Choices, MissingChoice, NodePort};
use super::draft::Draft;
use super::ids::{at_port, id};
use super::input_state::InputState;
use super::missing::Note;
use super::pools::ServicePools;
use super::recipe::Recipe;
use super::summary::Summary;
use super::weights::TargetSet;
use super::{auth_services, closed, mirrors, order, passthrough, shared_sites};

/// The drafts and notes that have been collected from all sources so far.
#[derive(Debug, Default)]
pub struct Translation {
    pub(super) drafts: Vec<Draft>,
    /// Services that get a pool even if no route uses them.
    pub(super) services: Vec<TargetSet>,
    /// Notes that belong to no rule, each with its location in the input.
    pub(super) notes: BTreeSet<(String, Note)>,
    /// The user's choice of entry points, ingress classes and Gateways to serve.
    pub(super) choices: Choices,
    /// The choices that the user still has to make. The affected routes are closed.
    pub(super) missing_choices: BTreeSet<MissingChoice>,
    pub(super) input: InputState,
}

/// The source of a route, and one of the ports at which it is served.
pub type SourceAtPort = (String, NodePort);

/// Returns the port of a translated rule. Such a rule never has more than one port.
pub fn port_of(rule: &Rule) -> NodePort {
    RulePorts::of(rule).names().find(|name| *name != DEFAULT_PORT).map(str::to_owned)
}

/// A translated rule, with notes about the settings that it could not express.
#[derive(Debug)]
pub struct Imported {
    pub rule: ParsedRule,
    pub source: String,
    pub notes: Vec<Note>,
    pub(super) recipe: Option<Recipe>,
}

impl Imported {
    pub fn new(rule: ParsedRule, source: String, notes: Vec<Note>) -> Imported {
        Imported { rule, source, notes, recipe: None }
    }

    /// Validates a draft. An invalid draft becomes a rule that refuses its requests. If that rule
    /// is invalid too, the error holds the draft's source and notes.
    pub(super) fn of_draft(id: &str, draft: Draft) -> Result<Imported, (String, Vec<Note>)> {
        let source = draft.source.clone();
        let (rule, notes) = match draft.check(id) {
            Ok(rule) => (rule, draft.notes.clone()),
            Err(problems) => {
                let mut closed = draft.clone();
                closed.note(invalid(&problems));
                let Some(rule) = closed::refusing_rule(&closed, id) else {
                    return Err((source, closed.notes));
                };
                (rule, closed.notes)
            }
        };

        Ok(Imported { rule, source, notes, recipe: Recipe::of(draft) })
    }

    pub fn source_at_port(&self) -> SourceAtPort {
        (self.source.clone(), port_of(&self.rule.rule))
    }

    pub fn is_pool(&self) -> bool {
        matches!(self.rule.rule.action, Action::Pool(_))
    }
}

/// The finished translation: validated rules, notes and a summary.
#[derive(Debug, Default)]
pub struct Import {
    pub rules: Vec<Imported>,
    pub(crate) notes: Vec<(String, Note)>,
    /// The routes that are left out because they cannot share their port with another route.
    pub displaced: BTreeMap<SourceAtPort, Note>,
    pub missing_choices: Vec<MissingChoice>,
    pub summary: Summary,
    pub input: InputState,
}

impl Translation {
    pub fn new(choices: Choices) -> Translation {
        Translation { choices, ..Translation::default() }
    }

    pub(super) fn note(&mut self, location: &str, note: Note) {
        self.notes.insert((location.to_owned(), note));
    }

    /// Notes a part of the source that could not be read.
    pub(super) fn note_gap(&mut self, location: &str, what: &str, instead: &str) {
        self.input.is_incomplete = true;
        let what = format!("{what}; existing routes keep their access restrictions");
        self.note(location, Note::fault(what, instead));
    }

    /// Assigns ids that begin with `prefix`, and validates all drafts.
    pub fn finish(mut self, prefix: &str) -> Import {
        // List the routes for the summary. A site is included only if it changes or closes the
        // routes of its hosts.
        let routes = self
            .drafts
            .iter()
            .filter(|it| !it.is_site() || it.notes.iter().any(|note| !note.is_advice));
        let routes: BTreeSet<String> = routes.map(|it| it.source.clone()).collect();

        let displaced = self.arrange_ports();

        // Create the rules for auth services and mirrors, and give every draft its id.
        let mut ids = BTreeSet::new();
        let mut drafts =
            auth_services::extract_rules(&mut self.drafts, |name| id(prefix, name, &mut ids));
        let new_id = |name: &str| id(prefix, name, &mut ids);
        drafts.extend(mirrors::extract_rules(
            &mut self.drafts,
            self.choices.ignores_mirrors,
            new_id,
        ));
        drafts.extend(self.drafts.drain(..).map(|it| (id(prefix, &it.name, &mut ids), it)));

        // Add regions and pools, and validate the drafts.
        let pools = self.place_targets(&mut drafts, |name| id(prefix, name, &mut ids));
        let mut rules: Vec<Imported> =
            drafts.into_iter().filter_map(|(id, draft)| self.check(&id, draft)).collect();
        rules.extend(pools);

        let mut import = Import {
            rules,
            notes: self.notes.into_iter().collect(),
            missing_choices: self.missing_choices.into_iter().collect(),
            displaced,
            summary: Summary::default(),
            input: self.input,
        };
        import.summary = Summary::of(routes.iter().map(String::as_str), import.all_notes());
        import
    }

    /// Resolves the conflicts between drafts, separately for each port. Returns the routes that are
    /// left out because they cannot share their port.
    fn arrange_ports(&mut self) -> BTreeMap<SourceAtPort, Note> {
        let mut by_port: BTreeMap<NodePort, Vec<Draft>> = BTreeMap::new();
        for draft in self.drafts.drain(..) {
            by_port.entry(draft.port.clone()).or_default().push(draft);
        }

        // At each port, remove the drafts that lose to others, and name the rest after the port.
        let mut displaced = BTreeMap::new();
        let mut shadowed = Vec::new();
        for (port, mut drafts) in by_port {
            if let Some((removed, note)) = passthrough::settle_whole_port(&mut drafts) {
                displaced
                    .extend(removed.into_iter().map(|it| ((it.source, it.port), note.clone())));
            }

            shadowed.extend(self.arrange(&mut drafts));
            for mut draft in drafts {
                draft.name = at_port(&draft.name, port.as_deref());
                draft.port.clone_from(&port);
                draft.names_ordinary_ports = draft.is_site() && self.choices.has_named_ports();
                self.drafts.push(draft);
            }
        }

        self.note_shadowed(shadowed);

        // Report a displaced route only if no other port serves it. A router without `entryPoints`
        // is at every port, so it is routinely displaced from TCP ports.
        let served: BTreeSet<&String> = self.drafts.iter().map(|it| &it.source).collect();
        let lost = displaced.iter().filter(|((source, _), _)| !served.contains(source));
        self.notes.extend(lost.map(|((source, _), note)| (source.clone(), note.clone())));

        displaced
    }

    /// Orders the drafts of one port, and builds their sites. Removes and returns the drafts that
    /// can never match.
    fn arrange(&self, drafts: &mut Vec<Draft>) -> Vec<Draft> {
        let mut shadowed = passthrough::settle(drafts);

        // Invalid conditions are removed first, because ordering would copy them into the `not` of
        // other rules.
        for draft in
            drafts.iter_mut().filter(|it| it.order.is_some() && !it.alternatives.is_empty())
        {
            if let Err(problems) = closed::check_match(&[], &draft.alternatives) {
                draft.note(invalid(&problems));
                closed::widen(&mut draft.alternatives);
            }
        }
        shadowed.extend(order::apply(drafts));

        if !self.choices.shares_hosts && !self.choices.placement.has_pools() {
            shared_sites::gather(drafts);
        }
        shared_sites::join_sites(drafts);
        shadowed
    }

    /// Sets the region of all targets. With `--pools`, also moves the targets into pools, and
    /// returns the pool rules.
    fn place_targets(
        &mut self,
        drafts: &mut [(String, Draft)],
        new_id: impl FnMut(&str) -> String,
    ) -> Vec<Imported> {
        let placement = &self.choices.placement;
        for (_, draft) in drafts.iter_mut() {
            placement.apply(draft);
        }

        let Some(name) = &placement.pools else { return Vec::new() };
        let mut pools = ServicePools::new(name);
        for (_, draft) in drafts {
            pools.take_targets(draft);
        }
        for mut service in self.services.drain(..) {
            placement.locate(&mut service);
            pools.add(service);
        }

        pools.into_rules(new_id)
    }

    /// Turns a draft into a rule. If not even a closed rule is possible, only the draft's notes are
    /// kept.
    fn check(&mut self, id: &str, draft: Draft) -> Option<Imported> {
        let (source, notes) = match Imported::of_draft(id, draft) {
            Ok(imported) => return Some(imported),
            Err(left) => left,
        };

        let what = "no rule was generated because none of the route's hosts are valid";
        let why = Note::advice(what, "replace variables such as ${DOMAIN} with their values");
        self.notes.extend(notes.into_iter().chain([why]).map(|note| (source.clone(), note)));
        None
    }

    /// Keeps the notes of shadowed drafts, and adds a note for each route that has no draft left.
    fn note_shadowed(&mut self, shadowed: Vec<Draft>) {
        let remaining: BTreeSet<&str> = self.drafts.iter().map(|it| it.source.as_str()).collect();
        for Draft { source, mut notes, .. } in shadowed {
            if !remaining.contains(source.as_str()) {
                let what = "no rule was generated because the route is fully shadowed by \
                            higher-priority routes";
                notes.push(Note::advice(
                    what,
                    "to keep this route, give it a distinct host or path",
                ));
            }
            self.notes.extend(notes.into_iter().map(|note| (source.clone(), note)));
        }
    }
}

fn invalid(problems: &Problems) -> Note {
    let why: Vec<String> = problems.list().iter().map(ToString::to_string).collect();
    Note::closing(
        format!("the generated rule is invalid: {}", why.join("; ")),
        "create this rule manually; see docs/reference/rules.md",
    )
}

impl Import {
    /// Renders a rules file, with the source and the notes of each rule as comments.
    pub fn to_yaml(&self) -> Result<String, Problems> {
        let mut documents = Vec::new();
        if !self.notes.is_empty() {
            let lines =
                self.notes.iter().map(|(location, note)| comment(&format!("{location}: "), note));
            documents.push(format!("# Not taken over:\n{}", lines.collect::<String>()));
        }

        for Imported { rule, source, notes, .. } in &self.rules {
            let notes: String =
                notes.iter().map(|note| comment(&format!("{}: ", note.heading()), note)).collect();
            let rule = rule_to_yaml(&rule.id, &rule.data)?;
            documents.push(format!("# {}\n{notes}{rule}", one_line(source)));
        }

        Ok(documents.join("---\n"))
    }

    /// All notes, each with its location in the input.
    pub fn all_notes(&self) -> impl Iterator<Item = (&str, &Note)> {
        let of_rules = self
            .rules
            .iter()
            .flat_map(|one| one.notes.iter().map(|note| (one.source.as_str(), note)));
        self.notes.iter().map(|(location, note)| (location.as_str(), note)).chain(of_rules)
    }
}

fn comment(before: &str, note: &Note) -> String {
    let closed =
        if note.closes { " (until then, the `access` filter denies all requests)" } else { "" };
    let step = if note.is_advice { "Next" } else { "Instead" };
    format!("# {before}{}. {step}: {}{closed}\n", one_line(&note.what), one_line(&note.instead))
}

/// Replaces line breaks and other invisible characters, so that input cannot escape from a YAML
/// comment.
fn one_line(text: &str) -> String {
    text.chars().map(|c| if is_invisible(c) { ' ' } else { c }).collect()
}
