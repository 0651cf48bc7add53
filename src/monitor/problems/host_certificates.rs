//! Reports hosts of rules that have no certificate, or whose certificate clients reject.

use std::collections::{BTreeMap, BTreeSet};

use tradewind_model::ids::NodeId;
use tradewind_model::moment::Moment;
use tradewind_model::reports::connections::TlsHost;

use crate::detector::{Incident, NEARLY_ALL, second};
use crate::fleet::node_state::Severity;
use crate::fleet::problem::{ClauseRole, Finding, NextStep, named};
use crate::fleet::problem_kind::ProblemKind;
use crate::traffic::fleet_traffic::FleetTraffic;
use crate::traffic::node_row::NodeRow;

/// Which certificates a fleet orders with ACME.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ordering {
    /// The fleet orders no certificates.
    Off,
    /// The fleet orders certificates for the names that operators add.
    AddedNames,
    /// The fleet orders certificates for added names and for the hosts of rules.
    RuleHosts,
}

/// Returns the certificate problems of hosts, and groups hosts with the same problem.
///
/// A missing certificate is ignored if `is_ordered` is true for its host: the order is either under
/// way, or is reported as a problem of its own.
pub fn host_problems(
    traffic: &FleetTraffic,
    ordering: Ordering,
    is_ordered: impl Fn(&str) -> bool,
    now: Moment,
) -> Vec<Finding> {
    let mut groups: BTreeMap<_, BTreeMap<&str, Vec<_>>> = BTreeMap::new();
    for (node, NodeRow { watch, .. }) in traffic.node_rows(now) {
        for (host, handshakes) in &watch.hosts {
            let incident = handshakes.incident(second(now)).filter(|it| it.is_lasting(NEARLY_ALL));
            let (severity, effect) = match (host.has_certificate, incident) {
                (false, _) if is_ordered(&host.name) => continue,
                (true, None) => continue,
                (_, Some(_)) => (Severity::Error, "TLS handshakes for this host fail"),
                (false, None) if watch.redirects => {
                    (Severity::Error, "nodes redirect its requests to HTTPS")
                }
                (false, None) => (Severity::Notice, "it is only reachable over plain HTTP"),
            };

            let group = groups.entry((host.has_certificate, severity)).or_default();
            group.entry(&host.name).or_default().push((host, node, effect, incident));
        }
    }

    let all = groups.into_iter().flat_map(|((has_certificate, severity), by_host)| {
        Finding::each(&Vec::from_iter(by_host.into_values()), |some| {
            host_finding(some.concat(), has_certificate, severity, ordering)
        })
    });
    all.collect()
}

/// Builds one finding from the reports in `group`. Each report has a host, the reporting node, the
/// effect on clients, and the incident of failed handshakes.
fn host_finding(
    mut group: Vec<(&TlsHost, &NodeId, &str, Option<Incident>)>,
    has_certificate: bool,
    severity: Severity,
    ordering: Ordering,
) -> Finding {
    // Pick one host as the example, preferably one whose handshakes fail.
    group.sort_by_key(|(host, _, _, incident)| (incident.is_none(), host.name.clone()));
    let (host, _, effect, incident) = group[0];
    let TlsHost { name, rule, .. } = host;

    let hosts: BTreeSet<&str> = group.iter().map(|(host, ..)| &*host.name).collect();
    let hosts = named(&Vec::from_iter(hosts), "hosts");
    let nodes: BTreeSet<&str> = group.iter().map(|(_, node, ..)| node.as_str()).collect();
    let nodes = named(&Vec::from_iter(nodes), "nodes");

    let (kind, what, next) = if has_certificate {
        let advice = "check that the certificate is valid and trusted, and includes the \
                      intermediate certificates";
        (
            ProblemKind::CertificateRejected,
            "clients reject the certificate",
            NextStep::advise(advice, "tradewind certificate list"),
        )
    } else {
        (ProblemKind::HostWithoutCertificate, "no certificate available", ordering.next_step(name))
    };

    let text = format!("{what} for {hosts} at {nodes}");
    let affected = group.iter().filter_map(|(.., incident)| Some(incident.as_ref()?.rate)).sum();
    let found = Finding { affected, ..Finding::new(severity, kind, text, next) };
    found
        .with(ClauseRole::Evidence, [format!("{name} is a host of {rule}, and {effect}")])
        .about(name)
        .with_rules(group.iter().map(|(host, ..)| &host.rule))
        .with_rule(rule.clone())
        .with_since(incident.map(|incident| incident.began()))
}

impl Ordering {
    fn next_step(self, name: &str) -> NextStep {
        let upload = "tradewind certificate put FILE";
        let add = format!("tradewind certificate add {name}");

        match self {
            Ordering::Off => NextStep::advise(
                "start the orchestrator with --acme and --acme-rules, or upload a certificate",
                upload,
            ),
            Ordering::AddedNames => NextStep::advise(
                "start the orchestrator with --acme-rules, or order the certificate manually",
                add,
            ),
            Ordering::RuleHosts => NextStep::advise(
                "--acme-rules skipped this host; fix the cause, then order the certificate",
                add,
            ),
        }
    }
}
