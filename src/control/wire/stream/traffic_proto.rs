//! Traffic summaries as protobuf messages of at most 2 KiB.
//!
//! What does not fit is left out from the end: the rules are in the order of their importance. Rules
//! that are being rolled out come before them, up to three quarters of the room, and problems of
//! authentication and of relays before those, up to half of it. Refusals and the cache follow
//! the rollouts.

use std::time::Duration;

use prost::Message;
use tradewind_model::login::{AuthFault, AuthProblem};
use tradewind_model::moment::WallTime;
use tradewind_model::readiness::{NotReady, NotReadyCause};
use tradewind_model::reports::outcome_counts::TrafficReport;
use tradewind_model::reports::relay_problem::{NAMED_RELAYS, RelayFault, RelayName, RelayProblem};
use tradewind_model::reports::responses::{PLACES, Responses};
use tradewind_model::reports::traffic::{
    Figures, RefusedClient, RolloutFigures, RuleTraffic, TrafficSummary,
};
use tradewind_proto::conversions::traffic::{latencies_message, read_latencies};
use tradewind_proto::convert::Field;
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};
use tradewind_rules::filters::client_name;

use super::{cache_traffic_proto, file_certificates_proto, outcome_proto, refusal_proto};

/// A summary as a message, without the rules that don't fit.
pub(crate) fn message(summary: &TrafficSummary) -> proto::TrafficSummary {
    let micros = |rtt: Duration| u32::try_from(rtt.as_micros()).unwrap_or(u32::MAX);
    let distances = summary.distances.iter().take(DISTANCES).map(|(region, rtt)| {
        proto::RegionDistance { region: region.clone(), rtt_us: micros(*rtt) }
    });
    let mut message = proto::TrafficSummary {
        window_ms: u32::try_from(summary.window.as_millis()).unwrap_or(u32::MAX),
        total: Some((&summary.total).into()),
        latencies: latencies_message(&summary.latencies),
        rules: Vec::new(),
        distances: distances.collect(),
        rollouts: Vec::new(),
        takes_rollouts: summary.takes_rollouts,
        made_ms: summary.made.0,
        expiring: summary.expiring.iter().take(EXPIRING).map(expiry_message).collect(),
        refused: summary.refused.iter().take(REFUSED).map(refused_message).collect(),
        refusals: None,
        auth_problems: Vec::new(),
        relay_problems: Vec::new(),
        not_ready: summary.not_ready.as_ref().map(not_ready_message),
        file_certificates: None,
        cache: None,
        outcomes: None,
    };
    let mut left = SUMMARY_BYTES.saturating_sub(message.encoded_len());
    let problems = summary.auth_problems.iter().map(auth_problem_message);
    message.auth_problems = fitting_problems(problems, &mut left);
    let problems = summary.relay_problems.iter().map(relay_problem_message);
    message.relay_problems = fitting_problems(problems, &mut left);
    for figures in &summary.rollouts {
        let figures = rollout_message(figures);
        let Some(rest) = left.checked_sub(figures.encoded_len() + ENTRY_BYTES) else { break };
        if rest < SUMMARY_BYTES / 4 {
            break;
        }
        left = rest;
        message.rollouts.push(figures);
    }
    if let Some(files) = &summary.file_certificates {
        message.file_certificates = file_certificates_proto::message(files, &mut left);
    }
    message.refusals = fitting_refusals(summary, &mut left);
    if let Some(cache) = &summary.cache {
        message.cache = cache_traffic_proto::message(cache, &mut left);
    }
    for rule in &summary.rules {
        let rule = proto::RuleTraffic::from(rule);
        let Some(rest) = left.checked_sub(rule.encoded_len() + ENTRY_BYTES) else { break };
        left = rest;
        message.rules.push(rule);
    }
    message
}

/// The problems that leave half of a summary free, and at least the first one if there is room for
/// it. Subtracts their size from the bytes that are `left`.
fn fitting_problems<M: Message>(problems: impl Iterator<Item = M>, left: &mut usize) -> Vec<M> {
    let mut fitting = Vec::new();
    for problem in problems {
        let Some(rest) = left.checked_sub(problem.encoded_len() + ENTRY_BYTES) else { break };
        if rest < SUMMARY_BYTES / 2 && !fitting.is_empty() {
            break;
        }
        *left = rest;
        fitting.push(problem);
    }
    fitting
}

/// The refusals. If they would leave less than a quarter of a summary free, only their totals and their
/// first rule are sent. Subtracts their size from the bytes that are `left`.
fn fitting_refusals(summary: &TrafficSummary, left: &mut usize) -> Option<proto::RefusalSummary> {
    let mut refusals = refusal_proto::message(summary.refusals.as_ref()?);
    if refusals.encoded_len() + SUMMARY_BYTES / 4 > *left {
        refusals.more_sites |= !refusals.sites.is_empty();
        refusals.sites.clear();
        refusals.causes.clear();
        refusals.rules.truncate(1);
    }
    *left = left.checked_sub(refusals.encoded_len() + ENTRY_BYTES)?;
    Some(refusals)
}

/// A report as bytes for a neighbour. Earlier releases limit the size of the whole.
pub fn encode(report: &TrafficReport) -> Vec<u8> {
    let outcomes = report.outcomes.as_ref().map(outcome_proto::message);
    let plain = message(&report.summary);
    let mut whole = proto::TrafficSummary { outcomes, ..plain.clone() };
    while whole.encoded_len() > SUMMARY_BYTES {
        if whole.rules.pop().is_none() {
            return plain.encode_to_vec();
        }
    }
    whole.encode_to_vec()
}

/// A report from these bytes.
pub fn decode(bytes: &[u8]) -> Result<TrafficReport, WireError> {
    field::at_most(bytes.len(), SUMMARY_BYTES, "traffic")?;
    let message =
        proto::TrafficSummary::decode(bytes).map_err(|_| WireError::Undecodable("traffic"))?;
    let outcomes = message.outcomes.as_ref().map(outcome_proto::read).transpose()?;
    Ok(TrafficReport { summary: read(&message)?, outcomes })
}

/// A summary from its message.
pub(crate) fn read(message: &proto::TrafficSummary) -> Result<TrafficSummary, WireError> {
    let outcomes = message.outcomes.as_ref().map_or(0, |it| it.encoded_len() + 2 * ENTRY_BYTES);
    field::at_most(message.encoded_len(), SUMMARY_BYTES + outcomes, "traffic")?;
    let distances = message.distances.iter().map(|one| {
        let region = field::word(one.region.clone(), "region")?;
        Ok((region, Duration::from_micros(one.rtt_us.into())))
    });
    Ok(TrafficSummary {
        window: Duration::from_millis(message.window_ms.into()),
        total: Field::from_wire(&message.total, "total")?,
        latencies: read_latencies(message.latencies.as_ref())?,
        rules: message.rules.iter().map(RuleTraffic::try_from).collect::<Result<_, _>>()?,
        distances: distances.collect::<Result<_, WireError>>()?,
        rollouts: message.rollouts.iter().map(read_rollout).collect::<Result<_, _>>()?,
        takes_rollouts: message.takes_rollouts,
        made: WallTime(message.made_ms),
        expiring: message.expiring.iter().map(read_expiry).collect::<Result<_, _>>()?,
        refused: message.refused.iter().map(read_refused).collect::<Result<_, _>>()?,
        refusals: message.refusals.as_ref().map(refusal_proto::read).transpose()?,
        auth_problems: message.auth_problems.iter().filter_map(read_auth_problem).collect(),
        relay_problems: message.relay_problems.iter().filter_map(read_relay_problem).collect(),
        not_ready: message.not_ready.as_ref().and_then(read_not_ready),
        file_certificates: message.file_certificates.as_ref().map(file_certificates_proto::read),
        cache: message.cache.as_ref().map(cache_traffic_proto::read).transpose()?,
    })
}

fn not_ready_message(not_ready: &NotReady) -> proto::NotReady {
    proto::NotReady {
        rule: not_ready.rule.to_string(),
        cause: not_ready.cause.as_str().to_owned(),
        failed_rule: not_ready.failed_rule.as_ref().map(ToString::to_string).unwrap_or_default(),
    }
}

/// `None` for a cause that only a later release understands.
fn read_not_ready(message: &proto::NotReady) -> Option<NotReady> {
    Some(NotReady {
        rule: field::rule_id(&message.rule).ok()?,
        cause: NotReadyCause::parse(&message.cause)?,
        failed_rule: field::rule_id(&message.failed_rule).ok(),
    })
}

fn auth_problem_message(problem: &AuthProblem) -> proto::AuthProblem {
    proto::AuthProblem {
        fault: problem.fault.as_str().to_owned(),
        source: beginning(&problem.source),
        cause: beginning(&problem.cause),
        rule: problem.rule.as_str().to_owned(),
        failing_rules: problem.failing_rules.iter().map(ToString::to_string).collect(),
    }
}

/// `None` for a problem that only a later release understands.
fn read_auth_problem(message: &proto::AuthProblem) -> Option<AuthProblem> {
    Some(AuthProblem {
        fault: AuthFault::parse(&message.fault)?,
        source: message.source.clone(),
        cause: message.cause.clone(),
        rule: field::rule_id(&message.rule).ok()?,
        failing_rules: message.failing_rules.iter().flat_map(|id| field::rule_id(id)).collect(),
    })
}

fn relay_problem_message(problem: &RelayProblem) -> proto::RelayProblem {
    let relay = |relay: &RelayName| proto::UnreachableRelay {
        node: relay.node.clone(),
        address: relay.address.clone(),
    };
    proto::RelayProblem {
        fault: problem.fault.as_str().to_owned(),
        region: problem.region.clone(),
        rule: problem.rule.as_str().to_owned(),
        // One more than a text names, so that the receiver knows that there are others.
        unreachable: problem.unreachable.iter().take(NAMED_RELAYS + 1).map(relay).collect(),
    }
}

/// `None` for a problem that only a later release understands.
fn read_relay_problem(message: &proto::RelayProblem) -> Option<RelayProblem> {
    let relay = |relay: &proto::UnreachableRelay| RelayName {
        node: relay.node.clone(),
        address: relay.address.clone(),
    };
    Some(RelayProblem {
        fault: RelayFault::parse(&message.fault)?,
        region: field::word(message.region.clone(), "region").ok()?,
        rule: field::rule_id(&message.rule).ok()?,
        unreachable: message.unreachable.iter().map(relay).collect(),
    })
}

fn expiry_message((what, at): &(String, WallTime)) -> proto::Expiry {
    proto::Expiry { what: beginning(what), expires_ms: at.0 }
}

fn refused_message(refused: &RefusedClient) -> proto::RefusedClient {
    proto::RefusedClient {
        rule: refused.rule.as_str().to_owned(),
        limit: refused.limit.clone(),
        client: beginning(&refused.client),
        requests: refused.requests,
        dry_run: refused.is_dry_run,
        redacted: true,
    }
}

fn read_refused(message: &proto::RefusedClient) -> Result<RefusedClient, WireError> {
    let client = field::word(message.client.clone(), "client")?;
    Ok(RefusedClient {
        rule: field::rule_id(&message.rule)?,
        limit: field::word(message.limit.clone(), "limit")?,
        client: if message.redacted { client } else { client_name::redact(&client) },
        requests: field::number(message.requests, "refused")?,
        is_dry_run: message.dry_run,
    })
}

/// As much of a text as there is room for.
fn beginning(text: &str) -> String {
    let end = text.char_indices().map(|(at, char)| at + char.len_utf8());
    let end = end.take_while(|end| *end <= TEXT_BYTES).last().unwrap_or(0);
    text[..end].to_owned()
}

fn read_expiry(message: &proto::Expiry) -> Result<(String, WallTime), WireError> {
    Ok((field::word(message.what.clone(), "expiring")?, WallTime(message.expires_ms)))
}

fn rollout_message(figures: &RolloutFigures) -> proto::RolloutFigures {
    proto::RolloutFigures {
        rule: figures.rule.as_str().to_owned(),
        version: figures.version.get(),
        uses_new: figures.uses_new,
        requests: Some((&figures.now.requests).into()),
        latencies: latencies_message(&figures.now.latencies),
        requests_before: Some((&figures.before.requests).into()),
        latencies_before: latencies_message(&figures.before.latencies),
        waiting: figures.waiting,
        responses: responses_message(&figures.now.responses),
        responses_before: responses_message(&figures.before.responses),
    }
}

fn read_rollout(message: &proto::RolloutFigures) -> Result<RolloutFigures, WireError> {
    let figures = |requests, latencies, responses| {
        let requests = Field::from_wire(requests, "requests")?;
        let (latencies, responses) = (read_latencies(latencies)?, read_responses(responses)?);
        Ok(Figures { requests, latencies, responses })
    };
    Ok(RolloutFigures {
        rule: field::rule_id(&message.rule)?,
        version: field::version(message.version)?,
        uses_new: message.uses_new,
        now: figures(&message.requests, message.latencies.as_ref(), &message.responses)?,
        before: figures(
            &message.requests_before,
            message.latencies_before.as_ref(),
            &message.responses_before,
        )?,
        waiting: message.waiting,
    })
}

fn responses_message(responses: &Responses) -> Vec<u64> {
    let used = responses.0.iter().rposition(|count| *count > 0).map_or(0, |last| last + 1);
    responses.0[..used].to_vec()
}

fn read_responses(message: &[u64]) -> Result<Responses, WireError> {
    field::at_most(message.len(), PLACES, "responses")?;
    let mut responses = Responses::default();
    for (place, count) in message.iter().enumerate() {
        responses.add(place, field::number(*count, "responses")?);
    }
    Ok(responses)
}

/// Of a whole summary.
const SUMMARY_BYTES: usize = 2 << 10;
/// The tag and the length of one rule.
const ENTRY_BYTES: usize = 4;
/// Certificates that are named.
const EXPIRING: usize = 4;
/// Clients beyond a limit that are named.
const REFUSED: usize = 4;
/// Of a path or a client.
const TEXT_BYTES: usize = 100;
/// Regions whose distance is reported.
const DISTANCES: usize = 24;

#[cfg(test)]
mod tests {
    use tradewind_model::reports::cache_traffic::RuleCookies;
    use tradewind_model::reports::connections::{ConnectionFault, Connections, TlsHost};
    use tradewind_model::reports::latencies::{BUCKETS, Latencies};
    use tradewind_model::reports::outcome_counts::TargetError;
    use tradewind_model::reports::outcome_counts::{OutcomeSummary, Outcomes, RuleOutcomes};
    use tradewind_model::reports::refusal::RefusalSummary;
    use tradewind_model::reports::traffic::{Attempts, Requests, TargetCondition, TargetTraffic};
    use tradewind_model::samples;

    use super::*;

    fn target(place: u32) -> TargetTraffic {
        let mut latencies = Latencies::default();
        latencies.add(3, 17);
        latencies.add(9, 2);
        let attempts = Attempts { succeeded: 19, failed: 1, unconnected: 2, timed_out: 3 };
        TargetTraffic { place, attempts, latencies, state: TargetCondition::Ejected }
    }

    fn refused() -> RefusedClient {
        RefusedClient {
            rule: samples::id("login"),
            limit: "5/min".to_owned(),
            client: "198.51.100.7".to_owned(),
            requests: 80,
            is_dry_run: false,
        }
    }

    fn summary(rules: usize) -> TrafficSummary {
        let rule = |number| RuleTraffic {
            rule: samples::id(&format!("shop-{number}")),
            version: Some(samples::version(8)),
            requests: Requests { answered: 20, failed: 4 },
            failed_with: 502,
            targets: vec![target(0), target(2)],
        };
        TrafficSummary {
            window: Duration::from_secs(1),
            total: Requests { answered: 400, failed: 4 },
            latencies: target(0).latencies,
            rules: (0..rules).map(rule).collect(),
            distances: vec![("iad".to_owned(), Duration::from_millis(88))],
            rollouts: Vec::new(),
            takes_rollouts: true,
            made: WallTime(1_800_000_000_000),
            expiring: vec![("/etc/shop.pem".to_owned(), WallTime(1_800_000_100_000))],
            refused: vec![refused()],
            refusals: Some(RefusalSummary { refused: 80, ..RefusalSummary::default() }),
            auth_problems: vec![auth_problem()],
            relay_problems: vec![relay_problem()],
            not_ready: Some(NotReady {
                rule: samples::id("ready"),
                cause: NotReadyCause::NoTarget,
                failed_rule: Some(samples::id("shop")),
            }),
            cache: None,
            file_certificates: None,
        }
    }

    fn relay_problem() -> RelayProblem {
        let relay = RelayName { node: "sin1".to_owned(), address: "10.2.0.5:7600".to_owned() };
        let (region, rule) = ("sin".to_owned(), samples::id("shop"));
        RelayProblem { fault: RelayFault::Unreachable, region, rule, unreachable: vec![relay] }
    }

    #[test]
    fn problems_of_relays_leave_room_and_unknown_ones_are_skipped() {
        let summary = TrafficSummary { relay_problems: vec![relay_problem(); 500], ..summary(3) };
        let mut message = message(&summary);
        message.relay_problems[0].fault = "later".to_owned();
        let received = read(&message).unwrap();
        assert_eq!(received.rules, summary.rules);
        assert_eq!(received.relay_problems.len(), message.relay_problems.len() - 1);
        assert!(received.relay_problems.len() > 5);
    }

    fn auth_problem() -> AuthProblem {
        let (source, cause) = ("staff".to_owned(), "No such file or directory".to_owned());
        let (rule, failing_rules) = (samples::id("shop"), vec![samples::id("cart")]);
        AuthProblem { fault: AuthFault::UnusableFile, source, cause, rule, failing_rules }
    }

    #[test]
    fn problems_of_authentication_leave_room_and_unknown_ones_are_skipped() {
        let summary = TrafficSummary { auth_problems: vec![auth_problem(); 500], ..summary(3) };
        let mut message = message(&summary);
        message.auth_problems[0].fault = "later".to_owned();
        let received = read(&message).unwrap();
        assert_eq!(received.rules, summary.rules);
        assert_eq!(received.auth_problems.len(), message.auth_problems.len() - 1);
        assert!(received.auth_problems.len() > 5);
    }

    fn rollout(number: usize) -> RolloutFigures {
        let (requests, latencies) =
            (Requests { answered: 1 << 20, failed: 7 }, target(0).latencies);
        let mut responses = Responses::default();
        responses.add(0, 3);
        responses.add(8, (1 << 20) - 3);
        let figures = Figures { requests, latencies, responses };
        RolloutFigures {
            rule: samples::id(&format!("shop-{number}")),
            version: samples::version(9),
            uses_new: number == 0,
            now: figures,
            before: figures,
            waiting: 3,
        }
    }

    #[test]
    fn a_summary_is_read_as_it_was_written() {
        let mut summary = summary(3);
        summary.rollouts = vec![rollout(0), rollout(1)];
        assert_eq!(read(&message(&summary)).unwrap(), summary);
        let empty = TrafficSummary::default();
        assert_eq!(read(&message(&empty)).unwrap(), empty);
    }

    #[test]
    fn a_summary_of_many_rules_has_the_first_of_them_in_2_kib() {
        let mut all = summary(1_000);
        for rollouts in [0, 1_000] {
            all.rollouts = (0..rollouts).map(rollout).collect();
            let sent = message(&all);
            assert!((1_900..=2_048).contains(&sent.encoded_len()), "{}", sent.encoded_len());
            let received = read(&sent).unwrap();
            assert!(!received.rules.is_empty());
            assert_eq!(received.rules[..], all.rules[..received.rules.len()]);
            assert_eq!(received.rollouts[..], all.rollouts[..received.rollouts.len()]);
            assert_eq!(received.total, all.total);
        }
    }

    #[test]
    fn a_key_that_an_earlier_release_reports_is_replaced_by_its_digest() {
        for (client, redacted, read) in [
            ("secret", false, "sha256:2bb80d53"),
            ("198.51.100.7", false, "198.51.100.7"),
            // Passed on by an orchestrator of an earlier release.
            ("sha256:2bb80d53", false, "sha256:2bb80d53"),
            ("198.51.100.7 shop.example", true, "198.51.100.7 shop.example"),
        ] {
            let client = client.to_owned();
            let message = proto::RefusedClient { client, redacted, ..refused_message(&refused()) };
            assert_eq!(read_refused(&message).unwrap().client, read);
        }
    }

    #[test]
    fn outcomes_arrive_beside_a_full_summary_on_a_stream_and_within_its_size_at_neighbours() {
        let (rule, counts) = (samples::id("shop"), Outcomes::from_counts(&[90, 1, 2, 0, 0, 5]));
        let outcomes = OutcomeSummary {
            total: counts,
            unknown_symptoms: &[],
            rollouts: vec![(rule.clone(), [counts, Outcomes::default()])],
            rules: vec![
                RuleOutcomes {
                    rule,
                    outcomes: counts,
                    ended: 88,
                    rejected_with: 404,
                    rejected_at: vec![(3, 2)],
                    hedges: tradewind_model::reports::hedges::HedgeCounts([4, 1, 0]),
                };
                30
            ],
            auth_failures: vec![(samples::id("shop"), "wrong_name".to_owned())],
            target_errors: vec![("https://app:443".to_owned(), TargetError::Certificate)],
            connections: Connections {
                usable: 9,
                turned_away: 2,
                failed: 3,
                fault: Some(ConnectionFault::Certificate),
                hosts: vec![TlsHost {
                    name: "www.example".to_owned(),
                    rule: samples::id("www"),
                    has_certificate: true,
                    handshakes: 4,
                    failed: 3,
                }],
                redirects: true,
            },
            failing_checks: vec![("http://10.1.0.10:8080".to_owned(), "status 404".to_owned())],
            cookies: vec![RuleCookies {
                rule: samples::id("shop"),
                misses: 7,
                dropped: Some("cart".to_owned()),
            }],
        };
        let mut sent = message(&summary(1_000));
        sent.outcomes = Some(outcome_proto::message(&outcomes));
        assert!(sent.encoded_len() > SUMMARY_BYTES && read(&sent).is_ok());
        let report = TrafficReport { summary: summary(1_000), outcomes: Some(outcomes) };
        assert_eq!(decode(&encode(&report)).unwrap().outcomes, report.outcomes);
    }

    #[test]
    fn a_node_that_does_not_say_which_symptoms_it_knows_has_those_of_0_3_0() {
        use tradewind_model::reports::outcome_counts::Symptom::*;
        let unknown = |known_symptoms| {
            let sent = proto::OutcomeSummary { known_symptoms, ..Default::default() };
            outcome_proto::read(&sent).unwrap().unknown_symptoms
        };
        assert_eq!(unknown(None), [Unfinished, Redirected, Empty, Slow]);
        assert_eq!(unknown(Some(100)), [], "a later release knows more");
    }

    #[test]
    fn counts_beyond_the_histogram_are_refused() {
        let counts = vec![1; BUCKETS];
        let latencies = Some(proto::LatencyCounts { first: 1, counts });
        assert!(read(&proto::TrafficSummary { latencies, ..Default::default() }).is_err());
    }
}
