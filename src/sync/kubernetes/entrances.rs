//! Keeps a running `sync` at its sole Gateway and its sole ingress class when a further one
//! appears.

use std::collections::BTreeSet;

use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::{Cluster, Gateways, Object, is_named};

use crate::console::failure::Failure;

/// The entrances that this process serves.
pub(super) struct Entrances {
    choices: Choices,
    sole_gateway: Option<String>,
    sole_class: Option<String>,
}

impl Entrances {
    pub(super) fn new(flags: Choices) -> Entrances {
        Entrances { choices: flags, sole_gateway: None, sole_class: None }
    }

    /// Checks the flags at the start, before a misspelt name can delete the rules that are served. A
    /// Gateway gets its namespace, so that a later one of the same name is not served.
    pub(super) fn resolve(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        let refuse = |flag: &str, name: &str, names: &BTreeSet<String>| {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            Failure::usage(format!(
                "no rule was changed, because {flag} {name} does not name exactly one"
            ))
            .next(format!("create it first, or choose among these: {}", names.join(", ")))
        };
        let gateways = Gateways::of(cluster, &self.choices).names;
        for chosen in &mut self.choices.gateways {
            let mut named = gateways.iter().filter(|name| is_named(name, chosen));
            match (named.next(), named.next()) {
                (Some(name), None) => chosen.clone_from(name),
                _ => return Err(refuse("--gateway", chosen, &gateways)),
            }
        }
        let classes = classes(cluster);
        match self.choices.ingress_classes.iter().find(|name| !classes.contains(*name)) {
            Some(name) => Err(refuse("--ingress-class", name, &classes)),
            None => Ok(()),
        }
    }

    /// The choices for the cluster as it is now.
    pub(super) fn update(&mut self, cluster: &Cluster) -> &Choices {
        let gateways = Gateways::of(cluster, &self.choices).names;
        keep_sole(&gateways, &mut self.sole_gateway, &mut self.choices.gateways, "--gateway");
        let classes = classes(cluster);
        let chosen = &mut self.choices.ingress_classes;
        keep_sole(&classes, &mut self.sole_class, chosen, "--ingress-class");
        &self.choices
    }
}

/// The names of this controller's ingress classes.
fn classes(cluster: &Cluster) -> BTreeSet<String> {
    let is_ours =
        |class: &&Object| class.spec()["controller"].as_str() == cluster.controller.as_deref();
    cluster.of_kind("IngressClass").filter(is_ours).map(|class| class.name().to_owned()).collect()
}

/// Chooses the entrance that was the only one as soon as there are more. The choice is final, so
/// that deleting that entrance does not publish the other one.
fn keep_sole(
    names: &BTreeSet<String>,
    sole: &mut Option<String>,
    chosen: &mut Vec<String>,
    flag: &str,
) {
    if !chosen.is_empty() {
        return;
    }
    if names.len() <= 1 {
        *sole = names.first().cloned();
    } else if let Some(served) = sole.take() {
        let others: Vec<&str> =
            names.iter().map(String::as_str).filter(|name| *name != served).collect();
        tracing::warn!(
            "{served} stays in service, and {} is not served; the next start needs {flag}",
            others.join(", ")
        );
        chosen.push(served);
    }
}
