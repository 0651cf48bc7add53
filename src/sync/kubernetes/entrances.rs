//! Keeps a running `sync` at its sole Gateway and its sole ingress class when a further one
//! appears.

use std::collections::BTreeSet;

use crate::import::choices::Choices;
use crate::import::kubernetes::{Cluster, Gateways};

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

    /// The choices for the cluster as it is now.
    pub(super) fn update(&mut self, cluster: &Cluster) -> &Choices {
        let gateways = Gateways::of(cluster, &self.choices).names;
        keep_sole(&gateways, &mut self.sole_gateway, &mut self.choices.gateways, "--gateway");
        let classes = cluster
            .of_kind("IngressClass")
            .filter(|class| class.spec()["controller"].as_str() == cluster.controller.as_deref());
        let classes = classes.map(|class| class.name().to_owned()).collect();
        let chosen = &mut self.choices.ingress_classes;
        keep_sole(&classes, &mut self.sole_class, chosen, "--ingress-class");
        &self.choices
    }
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
