//! Encodes the heartbeats of `sync` as protobuf messages, and its markers as rules. The markers
//! record which source owns a prefix of rule ids, and whether heartbeats are expected from it.
//!
//! A marker is a site for a host under `.invalid`, so it has no effect, and is stored like any
//! other rule. The heartbeat marker keeps its data in the labels of a selector that matches no
//! node.

use std::time::Duration;

use prost::Message;
use serde_json::json;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::Ledger;
use tradewind_model::limits::LABEL_BYTES;
use tradewind_model::moment::millis;
use tradewind_model::protocol::sync_source::{
    HEARTBEAT_TIMEOUTS, Heartbeat, MAX_WARNINGS, Marker, Markers, SourceKind, SyncFailure,
    SyncReport, SyncSource,
};
use tradewind_proto::codecs::{OrDefault, ReadFirst};
use tradewind_proto::convert::{Codec, Field};
use tradewind_proto::error::WireError;
use tradewind_proto::{field, v1 as proto};
use tradewind_rules::documents::document::{ParsedRule, rules_from_yaml_or_json};

/// The pattern that matches the host of every marker.
pub const MARKER_HOSTS: &str = "*.owner.invalid";
/// The prefix that turns the owner marker's host into the heartbeat marker's host.
const HEARTBEAT_HOST: &str = "heartbeat.";
const NAME_LABEL: &str = "sync/source";
const TIMEOUT_LABEL: &str = "sync/heartbeat-timeout-ms";
const FINGERPRINT_DIGITS: usize = 32;

pub fn heartbeat_message(report: &SyncReport) -> proto::SendHeartbeatRequest {
    let Heartbeat { prefix, source, failure } = report.heartbeat.clone();
    let (failure, next) = failure.map(|failure| (failure.cause, failure.next)).unwrap_or_default();
    proto::SendHeartbeatRequest {
        prefix,
        kind: source.kind.as_str().to_owned(),
        fingerprint: source.fingerprint,
        name: short_name(&source.name),
        timeout_ms: millis(source.timeout),
        failure: field::reason(failure),
        next: field::reason(next),
        warnings: report.warnings.to_wire(),
        balancer: Some(report.balancer.to_wire()),
    }
}

pub fn read_heartbeat(message: proto::SendHeartbeatRequest) -> Result<SyncReport, WireError> {
    Marker::Heartbeat.id(&message.prefix).ok_or(WireError::Invalid("prefix"))?;
    let source = source(&message.kind, &message.fingerprint, &message.name, message.timeout_ms)?;
    let failure =
        SyncFailure { cause: field::reason(message.failure), next: field::reason(message.next) };
    let failure = (!failure.cause.is_empty()).then_some(failure);

    Ok(SyncReport {
        heartbeat: Heartbeat { prefix: message.prefix, source, failure },
        warnings: ReadFirst(MAX_WARNINGS).read(&message.warnings, "warnings")?,
        balancer: OrDefault.read(&message.balancer, "balancer")?,
    })
}

/// Hashes the identity of a `sync` source, such as a Docker daemon or a Kubernetes cluster, into
/// the fingerprint that its markers carry.
pub fn fingerprint(identity: &str) -> String {
    blake3::hash(identity.as_bytes()).to_hex()[..FINGERPRINT_DIGITS].to_owned()
}

/// Builds the rule for a marker. Returns `None` if `prefix` cannot begin a rule id.
pub fn marker_rule(marker: Marker, prefix: &str, source: &SyncSource) -> Option<ParsedRule> {
    // The owner marker's bytes must never change, because `sync` recognises its own
    // prefix by comparing them with the stored marker.
    let host = format!("{}.{}.owner.invalid", source.fingerprint, source.kind.as_str());
    let data = match marker {
        Marker::Owner => json!({ "site": {}, "match": { "hosts": [host] } }),
        Marker::Heartbeat => {
            let timeout = millis(source.timeout).to_string();
            let labels = json!({ NAME_LABEL: short_name(&source.name), TIMEOUT_LABEL: timeout });
            let hosts = [format!("{HEARTBEAT_HOST}{host}")];
            json!({ "site": {}, "match": { "hosts": hosts }, "nodes": { "labels": labels } })
        }
    };

    let rule = json!({ "id": marker.id(prefix)?.as_str(), "data": data });
    rules_from_yaml_or_json(&rule.to_string()).ok()?.pop()
}

/// Reads the markers of a prefix. A rule that has a marker's id but not its content is ignored.
pub fn read_markers(ledger: &Ledger, prefix: &str) -> Markers {
    let data = |marker: Marker| {
        let record = ledger.record(&marker.id(prefix)?)?;
        proto::RuleData::decode(&record.body.data()?[..]).ok()
    };
    markers(data(Marker::Owner), data(Marker::Heartbeat))
}

/// Returns the prefix that a rule marks as owned by `sync`, if the rule is an owner's marker.
pub fn owned_prefix<'i>(id: &'i RuleId, data: &[u8]) -> Option<&'i str> {
    let prefix = Marker::Owner.prefix(id).filter(|prefix| !prefix.is_empty())?;
    marked_source(&proto::RuleData::decode(data).ok()?)?;
    Some(prefix)
}

fn markers(owner: Option<proto::RuleData>, heartbeat: Option<proto::RuleData>) -> Markers {
    let owner = owner.as_ref().and_then(marked_source).map(|(fingerprint, _)| fingerprint);
    let registered = heartbeat.as_ref().and_then(registered_source);
    // Ignore a registration by another source. It is left over from before that source's prefix was
    // taken over.
    let registered = registered.filter(|source| owner == Some(&source.fingerprint));
    Markers { owner: owner.map(str::to_owned), registered }
}

fn registered_source(data: &proto::RuleData) -> Option<SyncSource> {
    let (fingerprint, kind) = marked_source(data)?;
    let labels = &data.nodes.as_ref()?.labels;
    let timeout_ms = labels.get(TIMEOUT_LABEL)?.parse().ok()?;
    source(kind, fingerprint, labels.get(NAME_LABEL)?, timeout_ms).ok()
}

/// Extracts the source's fingerprint and kind from a marker's host,
/// `FINGERPRINT.KIND.owner.invalid`.
fn marked_source(data: &proto::RuleData) -> Option<(&str, &str)> {
    let host = data.r#match.as_ref()?.hosts.first()?.strip_suffix(".owner.invalid")?;
    host.trim_start_matches(HEARTBEAT_HOST).split_once('.')
}

fn source(
    kind: &str,
    fingerprint: &str,
    name: &str,
    timeout_ms: u64,
) -> Result<SyncSource, WireError> {
    let kind = SourceKind::parse(kind).ok_or(WireError::Invalid("kind"))?;
    let is_hexadecimal = fingerprint.bytes().all(|byte| byte.is_ascii_hexdigit());
    if fingerprint.len() != FINGERPRINT_DIGITS || !is_hexadecimal {
        return Err(WireError::Invalid("fingerprint"));
    }

    let timeout = Duration::from_millis(timeout_ms);
    if !HEARTBEAT_TIMEOUTS.contains(&timeout) {
        return Err(WireError::Invalid("timeout_ms"));
    }

    Ok(SyncSource { kind, fingerprint: fingerprint.to_owned(), name: short_name(name), timeout })
}

/// Reduces a name to a valid label value.
fn short_name(name: &str) -> String {
    let is_valid = |mark: &char| mark.is_ascii_alphanumeric() || matches!(mark, '-' | '_' | '.');
    let short: String = name.chars().filter(is_valid).take(LABEL_BYTES).collect();
    short.trim_matches(['-', '_', '.']).to_owned()
}

#[cfg(test)]
mod tests {
    use tradewind_model::protocol::report_details::BalancerSettings;

    use super::*;

    fn daemon(identity: &str) -> SyncSource {
        SyncSource {
            kind: SourceKind::Docker,
            fingerprint: fingerprint(identity),
            name: "web1".to_owned(),
            timeout: Duration::from_mins(1),
        }
    }

    fn stored(marker: Marker, source: &SyncSource) -> Option<proto::RuleData> {
        proto::RuleData::decode(marker_rule(marker, "a-", source).unwrap().data).ok()
    }

    #[test]
    fn only_prefix_owner_is_registered_as_sync_source() {
        let (own, other) = (daemon("own"), daemon("other"));
        let heartbeat = || stored(Marker::Heartbeat, &own);
        assert_eq!(markers(stored(Marker::Owner, &own), heartbeat()).registered, Some(own.clone()));
        let taken_over = markers(stored(Marker::Owner, &other), heartbeat());
        assert!(taken_over.registered.is_none() && taken_over.has_other_owner(&own));
        assert_eq!(markers(None, heartbeat()), Markers::default());
        assert_eq!(markers(Some(proto::RuleData::default()), None), Markers::default());
    }

    #[test]
    fn sync_source_name_is_sanitised_for_storage() {
        let name = format!("-web ${{X}}\n\"{}", "ü-x".repeat(100));
        let source = SyncSource { name, ..daemon("own") };
        let read = markers(stored(Marker::Owner, &source), stored(Marker::Heartbeat, &source));
        assert!(read.registered.unwrap().name.starts_with("webX-x"));
    }

    #[test]
    fn heartbeat_fields_are_validated_and_truncated() {
        let failure = Some(SyncFailure { cause: "a cause".to_owned(), next: "a step".to_owned() });
        let heartbeat = Heartbeat { prefix: "a-".to_owned(), source: daemon("own"), failure };
        let balancer = BalancerSettings { trusted_proxies: true, proxy_protocol: false };
        let heartbeat =
            SyncReport { warnings: Vec::from_iter(heartbeat.failure.clone()), heartbeat, balancer };
        let changed = |change: fn(&mut proto::SendHeartbeatRequest)| {
            let mut message = heartbeat_message(&heartbeat);
            change(&mut message);
            read_heartbeat(message).ok()
        };

        assert_eq!(changed(|_| {}), Some(heartbeat.clone()));

        assert_eq!(changed(|it| it.prefix.clear()), None);
        assert_eq!(changed(|it| it.prefix = "a\"".to_owned()), None);
        assert_eq!(changed(|it| it.kind = "nomad".to_owned()), None);
        assert_eq!(changed(|it| it.fingerprint.truncate(31)), None);
        assert_eq!(changed(|it| it.timeout_ms = 999), None);
        assert_eq!(changed(|it| it.timeout_ms = 86_400_001), None);

        assert!(changed(|it| it.timeout_ms = 1_000).is_some());
        assert!(changed(|it| it.timeout_ms = 86_400_000).is_some());

        let many = changed(|it| it.warnings = vec![it.warnings[0].clone(); 99]).unwrap();
        assert_eq!(many.warnings.len(), MAX_WARNINGS);
        let long = changed(|it| it.failure = "x".repeat(9_999)).unwrap().heartbeat;
        assert_eq!(long.failure.unwrap().cause.len(), tradewind_model::limits::REASON_BYTES);
    }
}
