//! Drafts: rules that are still being assembled and have not been validated.

use serde_json::{Map, Value, json};
use tradewind_model::rule::passthrough::Carried;
use tradewind_model::rule::pool::NO_ENDPOINTS_HOST;
use tradewind_model::rule::ports::DEFAULT_PORT;
use tradewind_rules::documents::document::{ParsedRule, rules_from_yaml_or_json};
use tradewind_rules::syntax::problems::Problems;

use super::alternative::Alternative;
use super::filters::Filters;
use super::missing::Note;
use super::order::Order;
use super::passthrough::TlsHostClaim;
use super::placement::AllowedRegions;
use super::sticky::cookie_name;
use super::weights::{TargetSet, targets};

/// A named port of the nodes, or `None` for their ordinary ports.
pub type NodePort = Option<String>;

/// An unvalidated rule, translated from the configuration of another proxy.
#[derive(Clone, Debug, Default)]
pub(crate) struct Draft {
    /// The name from which the rule's id is derived.
    pub(super) name: String,
    /// The origin of the draft, as shown in messages.
    pub(super) source: String,
    pub(super) port: NodePort,
    /// Whether `match.ports` lists the ordinary ports when `port` is `None`. A site that lists no
    /// ports would apply at every port.
    pub(super) names_ordinary_ports: bool,
    /// The host patterns, sorted. An empty list matches every host.
    pub(super) hosts: Vec<String>,
    pub(super) alternatives: Vec<Alternative>,
    /// Conditions that are added to the `not` of every alternative. They are ignored when routes
    /// are ordered.
    pub(super) exclusions: Vec<Value>,
    pub(super) filters: Filters,
    /// The settings of each `mirror` filter, with the draft of the rule that receives the copies.
    pub(super) mirrors: Vec<(Value, Draft)>,
    /// The kind of connections that the rule forwards, or `None` for an HTTP rule.
    pub(super) carried: Option<Carried>,
    /// The remaining fields of the rule: `targets`, `redirect`, `respond` or `site`, and other
    /// settings.
    pub(super) data: Map<String, Value>,
    /// The services from which `targets` is made.
    pub(super) sets: Vec<TargetSet>,
    pub(super) regions: AllowedRegions,
    pub(super) notes: Vec<Note>,
    /// The route's position in the order of the other proxy. `None` if rule precedence already
    /// yields that order.
    pub(super) order: Option<Order>,
    /// Decides whether this route gets the TLS connections of a host that both a TLS passthrough
    /// route and an HTTP route want. `None` if the rule does not compete for them, such as a helper
    /// rule for another route.
    pub(super) claim: Option<TlsHostClaim>,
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

    pub(super) fn remove_in(&mut self, section: &str, key: &str) {
        remove_in(&mut self.data, section, key);
    }

    /// Sets the services that receive the requests. An unnamed sticky cookie is named after the
    /// first service.
    pub(super) fn set_services(&mut self, sets: Vec<TargetSet>) {
        let sticky = self.data.get_mut("balance").and_then(|balance| balance.get_mut("sticky"));
        if let (Some(sticky), Some(first)) = (sticky, sets.first())
            && sticky["cookie"].is_null()
        {
            sticky["cookie"] = json!(cookie_name(&first.service));
        }

        self.sets = sets;
        self.write_targets();
    }

    /// Builds `targets` from the services. If there is no endpoint, the proxy itself responds with
    /// 503 and records a failure.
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

    /// Keeps the rule's requests out of the access log, unless it already has an `accessLog`
    /// filter.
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

    /// Whether requests are forwarded to targets, rather than answered by the proxy.
    pub(super) fn has_targets(&self) -> bool {
        self.data.contains_key("targets")
    }

    /// Whether the rule refuses some clients.
    pub(super) fn is_protected(&self) -> bool {
        self.notes.iter().any(|note| note.closes) || self.filters.has_protection()
    }

    /// Whether the rule keeps some of its requests from the application, by refusing or redirecting
    /// them.
    pub(super) fn withholds_requests(&self) -> bool {
        self.is_protected() || self.data.contains_key("redirect") || self.filters.has("redirect")
    }

    pub(super) fn is_site(&self) -> bool {
        self.data.contains_key("site")
    }

    /// Returns the alternatives, or a single unconditional alternative if the draft has none.
    pub(super) fn all_alternatives(&self) -> Vec<Alternative> {
        if self.alternatives.is_empty() {
            vec![Alternative::new()]
        } else {
            self.alternatives.clone()
        }
    }

    fn with_exclusions(&self) -> Vec<Alternative> {
        let mut alternatives = self.all_alternatives();
        if self.exclusions.is_empty() {
            return alternatives;
        }

        for alternative in &mut alternatives {
            if let Value::Array(not) = alternative.entry("not").or_insert(json!([])) {
                not.extend_from_slice(&self.exclusions);
            }
        }
        alternatives
    }

    /// Converts the draft into a rule, with the same validation as for a rules file.
    pub(super) fn check(&self, id: &str) -> Result<ParsedRule, Problems> {
        let mut rules = rules_from_yaml_or_json(&self.document(id).to_string())?;
        Ok(rules.remove(0))
    }

    /// Builds the rule as it would appear in a rules file.
    fn document(&self, id: &str) -> Value {
        let mut filters = self.filters.clone();
        let mut data = self.data.clone();
        let is_site = self.is_site();

        // Close the rule if a note demands it. The targets stay, so that removing one filter opens
        // the rule again.
        if self.notes.iter().any(|note| note.closes) {
            filters.close();
            if !["targets", "redirect", "respond", "site"].iter().any(|key| data.contains_key(*key))
            {
                data.insert("respond".to_owned(), json!({ "status": 403 }));
            }
        }

        // Drop the settings that only affect targets, which are invalid in a rule without any.
        if !self.has_targets() {
            filters.0.retain(|one| !one.contains_key("rewrite") && !one.contains_key("targetTls"));
            let kept: &[&str] = if is_site {
                &["site", "limits", "timeouts", "retry", "home"]
            } else {
                &["redirect", "respond", "home"]
            };
            data.retain(|key, _| kept.contains(&key.as_str()));
            filters.0.retain(|one| is_site || !one.contains_key("requestHeaders"));
            filters.0.retain(|one| {
                !["clientHeaders", "passthrough", "tcp"].iter().any(|key| one.contains_key(*key))
            });
        }

        // Add the request headers that apply to a single service.
        for set in self.sets.iter().filter(|set| self.has_targets() && !set.active().is_empty()) {
            set.add_headers("group", &set.name, &mut filters);
        }

        // Turn off health checks of the placeholder target, whose host cannot be resolved.
        if data.get("targets") == Some(&no_endpoints()) {
            remove_in(&mut data, "health", "active");
            remove_in(&mut data, "health", "standby");
        }

        let matching = self.match_section();
        if !matching.is_empty() {
            data.insert("match".to_owned(), Value::Object(matching));
        }
        if !filters.0.is_empty() {
            data.insert("filters".to_owned(), json!(filters.0));
        }
        json!({ "id": id, "data": data })
    }

    fn match_section(&self) -> Map<String, Value> {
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
        let is_any = alternatives.iter().any(Map::is_empty)
            || self.forwards_connections() && self.has_targets();
        if !is_any {
            matching.insert("any".to_owned(), json!(alternatives));
        }

        matching
    }
}

/// The placeholder `targets` of a rule without endpoints. The weight is 0, so nodes send it no
/// requests.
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
