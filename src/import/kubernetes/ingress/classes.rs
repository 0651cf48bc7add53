//! Ingress classes: which of them this fleet serves, and which of them belong to Traefik.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use crate::choices::{Choices, Entrance, MissingChoice};
use crate::kubernetes::api::object::{Ingress, IngressClass, IngressRoute, Object};
use crate::kubernetes::cluster::Cluster;
use crate::missing::Note;
use crate::translation::Translation;

/// The class that Traefik assumes for an IngressRoute without a class.
const TRAEFIK_CLASS: &str = "traefik";

/// The ingress classes of the input. Objects whose class is not known have the empty class name.
pub(crate) struct IngressClasses<'a> {
    /// The IngressClass objects by name. With an API server, only the classes of this controller
    /// are included.
    declared: BTreeMap<&'a str, &'a IngressClass>,
    default: &'a str,
    /// The names of the declared classes and of the classes that objects refer to. With an API
    /// server, an undeclared class is included only if it was chosen.
    names: BTreeSet<&'a str>,
    of_traefik: BTreeSet<&'a str>,
    chosen: Vec<String>,
    is_final: bool,
    is_live: bool,
}

pub(crate) trait HasIngressClass: Deref<Target = Object> {
    fn class_name(&self) -> Option<&str>;
}

impl HasIngressClass for Ingress {
    fn class_name(&self) -> Option<&str> {
        self.spec.ingress_class_name.as_deref()
    }
}

impl HasIngressClass for IngressRoute {
    fn class_name(&self) -> Option<&str> {
        self.spec.ingress_class_name.as_deref()
    }
}

/// Whether an object is served, judging by its ingress class.
pub(crate) enum ClassAdmission {
    Served,
    /// The object may be private. Its routes are closed with this note, and have the lowest
    /// priority.
    Doubtful(Note),
    LeftOut,
}

impl<'a> IngressClasses<'a> {
    pub(crate) fn read(cluster: &'a Cluster, choices: &Choices) -> IngressClasses<'a> {
        // Collect the IngressClass objects of this controller.
        let is_ours =
            |it: &&IngressClass| !cluster.is_live() || it.spec.controller == cluster.controller;
        let declared = cluster.all().filter(is_ours);
        let declared: BTreeMap<&str, &IngressClass> =
            declared.map(|one| (one.name(), one)).collect();

        // Find the default class. Manifests with several defaults are treated as having none.
        let mut defaults = declared.iter().filter(|(_, class)| {
            let flag =
                class.metadata.annotations.get("ingressclass.kubernetes.io/is-default-class");
            flag.is_some_and(|flag| *flag == "true" || *flag == true)
        });
        let default = match (defaults.next(), defaults.next()) {
            (Some((name, _)), None) => *name,
            (Some((name, _)), Some(_)) if cluster.is_live() => *name,
            _ => "",
        };

        let mut classes = IngressClasses {
            names: declared.keys().copied().collect(),
            declared,
            default,
            of_traefik: BTreeSet::new(),
            chosen: choices.ingress_classes.clone(),
            is_final: choices.are_final,
            is_live: cluster.is_live(),
        };

        // Add the classes that objects use although no IngressClass declares them.
        if classes.is_live {
            // A chosen class needs no IngressClass, because uninstalling the previous controller
            // deletes that object.
            let used = routed(cluster).map(|one| classes.of(one));
            let is_chosen = |name: &&str| classes.chosen.iter().any(|chosen| chosen == name);
            let is_absent = |name: &&str| cluster.unscoped("IngressClass", name).is_none();
            let absent: Vec<&str> = used.filter(is_chosen).filter(is_absent).collect();
            classes.names.extend(absent);
        } else {
            let used: BTreeSet<&str> = routed(cluster).map(|one| classes.of(one)).collect();
            classes.names.extend(used.iter().copied().filter(|name| !name.is_empty()));
            classes.of_traefik = classes.find_traefik_classes(used, cluster);
        }

        classes
    }

    /// The class of an Ingress or IngressRoute.
    pub(crate) fn of(&self, object: &'a dyn HasIngressClass) -> &'a str {
        let named = object.class_name().or(object.annotation("kubernetes.io/ingress.class"));
        named.unwrap_or(if object.key.0 == "IngressRoute" { TRAEFIK_CLASS } else { self.default })
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &'a str> {
        self.names.iter().copied()
    }

    /// The IngressClass object of a class, if the input has it.
    pub(crate) fn object(&self, class: &str) -> Option<&'a IngressClass> {
        self.declared.get(class).copied()
    }

    /// Returns a closing note if a class has settings that may make its Ingresses private, such as
    /// the `IngressClassParams` of AWS. ingress-nginx ignores `parameters`.
    pub(crate) fn settings_note(&self, class: &str, is_for_nginx: bool) -> Option<Note> {
        let spec = &self.object(class)?.spec;
        let location = format!("IngressClass {class}, spec");
        if spec.parameters.is_some() && !is_for_nginx {
            return Some(Note::unknown(&format!("{location}.parameters")));
        }
        spec.notes(&location).pop()
    }

    /// Whether an Ingress is translated as routers of Traefik.
    pub(crate) fn is_for_traefik(&self, ingress: &'a Ingress) -> bool {
        self.of_traefik.contains(self.of(ingress))
            && matches!(self.admit(ingress), ClassAdmission::Served)
    }

    pub(crate) fn admit(&self, object: &'a dyn HasIngressClass) -> ClassAdmission {
        let class = self.of(object);
        if self.is_live && !self.names.contains(class) {
            return ClassAdmission::LeftOut;
        }

        if self.chosen.is_empty() && !self.is_final {
            return self.missing_choice().map_or(ClassAdmission::Served, |choice| {
                ClassAdmission::Doubtful(Note::closing(choice.to_string(), choice.next_step()))
            });
        }

        let is_chosen = |class: &str| self.chosen.iter().any(|chosen| chosen == class);
        if is_chosen(class) || class.is_empty() && self.names.iter().all(|name| is_chosen(name)) {
            return ClassAdmission::Served;
        }
        if class.is_empty() {
            let what = "ingressClassName: not set, and the default ingress class may be private";
            let instead = "set the field, or import the IngressClass objects too";
            return ClassAdmission::Doubtful(Note::closing(what, instead));
        }
        ClassAdmission::LeftOut
    }

    /// Reports a missing choice, the objects that are left out, and flags that name no class.
    pub(crate) fn report(&self, cluster: &'a Cluster, all: &mut Translation) {
        // Report the objects that are left out, and find out whether any waits for a choice.
        let mut is_needed = false;
        let is_excluded = |it| matches!(self.admit(it), ClassAdmission::LeftOut);
        for object in routed(cluster) {
            let class = self.of(object);
            match self.admit(object) {
                ClassAdmission::Doubtful(_) => is_needed = self.chosen.is_empty(),
                ClassAdmission::LeftOut if self.names.contains(class) => {
                    let what = format!("skipped because it uses ingress class {class}");
                    let instead =
                        format!("to serve this ingress class, pass --ingress-class {class}");
                    let note = if self.chosen.is_empty() { Note::fault } else { Note::advice };
                    all.note(&object.source(), note(what, instead));
                }
                ClassAdmission::LeftOut | ClassAdmission::Served => {}
            }
        }

        if is_needed {
            all.missing_choices.extend(self.missing_choice());
        }

        // Report each `--ingress-class` that names no class.
        for name in &self.chosen {
            let flag = format!("--ingress-class {name}");
            if self.is_live && self.object(name).is_none() {
                let what = "no IngressClass matches both this class name and --controller";
                all.note(&flag, Note::fault(what, "create the IngressClass, or correct the flags"));
                // Mark the input as incomplete, so that a mistyped flag does not delete the rules
                // of the Ingresses that it was meant for.
                if !self.names.contains(name.as_str()) && routed(cluster).any(is_excluded) {
                    all.input.is_incomplete = true;
                    all.input.hides_ingresses = true;
                }
            } else if !self.names.contains(name.as_str()) {
                all.note(&flag, Note::new("ingress class not found", "check the spelling"));
            }
        }
    }

    fn missing_choice(&self) -> Option<MissingChoice> {
        (self.names.len() > 1).then(|| MissingChoice {
            kind: Entrance::IngressClass,
            names: self.names.iter().map(|name| (*name).to_owned()).collect(),
        })
    }

    /// Returns the classes in `used` that belong to Traefik. This is decided by the controller of a
    /// class, then by its name, and then by the annotations of its objects.
    fn find_traefik_classes(
        &self,
        mut used: BTreeSet<&'a str>,
        cluster: &'a Cluster,
    ) -> BTreeSet<&'a str> {
        let annotated = |prefix: &str| -> BTreeSet<&'a str> {
            let has_prefix =
                |one: &&Ingress| one.annotations().any(|(key, _)| key.starts_with(prefix));
            cluster.all().filter(has_prefix).map(|one| self.of(one)).collect()
        };
        let for_traefik = annotated("traefik.ingress.kubernetes.io/");
        let for_nginx = annotated("nginx.ingress.kubernetes.io/");

        let name_of = |class: &'a str| {
            self.object(class).and_then(|one| one.spec.controller.as_deref()).unwrap_or(class)
        };
        let is_used = |part: &str| used.iter().any(|class| name_of(class).contains(part));
        // If Traefik is the only controller, assign the Ingresses without a class to it. It serves
        // them, and its entry points may protect them.
        let is_only_controller = (cluster.has_traefik || is_used("traefik")) && !is_used("nginx");

        used.retain(|class| {
            let name = name_of(class);
            let is_likely = for_traefik.contains(class) || class.is_empty() && is_only_controller;
            let is_guessed = is_likely && !for_nginx.contains(class);
            !name.contains("nginx") && (name.contains("traefik") || is_guessed)
        });
        used
    }
}

/// All Ingresses and IngressRoutes.
fn routed(cluster: &Cluster) -> impl Iterator<Item = &dyn HasIngressClass> {
    let ingresses = cluster.all::<Ingress>().map(|it| it as &dyn HasIngressClass);
    ingresses.chain(cluster.all::<IngressRoute>().map(|it| it as &dyn HasIngressClass))
}
