//! Finds conditions that read a header which authentication sets on the same host. They run before
//! authentication, so they trust whatever the client has sent.

use std::collections::BTreeMap;

use tradewind_model::rule::HostPattern;
use tradewind_replication::protection::host_index::{HostIndex, narrower};
use tradewind_rules::documents::header_use::Reader;
use tradewind_rules::filters::header_spelling::common_spelling;

use super::facts::{Purpose, SafetyFacts};
use super::hazard::{Hazard, HazardKind};

/// The rules whose authentication sets headers, by header and host.
pub(super) struct HeaderSetters<'r>(BTreeMap<String, HostIndex<Setter<'r>>>);

type Setter<'r> = (&'r SafetyFacts, Option<&'r HostPattern>);

pub(super) fn find(rules: &[&SafetyFacts]) -> Vec<Hazard> {
    let setters = HeaderSetters::of(rules);
    let mut found = Vec::new();

    for rule in rules {
        for (reader, header) in &rule.headers.read {
            let setter = match reader {
                // `dispatch` runs after the authentication of its rule and sites.
                Reader::Dispatch if setters.is_set_for(rule, header) => None,
                _ if rule.headers.authenticates(header) => Some(*rule),
                _ => setters.meeting(rule, header).next(),
            };
            found.extend(setter.map(|setter| hazard(rule, *reader, header, setter)));
        }
    }
    found
}

impl<'r> HeaderSetters<'r> {
    pub(super) fn of(rules: &[&'r SafetyFacts]) -> HeaderSetters<'r> {
        let mut by_header: BTreeMap<String, HostIndex<Setter<'r>>> = BTreeMap::new();
        for &rule in rules {
            for header in &rule.headers.authenticated {
                let by_host = by_header.entry(common_spelling(header)).or_default();
                for pattern in rule.patterns() {
                    by_host.insert(pattern, (rule, pattern));
                }
            }
        }
        HeaderSetters(by_header)
    }

    /// The headers that any rule sets.
    pub(super) fn headers(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// The rules and sites that set `header` for a host and port of `rule`.
    pub(super) fn meeting(
        &self,
        rule: &SafetyFacts,
        header: &str,
    ) -> impl Iterator<Item = &'r SafetyFacts> {
        let by_host = self.0.get(&common_spelling(header));
        by_host.into_iter().flat_map(move |by_host| {
            rule.patterns().flat_map(move |own| {
                let meets =
                    move |(setter, theirs): &Setter<'r>| setter.meets(rule, narrower(own, *theirs));
                by_host.overlapping(own).into_iter().filter(meets).map(|(setter, _)| setter)
            })
        })
    }

    /// Whether `header` is set by the authentication of `rule` or of one of its sites.
    pub(super) fn is_set_for(&self, rule: &SafetyFacts, header: &str) -> bool {
        rule.headers.authenticates(header)
            || self.meeting(rule, header).any(|setter| setter.purpose == Purpose::Site)
    }
}

fn hazard(rule: &SafetyFacts, reader: Reader, header: &str, setter: &SafetyFacts) -> Hazard {
    let whose = if setter.id == rule.id {
        "its own authentication".to_owned()
    } else {
        format!("the authentication of {}", setter.name())
    };
    let (effect, remedy) = match reader {
        Reader::Match | Reader::When | Reader::Access => (
            "sees the client's value, not the authenticated one",
            "check the user with jwt.claims or in the auth service, or use another header",
        ),
        Reader::RateLimitKey => (
            "sees the client's value, not the authenticated one",
            "use `key.identity` to read the authenticated value, or use another header",
        ),
        Reader::Dispatch => {
            ("never gets a value", "authenticate in this rule or in a site, or use another header")
        }
    };

    let field = reader.field();
    Hazard {
        kind: HazardKind::ForgedHeader,
        rule: rule.id.clone(),
        other: setter.id.clone(),
        subject: format!("{field} {header}"),
        text: format!(
            "`{field}` of {} reads the header {header}, which {whose} sets, so it {effect}",
            rule.name()
        ),
        remedy: remedy.to_owned(),
    }
}
