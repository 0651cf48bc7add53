//! Finds the ConfigMap of ingress-nginx for each ingress class.
//!
//! Invariant: in a cluster, a ConfigMap in a team's namespace never applies, whatever it is called.

use std::collections::BTreeMap;

use super::config_map::Global;
use super::default_headers::DefaultHeaders;
use super::settings::is_listed;
use crate::choices::Choices;
use crate::kubernetes::objects::{Cluster, Key, Object};
use crate::kubernetes::unreadable::ALLOW;
use crate::missing::Note;
use crate::translation::Translation;

/// Keys that only this ConfigMap has. They identify it whatever its name is.
const DISTINCTIVE: &str = "whitelist-source-range allowlist-source-range denylist-source-range \
    global-auth-url block-cidrs block-user-agents block-referers force-ssl-redirect \
    allow-snippet-annotations enable-modsecurity server-snippet location-snippet http-snippet";

/// Where the manifests of ingress-nginx, RKE2 and MicroK8s install the controller.
const NAMESPACES: &str = "ingress-nginx kube-system ingress";

/// The ConfigMaps of ingress-nginx in the input, and what they say for each class.
pub(crate) struct ConfigMaps<'a> {
    cluster: &'a Cluster,
    objects: Vec<&'a Object>,
    /// Whether a flag names the ConfigMap, which then applies to every class.
    is_named: bool,
    by_class: BTreeMap<String, Global>,
}

impl<'a> ConfigMaps<'a> {
    pub(crate) fn find(cluster: &'a Cluster, choices: &Choices) -> ConfigMaps<'a> {
        let objects = match &choices.nginx_config_map {
            Some((namespace, name)) => Vec::from_iter(cluster.get("ConfigMap", namespace, name)),
            None => cluster.of_kind("ConfigMap").filter(|one| is_of_controller(one)).collect(),
        };
        ConfigMaps {
            cluster,
            objects,
            is_named: choices.nginx_config_map.is_some(),
            by_class: BTreeMap::new(),
        }
    }

    /// The ConfigMaps that may apply.
    pub(crate) fn keys(&self) -> impl Iterator<Item = Key> {
        self.objects.iter().map(|object| object.key.clone())
    }

    /// The settings for a class. `class` is its IngressClass, if the input has that.
    pub(crate) fn of_class(
        &mut self,
        name: &str,
        class: Option<&Object>,
        all: &mut Translation,
    ) -> &Global {
        if !self.by_class.contains_key(name) {
            self.by_class.insert(name.to_owned(), self.read(name, class, all));
        }
        &self.by_class[name]
    }

    fn read(&self, name: &str, class: Option<&Object>, all: &mut Translation) -> Global {
        let controller = class.and_then(|class| class.spec()["controller"].as_str());
        let controller = controller.or(self.cluster.controller.as_deref());
        let is_nginx = self.is_named
            || name.contains("nginx")
            || controller.is_some_and(|it| it.contains("nginx"));
        let own = self.candidates(class, is_nginx || controller.is_none());
        match own[..] {
            [] if !is_nginx => Global::default(),
            [] => {
                if self.cluster.is_live() || self.is_named {
                    self.report_missing(name, all);
                }
                if self.is_named || self.is_unreadable() {
                    Global::without_config_map(DefaultHeaders::unknown())
                } else {
                    Global::without_config_map(DefaultHeaders::assumed())
                }
            }
            [first, ..] if own.iter().all(|one| one.body["data"] == first.body["data"]) => {
                Global::read(first, all)
            }
            _ => {
                let what = "there are several ConfigMaps of ingress-nginx, and any may apply";
                all.lacks_nginx_config_map = true;
                let mut global = Global::without_config_map(DefaultHeaders::unknown());
                global.closing_notes.push(Note::closing(what, "name one with --nginx-config-map"));
                global
            }
        }
    }

    fn candidates(&self, class: Option<&Object>, may_be_nginx: bool) -> Vec<&'a Object> {
        let mut trusted = self.objects.clone();
        if self.cluster.is_live() && !self.is_named {
            let annotations = class.map(|class| &class.body["metadata"]["annotations"]);
            let of_release =
                annotations.and_then(|it| it["meta.helm.sh/release-namespace"].as_str());
            trusted.retain(|one| {
                of_release == Some(one.namespace()) || is_listed(one.namespace(), NAMESPACES)
            });
        }
        // Helm gives a class and its ConfigMap the same instance label.
        let instance = class.and_then(|class| label(class, "instance"));
        let mut own = trusted.clone();
        own.retain(|one| instance.is_some() && label(one, "instance") == instance);
        if own.is_empty() && may_be_nginx { trusted } else { own }
    }

    fn is_unreadable(&self) -> bool {
        self.cluster.unreadable.contains("ConfigMap") || self.cluster.has_unread_config_map
    }

    fn report_missing(&self, class: &str, all: &mut Translation) {
        all.lacks_nginx_config_map = true;
        let place = format!("ingress class {class}");
        if self.is_unreadable() {
            return all.note_gap(&place, "the ConfigMap of ingress-nginx cannot be read", ALLOW);
        }
        let instead = match &all.choices.nginx_config_map {
            Some((namespace, name)) => format!("create the ConfigMap {namespace}/{name}"),
            None => "name it, or an empty one, with --nginx-config-map NAMESPACE/NAME".to_owned(),
        };
        all.note_gap(&place, "the ConfigMap of ingress-nginx was not found", &instead);
    }
}

fn is_of_controller(config_map: &Object) -> bool {
    let name = config_map.name();
    let mut keys = config_map.body["data"].as_object().into_iter().flat_map(|data| data.keys());
    let is_nginx = name.contains("nginx") || label(config_map, "name") == Some("ingress-nginx");
    is_nginx && name.ends_with("-controller")
        || is_listed(name, "nginx-load-balancer-conf nginx-load-balancer-microk8s-conf")
        || name == "nginx-configuration" && config_map.namespace().contains("ingress")
        || keys.any(|key| is_listed(key, DISTINCTIVE))
}

fn label<'a>(object: &'a Object, name: &str) -> Option<&'a str> {
    object.body["metadata"]["labels"][format!("app.kubernetes.io/{name}")].as_str()
}
