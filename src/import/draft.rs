//! A rule in the making: what is known of it before it is checked.

use serde_json::{Map, Value, json};
use tradewind_model::rule::passthrough::Carried;
use tradewind_model::rule::pool::NO_ENDPOINTS_HOST;
use tradewind_model::rule::ports::DEFAULT_PORT;
use tradewind_rules::schema::problems::Problems;
use tradewind_rules::wire::document::{ParsedRule, rules_from_yaml_or_json};

use super::alternative::Alternative;
use super::filters::Filters;
use super::missing::Note;
use super::order::Order;
use super::passthrough::HostClaim;
use super::placement::Regions;
use super::sticky::cookie_name;
use super::weights::{Set, targets};

/// A named port of the nodes. None stands for their ordinary ports.
pub type NodePort = Option<String>;

/// A rule that another configuration stands for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Draft {
    /// What its id is made from.
    pub(super) name: String,
    /// Where it comes from, for people.
    pub(super) source: String,
    pub(super) port: NodePort,
    /// Whether it names the ordinary ports. Otherwise a site without `port` applies at every port.
    pub(super) names_ordinary_ports: bool,
    /// Sorted; none for all.
    pub(super) hosts: Vec<String>,
    pub(super) alternatives: Vec<Alternative>,
    /// Conditions for the `not` of every alternative, which play no part in the order of routes.
    pub(super) exclusions: Vec<Value>,
    pub(super) filters: Filters,
    /// The settings of each `mirror` filter, and the targets of its rule, which has no id yet.
    pub(super) mirrors: Vec<(Value, Draft)>,
    /// None if it is for requests.
    pub(super) carried: Option<Carried>,
    /// `targets`, `redirect`, `respond` or `site`, and settings beside it.
    pub(super) data: Map<String, Value>,
    /// The services from which `targets` is made.
    pub(super) sets: Vec<Set>,
    pub(super) regions: Regions,
    pub(super) notes: Vec<Note>,
    /// Its place in the order of the other proxy; none if the order of rules is the same.
    pub(super) order: Option<Order>,
    /// None if it keeps no host from TLS passthrough, as a rule that only accompanies a route.
    pub(super) claim: Option<HostClaim>,
    /// The path at which its auth service redirects by itself, for releases without `signInUrl`.
    pub(super) redirecting_auth_path: Option<&'static str>,
}

impl Draft {
    /// Sets a field, such as `balance`.
    pub(super) fn set(&mut self, key: &str, value: Value) {
        self.data.insert(key.to_owned(), value);
    }

    /// Sets a field of a section, such as `timeouts.request`.
    pub(super) fn set_in(&mut self, section: &str, key: &str, value: Value) {
        let section = self.data.entry(section.to_owned()).or_insert_with(|| json!({}));
        section[key] = value;
    }

    /// Removes a field of a section.
    pub(super) fn remove_in(&mut self, section: &str, key: &str) {
        remove_in(&mut self.data, section, key);
    }

    /// Sends the requests to these services. A sticky cookie without a name gets that of the first.
    pub(super) fn set_services(&mut self, sets: Vec<Set>) {
        let sticky = self.data.get_mut("balance").and_then(|balance| balance.get_mut("sticky"));
        if let (Some(sticky), Some(first)) = (sticky, sets.first())
            && sticky["cookie"].is_null()
        {
            sticky["cookie"] = json!(cookie_name(&first.service));
        }
        self.sets = sets;
        self.write_targets();
    }

    /// Makes `targets` from the services. Without any endpoint, clients get the proxy's own 503, which
    /// counts as a failure.
    pub(super) fn write_targets(&mut self) {
        let all = if self.has_endpoints() {
            json!(targets(&self.sets, self.is_sticky()))
        } else {
            no_endpoints()
        };
        self.set("targets", all);
    }

    pub(super) fn has_endpoints(&self) -> bool {
        self.sets.iter().any(|set| !set.active().is_empty())
    }

    pub(super) fn is_sticky(&self) -> bool {
        self.data.get("balance").is_some_and(|balance| !balance["sticky"].is_null())
    }

    /// Turns the verification of the targets' certificates off.
    pub(super) fn accept_any_certificate(&mut self) {
        self.filters.set("targetTls", json!({ "insecureSkipVerify": true }));
    }

    /// Keeps its requests out of the access log, unless it has that filter already.
    pub(super) fn disable_access_log(&mut self) {
        if !self.filters.0.iter().any(|filter| filter.contains_key("accessLog")) {
            self.filters.add("accessLog", json!({ "off": true }));
        }
    }

    pub(super) fn note(&mut self, note: Note) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Whether a target answers, and not the proxy itself.
    pub(super) fn has_targets(&self) -> bool {
        self.data.contains_key("targets")
    }

    pub(super) fn is_site(&self) -> bool {
        self.data.contains_key("site")
    }

    /// Its alternatives; one without conditions if it has none.
    pub(super) fn all_alternatives(&self) -> Vec<Alternative> {
        if self.alternatives.is_empty() {
            vec![Alternative::new()]
        } else {
            self.alternatives.clone()
        }
    }

    fn with_exclusions(&self) -> Vec<Alternative> {
        let mut alternatives = self.all_alternatives();
        for alternative in alternatives.iter_mut().filter(|_| !self.exclusions.is_empty()) {
            if let Value::Array(not) = alternative.entry("not").or_insert(json!([])) {
                not.extend_from_slice(&self.exclusions);
            }
        }
        alternatives
    }

    /// The rule, checked like one from a file.
    pub(super) fn check(&self, id: &str) -> Result<ParsedRule, Problems> {
        let mut rules = rules_from_yaml_or_json(&self.document(id).to_string())?;
        Ok(rules.remove(0))
    }

    /// The rule as a document. A closed rule keeps its targets, so that removing one filter opens it.
    fn document(&self, id: &str) -> Value {
        let mut filters = self.filters.clone();
        let mut data = self.data.clone();
        let is_site = self.is_site();
        if self.notes.iter().any(|note| note.closes) {
            filters.close();
            if !["targets", "redirect", "respond", "site"].iter().any(|key| data.contains_key(*key))
            {
                data.insert("respond".to_owned(), json!({ "status": 403 }));
            }
        }
        if !self.has_targets() {
            // What only matters for targets has no effect, and is refused.
            filters.0.retain(|one| !one.contains_key("rewrite") && !one.contains_key("targetTls"));
            let kept: &[&str] = match is_site {
                true => &["site", "limits", "timeouts", "retry", "home"],
                false => &["redirect", "respond", "home"],
            };
            data.retain(|key, _| kept.contains(&key.as_str()));
            filters.0.retain(|one| is_site || !one.contains_key("requestHeaders"));
            filters.0.retain(|one| {
                !["clientHeaders", "passthrough", "tcp"].iter().any(|key| one.contains_key(*key))
            });
        }
        for set in self.sets.iter().filter(|set| self.has_targets() && !set.active().is_empty()) {
            set.add_headers("group", &set.name, &mut filters);
        }
        if data.get("targets") == Some(&no_endpoints()) {
            // A health check would look the name up.
            remove_in(&mut data, "health", "active");
            remove_in(&mut data, "health", "standby");
        }
        let mut matching = Map::new();
        if let Some(port) =
            self.port.as_deref().or(self.names_ordinary_ports.then_some(DEFAULT_PORT))
        {
            matching.insert("ports".to_owned(), json!([port]));
        }
        if !self.hosts.is_empty() {
            matching.insert("hosts".to_owned(), json!(self.hosts));
        }
        let alternatives = self.with_exclusions();
        let is_any = alternatives.iter().any(Map::is_empty) || self.passes() && self.has_targets();
        if !is_any {
            matching.insert("any".to_owned(), json!(alternatives));
        }
        if !matching.is_empty() {
            data.insert("match".to_owned(), Value::Object(matching));
        }
        if !filters.0.is_empty() {
            data.insert("filters".to_owned(), json!(filters.0));
        }
        json!({ "id": id, "data": data })
    }
}

/// The targets of a rule without endpoints. No release contacts a target whose weight is 0.
fn no_endpoints() -> Value {
    json!([{ "url": format!("http://{NO_ENDPOINTS_HOST}"), "weight": 0 }])
}

fn remove_in(data: &mut Map<String, Value>, section: &str, key: &str) {
    let Some(Value::Object(fields)) = data.get_mut(section) else { return };
    fields.remove(key);
    if fields.is_empty() {
        data.remove(section);
    }
}
