//! A problem as people see it: in the fleet document, in `ListNodes`, and in `check` and `status`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tradewind_model::moment::Moment;
use tradewind_monitor::fleet::node_state::Severity;
use tradewind_monitor::fleet::problem::{ClauseRole, Finding, Urgency};
use tradewind_monitor::problems::assessment::presentation::headline;
use tradewind_proto::codecs::{AsIs, EmptyIsNone};
use tradewind_proto::convert::Field;
use tradewind_proto::{codecs, message, v1 as proto};
use tradewind_rules::word::Word;

/// The maximum number of rules, and of nodes, that a problem lists.
const MAX_LISTED: usize = 1_000;

/// Something that needs attention.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct ProblemEntry {
    pub severity: Word<Severity>,
    pub kind: Option<String>,
    pub text: String,
    pub next: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// `KIND:SUBJECT`, which stays the same while the problem is open.
    pub id: String,
    /// The ids of earlier problems with the same cause that were merged into this one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub includes: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<String>,
    /// The rules that dispatch or replay requests to `rules`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub public_rules: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// The number of affected requests per second.
    pub affected: f64,
    /// The share of its rules' requests that are affected, on `node` or in `region` if either is
    /// set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<f64>,
    /// The affected requests, such as `POST /checkout`, if the problem is limited to them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// How often it has recurred since `firstSeen`.
    pub recurrences: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_seen: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silence: Option<Silence>,
    /// `high` pages the on-call engineer, `low` can wait, and `muted` is never posted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub urgency: Option<Word<Urgency>>,
    /// What is affected, unless `title` already says so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// What is wrong, in a few words.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<String>,
    /// The first part of `text`, without the fault locations, evidence and causes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub what: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub places: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub evidence: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub causes: Vec<String>,
    /// The host, if only its requests are affected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The id of the problem that includes this one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub part_of: Option<String>,
    /// Why the problem ended: `recovered`, `no_traffic`, `no_failures`, or `no_error` if it
    /// persists but is harmless.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolution: Option<String>,
}

/// A silence, which excludes problems from alerts and notifications.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Silence {
    /// `problem`, `rule` or `node`.
    pub scope: String,
    pub name: String,
    pub since: u64,
    pub until: u64,
    pub reason: String,
    pub author: String,
}

message!(ProblemEntry as proto::Problem {
    severity,
    kind = IfGiven,
    text = AsIs,
    next = IfGiven,
    node = IfGiven,
    region = IfGiven,
    rule = IfGiven,
    target = IfGiven,
    command = IfGiven,
    revision = IfGiven,
    since: since_ms = IfGiven,
    id = AsIs,
    rules = AsIs,
    public_rules = AsIs,
    nodes = AsIs,
    affected = AsIs,
    share = IfGiven,
    path = IfGiven,
    includes = AsIs,
    recurrences = AsIs,
    first_seen: first_seen_ms = IfGiven,
    ended: ended_ms = IfGiven,
    urgency = EmptyIsNone,
    subject = IfGiven,
    title = IfGiven,
    what = IfGiven,
    host = IfGiven,
    part_of = IfGiven,
    resolution = IfGiven,
    places = AsIs,
    evidence = AsIs,
    causes = AsIs,
    silence,
});
message!(Silence {
    scope = AsIs,
    name = AsIs,
    since: since_ms,
    until: until_ms,
    reason = AsIs,
    author = AsIs,
});

/// A codec between `None` and the default value of a protobuf field. Unlike `EmptyIsNone`, it never
/// refuses a value.
struct IfGiven;

codecs! {
    [T: Clone + Default + PartialEq] IfGiven, Option<T> as T:
        |it| it.clone().unwrap_or_default(),
        |wire, _| Ok((*wire != T::default()).then(|| wire.clone()));
}

impl ProblemEntry {
    /// Converts a finding to an entry. `wall_at` converts a moment to milliseconds since 1970.
    pub fn of(found: &Finding, wall_at: impl FnOnce(Moment) -> u64) -> ProblemEntry {
        let (subject, title) = headline(found).unzip();
        let clauses = |roles: &[ClauseRole]| {
            found
                .clauses
                .iter()
                .filter(|(role, _)| roles.contains(role))
                .map(|(_, clause)| clause.clone())
                .collect()
        };

        ProblemEntry {
            urgency: Some(found.urgency.into()),
            subject,
            title: title.or_else(|| Some(found.what.clone())),
            what: Some(found.what.clone()),
            places: clauses(&[ClauseRole::Place]),
            evidence: clauses(&[ClauseRole::Evidence, ClauseRole::Effect]),
            causes: clauses(&[ClauseRole::Commit, ClauseRole::Cause]),
            host: found.host.clone(),
            part_of: found.part_of.clone(),
            severity: found.severity.into(),
            kind: Some(found.kind.as_str().to_owned()),
            text: found.text(),
            next: Some(found.next.clone()),
            node: found.node.to_wire(),
            region: found.region.clone(),
            rule: found.rule.to_wire(),
            target: found.target.clone(),
            command: found.command.clone(),
            revision: found.revision.to_wire(),
            since: found.since.map(wall_at),
            id: found.id(),
            rules: found.rules().iter().take(MAX_LISTED).map(ToString::to_string).collect(),
            public_rules: found
                .public_rules
                .iter()
                .take(MAX_LISTED)
                .map(ToString::to_string)
                .collect(),
            nodes: found.nodes().iter().take(MAX_LISTED).map(ToString::to_string).collect(),
            affected: (found.affected.max(0.0) * 1e3).ceil() / 1e3,
            share: found
                .share
                .filter(|it| it.is_finite())
                .map(|it| (it.min(1.0) * 1e3).ceil() / 1e3),
            path: found.path.clone(),
            ..ProblemEntry::default()
        }
    }

    pub fn is_error(&self) -> bool {
        self.severity == Severity::Error
    }

    /// Whether the problem has a high urgency. An entry in a stored journal may lack the urgency,
    /// and is then urgent if it is an error.
    pub fn is_urgent(&self) -> bool {
        self.urgency.as_ref().map_or(self.is_error(), |it| *it == Urgency::High)
    }

    pub fn concerns_rule(&self, id: &str) -> bool {
        self.rules.iter().chain(&self.rule).chain(&self.public_rules).any(|rule| rule == id)
    }

    /// The text and the next step of a notice, on one line.
    pub fn notice(&self) -> Option<String> {
        (self.severity == Severity::Notice).then(|| match self.next.as_deref() {
            None | Some("") => self.text.clone(),
            Some(next) => format!("{}; next: {next}", self.text),
        })
    }

    /// Returns the JSON that commands print, which has `null` for fields that the fleet document
    /// leaves out.
    pub fn with_nulls(&self) -> Value {
        let mut entry = json!(self);
        for key in ["node", "region", "rule", "target", "command", "revision", "since"] {
            entry[key] = entry.get(key).cloned().unwrap_or(Value::Null);
        }
        entry
    }
}
