//! Finds the ConfigMap of ingress-nginx for each ingress class. While it is missing, the copy that
//! `sync` has stored applies.
//!
//! Invariant: in a live cluster, the search never picks a ConfigMap in an application's namespace,
//! whatever it is called.

use std::collections::BTreeMap;

use serde_json::Value;

use super::config_map::{Global, to_store};
use super::default_headers::DefaultHeaders;
use super::settings::is_listed;
use crate::choices::Choices;
use crate::kubernetes::api::object::{AnyObject, ConfigMap, IngressClass, Key, Object};
use crate::kubernetes::cluster::Cluster;
use crate::kubernetes::published::PublishedRules;
use crate::kubernetes::unreadable::ALLOW;
use crate::missing::Note;
use crate::translation::Translation;

/// Keys that identify the ConfigMap of ingress-nginx, whatever its name is.
const DISTINCTIVE: &str = "whitelist-source-range allowlist-source-range denylist-source-range \
    global-auth-url block-cidrs block-user-agents block-referers force-ssl-redirect \
    allow-snippet-annotations enable-modsecurity server-snippet location-snippet http-snippet";

/// The namespaces in which ingress-nginx, RKE2 and MicroK8s install the controller.
const NAMESPACES: &str = "ingress-nginx kube-system ingress";

/// The ConfigMaps of ingress-nginx in the input, and the resulting settings of each ingress class.
pub(crate) struct ConfigMaps<'a> {
    cluster: &'a Cluster,
    objects: Vec<&'a ConfigMap>,
    /// The namespace and name of the ConfigMap that a flag names, which applies to every class.
    named: Option<(String, String)>,
    by_class: BTreeMap<String, Global>,
}

impl<'a> ConfigMaps<'a> {
    pub(crate) fn find(cluster: &'a Cluster, choices: &Choices) -> ConfigMaps<'a> {
        let objects = match &choices.nginx_config_map {
            Some((namespace, name)) => Vec::from_iter(cluster.find(namespace, name)),
            None => cluster.all().filter(|one| is_of_controller(one)).collect(),
        };
        ConfigMaps {
            cluster,
            objects,
            named: choices.nginx_config_map.clone(),
            by_class: BTreeMap::new(),
        }
    }

    /// The ConfigMaps that may apply.
    pub(crate) fn keys(&self) -> impl Iterator<Item = Key> {
        self.objects.iter().map(|object| object.key.clone())
    }

    /// Returns the stored copies of the ConfigMaps, updated for the given classes.
    pub(crate) fn to_store<'c>(
        &self,
        classes: impl Iterator<Item = (&'c str, Option<&'c IngressClass>)>,
    ) -> BTreeMap<String, Value> {
        let mut stored = self.cluster.published.input.config_maps.clone();
        for (name, class) in classes {
            if let Some(found) = unambiguous(&self.candidates(name, class)) {
                stored.insert(name.to_owned(), to_store(found));
            }
        }
        stored
    }

    /// Returns the settings for the class `name`. `class` is its IngressClass, if the input
    /// contains it.
    pub(crate) fn of_class(
        &mut self,
        name: &str,
        class: Option<&IngressClass>,
        all: &mut Translation,
    ) -> &Global {
        if !self.by_class.contains_key(name) {
            let mut global = self.read(name, class, all);

            // Even a known copy may lack protection that was added since it was read.
            let is_outdated =
                self.cluster.unreadable.contains("ConfigMap") || self.is_unread(name, class);
            if is_outdated && global.is_for_nginx() {
                let what = "new paths are closed because the service account cannot read \
                            ConfigMaps, and that of ingress-nginx may protect them";
                global.note_for_new_routes = Some(Note::closing(what, ALLOW));
            }
            self.by_class.insert(name.to_owned(), global);
        }
        &self.by_class[name]
    }

    fn read(&self, name: &str, class: Option<&IngressClass>, all: &mut Translation) -> Global {
        let candidates = self.candidates(name, class);
        if let Some(found) = unambiguous(&candidates) {
            return Global::read(found, all);
        }

        // Fall back to the copy that `sync` has stored. For a new class, consider every copy,
        // because its Ingresses may come from any previous class.
        let is_nginx = self.is_nginx(name, class) == Some(true);
        let copies = match self.stored(name) {
            Some(own) => vec![own],
            None if is_nginx => self.all_stored().collect(),
            None => Vec::new(),
        };
        let copies: Vec<&ConfigMap> = copies.iter().filter_map(AnyObject::typed).collect();
        let stored = unambiguous(&copies);
        if candidates.is_empty() && copies.is_empty() && !is_nginx {
            return Global::default();
        }

        // Close the routes if several different ConfigMaps or copies could apply.
        all.input.lacks_nginx_config_map = true;
        let mut global = Global::without_config_map(DefaultHeaders::unknown());
        if !candidates.is_empty() || stored.is_none() && !copies.is_empty() {
            let what =
                "found several ingress-nginx ConfigMaps and cannot determine which one applies";
            global
                .closing_notes
                .push(Note::closing(what, "select a ConfigMap with --nginx-config-map"));
            return global;
        }

        // Report that the ConfigMap is missing, and use the stored copy if there is one.
        let location = format!("ingress class {name}");
        let wanted = self.named.as_ref().map(|(namespace, name)| format!("{namespace}/{name}"));
        let (why, instead) = self.why_missing(wanted.clone().or(stored.map(|it| it.full_name())));

        if let Some(stored) = stored {
            all.note(&location, self.stored_copy_note(stored, &why, &instead));
            global = Global::read(stored, all);
        } else if self.cluster.is_live() || wanted.is_some() {
            // Mark the input as incomplete only if published rules may have protection from a
            // ConfigMap. The mark makes `sync` keep their previous protection. An address list that
            // was edited while `sync` was down would then stay beside its new version.
            let was_incomplete = all.input.is_incomplete;
            let has_nothing_to_keep = self.has_never_applied();
            all.note_gap(&location, &why, &instead);
            all.input.is_incomplete = was_incomplete || !has_nothing_to_keep;
            all.input.stored.began_without_config_map = has_nothing_to_keep;
        }

        // Close new routes while a named ConfigMap has never been read. If nothing suggests that
        // there is one, assume the defaults of ingress-nginx.
        if wanted.is_some() && wanted != stored.map(|it| it.full_name()) && self.cluster.is_live() {
            global.note_for_new_routes =
                Some(Note::closing(format!("{why}, and no stored copy is available"), instead));
        } else if wanted.is_none() && stored.is_none() && !self.is_unreadable() {
            global = Global::without_config_map(DefaultHeaders::assumed());
        }

        global
    }

    /// Returns the note that `stored` applies in place of the missing ConfigMap.
    fn stored_copy_note(&self, stored: &ConfigMap, why: &str, instead: &str) -> Note {
        let keys = Vec::from_iter(
            stored.spec.data.keys().chain(stored.metadata.annotations.keys()).cloned(),
        );
        let keys = if keys.is_empty() { "only defaults".to_owned() } else { keys.join(", ") };

        let what =
            format!("{why}, so sync is using its stored copy of {} ({keys})", stored.full_name());
        let instead = format!(
            "{instead}. Include these keys in the ConfigMap to keep their settings. The previous \
             values are stored in rule {}sync.input",
            self.cluster.published.prefix
        );
        Note::fault(what, instead)
    }

    /// Whether it is certain that no published rule has protection from a ConfigMap.
    fn has_never_applied(&self) -> bool {
        let PublishedRules { input, hsts: hosts, .. } = &self.cluster.published;
        let has_no_route = hosts.keys().all(|host| host.ends_with(".owner.invalid"));
        self.cluster.is_live()
            && input.config_maps.is_empty()
            && (input.began_without_config_map || has_no_route)
    }

    /// Whether a class belongs to ingress-nginx. Returns `None` if its controller is not known.
    fn is_nginx(&self, name: &str, class: Option<&IngressClass>) -> Option<bool> {
        if self.named.is_some() || name.contains("nginx") {
            return Some(true);
        }
        let controller = class.and_then(|class| class.spec.controller.as_ref());
        Some(controller.or(self.cluster.controller.as_ref())?.contains("nginx"))
    }

    /// Returns the stored copy of the ConfigMap for a class. A copy of the ConfigMap that
    /// `--nginx-config-map` names applies to every class.
    fn stored(&self, class: &str) -> Option<AnyObject> {
        let is_named = |it: &AnyObject| self.named == Some((it.key.1.clone(), it.key.2.clone()));
        let own = || read_copy(self.cluster.published.input.config_maps.get(class)?);
        self.all_stored().find(is_named).or_else(own)
    }

    fn all_stored(&self) -> impl Iterator<Item = AnyObject> {
        self.cluster.published.input.config_maps.values().filter_map(read_copy)
    }

    fn candidates(&self, name: &str, class: Option<&IngressClass>) -> Vec<&'a ConfigMap> {
        let mut trusted = self.objects.clone();
        if self.named.is_some() {
            return trusted;
        }

        if self.cluster.is_live() {
            let of_release = class.and_then(|it| it.annotation("meta.helm.sh/release-namespace"));
            trusted.retain(|one| {
                of_release == Some(one.namespace()) || is_listed(one.namespace(), NAMESPACES)
            });
        }

        // Prefer the ConfigMaps of the class's Helm release, which have the same instance label.
        let instance = class.and_then(|class| label(class, "instance"));
        let mut own = trusted.clone();
        own.retain(|one| instance.is_some() && label(one, "instance") == instance);

        match self.stored(name) {
            _ if !own.is_empty() => own,
            // Accept only the ConfigMap that the stored copy was made from. Otherwise the ConfigMap
            // of a second, public controller could replace that of a private one.
            Some(stored) => {
                self.objects.iter().copied().filter(|it| it.key == stored.key).collect()
            }
            None if self.is_nginx(name, class) == Some(false) => own,
            None => trusted,
        }
    }

    fn is_unreadable(&self) -> bool {
        self.cluster.unreadable.contains("ConfigMap") || self.cluster.has_unread_config_map
    }

    /// Whether the ConfigMap of a class may be one whose content could not be read.
    fn is_unread(&self, name: &str, class: Option<&IngressClass>) -> bool {
        self.cluster.has_unread_config_map && self.candidates(name, class).is_empty()
    }

    /// Explains why the ConfigMap is missing, and what to do about it. `wanted` is its name, if
    /// known.
    fn why_missing(&self, wanted: Option<String>) -> (String, String) {
        if self.is_unreadable() {
            return ("failed to read the ingress-nginx ConfigMap".to_owned(), ALLOW.to_owned());
        }

        let instead = match wanted {
            Some(name) => {
                format!(
                    "create the ConfigMap {name}, or select a different one with \
                     --nginx-config-map"
                )
            }
            None => "select the ConfigMap with --nginx-config-map NAMESPACE/NAME (an empty one is \
                 enough if the original had no allow list or authentication)"
                .to_owned(),
        };
        ("the ingress-nginx ConfigMap was not found".to_owned(), instead)
    }
}

fn read_copy(manifest: &Value) -> Option<AnyObject> {
    AnyObject::of_kind("ConfigMap", manifest.clone())
}

/// Returns the first candidate if all candidates have the same data.
fn unambiguous<'a>(candidates: &[&'a ConfigMap]) -> Option<&'a ConfigMap> {
    candidates.first().copied().filter(|first| candidates.iter().all(|one| one.spec == first.spec))
}

/// Whether a ConfigMap appears to hold the settings of ingress-nginx.
pub fn is_of_controller(config_map: &ConfigMap) -> bool {
    let name = config_map.name();
    let mut keys = config_map.spec.data.keys();
    let is_nginx = name.contains("nginx") || label(config_map, "name") == Some("ingress-nginx");
    is_nginx && name.ends_with("-controller")
        || is_listed(name, "nginx-load-balancer-conf nginx-load-balancer-microk8s-conf")
        || name == "nginx-configuration" && config_map.namespace().contains("ingress")
        || keys.any(|key| is_listed(key, DISTINCTIVE))
}

fn label<'a>(object: &'a Object, name: &str) -> Option<&'a str> {
    object.label(&format!("app.kubernetes.io/{name}"))
}
