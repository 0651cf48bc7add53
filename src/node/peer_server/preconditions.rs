//! The ETags of rules, and conditional requests (RFC 9110, section 13).
//!
//! A malformed or unsupported condition on a write is an error, because ignoring it could apply a
//! write that the client wanted to prevent. On a read it is ignored, and the full response is sent.

use http::header::{HeaderMap, HeaderName, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use tradewind_model::ids::{NodeId, Version};
use tradewind_model::ledger::rule_set::{Effective, Origin};
use tradewind_replication::effects::Expected;

/// Returns the ETag of a rule: `"v7"`, or `"v8.fra2"` for an override.
///
/// A suffix that starts with `~` distinguishes contents with the same version. An overlay adds its
/// hash. A rule from the rules file adds the time it was read, because its versions restart with
/// each process.
pub(super) fn rule_tag(effective: &Effective, overlay: Option<&str>) -> String {
    let version = effective.version.get();
    let mut tag = match &effective.origin {
        Origin::Override(node) => format!("\"v{version}.{node}"),
        Origin::Ledger => format!("\"v{version}"),
        Origin::File => format!("\"v{version}~{:x}", effective.created.0),
    };

    if let Some(overlay) = overlay {
        tag.push('~');
        tag.push_str(&blake3::hash(overlay.as_bytes()).to_hex()[..16]);
    }
    tag.push('"');
    tag
}

/// Whether `If-None-Match` matches `tag`, which means that the client's copy is current.
pub(super) fn is_not_modified(headers: &HeaderMap, tag: &str) -> bool {
    match read_list(headers, &IF_NONE_MATCH) {
        Ok(Some(EntityTags::Any)) => true,
        // `If-None-Match` uses the weak comparison, which ignores `W/`.
        Ok(Some(EntityTags::List(tags))) => {
            tags.iter().any(|one| one.trim_start_matches("W/") == tag)
        }
        Ok(None) | Err(_) => false,
    }
}

/// The condition under which a rule may be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WriteCondition {
    /// The write is unconditional.
    Nothing,
    /// The rule must not exist (`If-None-Match: *`).
    Absent,
    /// The rule must exist (`If-Match: *`).
    Present,
    /// The rule must have one of these versions. The version of an override comes with the node
    /// that wrote it.
    OneOf(Vec<(Version, Option<NodeId>)>),
}

/// The name of an invalid conditional header, and the reason.
pub(super) type BadCondition = (&'static str, String);

impl WriteCondition {
    /// Parses the conditional headers of a write.
    pub(super) fn read(headers: &HeaderMap) -> Result<WriteCondition, BadCondition> {
        if headers.contains_key(IF_UNMODIFIED_SINCE) {
            let detail = "not supported; use If-Match with the ETag of the rule";
            return Err(("If-Unmodified-Since", detail.to_owned()));
        }

        let given = read_list(headers, &IF_MATCH).map_err(|detail| ("If-Match", detail))?;
        let refused = read_list(headers, &IF_NONE_MATCH);
        match (given, refused.map_err(|detail| ("If-None-Match", detail))?) {
            (None, None) => Ok(WriteCondition::Nothing),
            (None, Some(EntityTags::Any)) => Ok(WriteCondition::Absent),
            (None, Some(EntityTags::List(_))) => {
                Err(("If-None-Match", String::from("only * is supported for writes")))
            }
            (Some(_), Some(_)) => {
                let detail = "If-Match and If-None-Match cannot be combined";
                Err(("If-None-Match", detail.to_owned()))
            }
            (Some(EntityTags::Any), None) => Ok(WriteCondition::Present),
            (Some(EntityTags::List(tags)), None) => {
                let versions = tags.iter().map(|tag| read_version(tag));
                versions.collect::<Result<_, _>>().map(WriteCondition::OneOf)
            }
        }
    }

    /// Translates the condition for one rule into the form that the engine checks. Returns `None`
    /// if the condition is already known to fail.
    pub(super) fn expected(&self, current: Option<&Effective>) -> Option<Expected> {
        let current = current.filter(|rule| !rule.body.is_retired());
        // The engine and orchestrators treat a rule that is only in the rules file as absent.
        let in_file = current.is_some_and(|rule| rule.origin == Origin::File);
        let version = |rule: &Effective| match &rule.origin {
            Origin::Override(node) => (rule.version, Some(node.clone())),
            Origin::Ledger | Origin::File => (rule.version, None),
        };

        match (self, current.map(version)) {
            (WriteCondition::Nothing, _) => Some(Expected::Anything),
            (WriteCondition::Absent, _) => (!in_file).then_some(Expected::Absent),
            (WriteCondition::Present, None) => None,
            (WriteCondition::OneOf(versions), Some(current)) if in_file => {
                versions.contains(&current).then_some(Expected::Absent)
            }
            (WriteCondition::Present, Some(_)) if in_file => Some(Expected::Absent),
            (WriteCondition::Present, Some((version, node))) => {
                Some(Expected::Version(version, node))
            }
            (WriteCondition::OneOf(versions), current) => {
                // Expect the listed version that this node has. If it has none of them, it may be
                // behind the orchestrator, so expect the highest.
                let named = versions.iter().find(|named| current.as_ref() == Some(named));
                let (version, node) = named.or(versions.iter().max())?.clone();
                Some(Expected::Version(version, node))
            }
        }
    }
}

/// The value of If-Match or If-None-Match.
enum EntityTags<'h> {
    /// The wildcard `*`.
    Any,
    /// One or more entity tags, including their quotes and any `W/` prefix.
    List(Vec<&'h str>),
}

/// Parses all lines of a header as one list of entity tags. Returns `None` if the header is absent.
fn read_list<'h>(
    headers: &'h HeaderMap,
    name: &HeaderName,
) -> Result<Option<EntityTags<'h>>, String> {
    let mut tags = Vec::new();
    let mut any = false;
    for line in headers.get_all(name) {
        let mut rest = line.to_str().map_err(|_| NOT_A_TAG.to_owned())?.trim();
        any |= rest == "*";
        while !rest.is_empty() && rest != "*" {
            let (tag, after) = split_tag(rest).ok_or_else(|| NOT_A_TAG.to_owned())?;
            tags.push(tag);
            rest = after;
        }
    }

    match (any, tags.is_empty()) {
        (true, true) => Ok(Some(EntityTags::Any)),
        (false, false) => Ok(Some(EntityTags::List(tags))),
        (false, true) if !headers.contains_key(name) => Ok(None),
        _ => Err(NOT_A_TAG.to_owned()),
    }
}

/// Splits a list into its first entity tag and the text after the comma.
fn split_tag(list: &str) -> Option<(&str, &str)> {
    let opaque = list.trim_prefix("W/").strip_prefix('"')?;
    let length = list.len() - opaque.len() + opaque.find('"')? + 1;
    let (tag, rest) = list.split_at(length);

    let rest = rest.trim_start();
    match rest.strip_prefix(',') {
        Some(rest) => Some((tag, rest.trim_start())),
        None => rest.is_empty().then_some((tag, "")),
    }
}

fn read_version(tag: &str) -> Result<(Version, Option<NodeId>), BadCondition> {
    let read = || {
        let inside = tag.strip_circumfix("\"v", '"')?;
        let version = inside.split('~').next()?;
        let (number, node) = match version.split_once('.') {
            Some((number, node)) => (number, Some(NodeId::parse(node)?)),
            None => (version, None),
        };
        Some((Version::new(number.parse().ok()?)?, node))
    };

    read().ok_or_else(|| {
        let detail = match tag.strip_prefix("W/") {
            Some(strong) => format!("{tag} is a weak ETag and never matches; use {strong}"),
            None => format!("{tag} is not a valid rule ETag; expected a value such as \"v7\""),
        };
        ("If-Match", detail)
    })
}

const NOT_A_TAG: &str =
    "expected * or a list of entity tags such as \"v7\", \"v8\" in straight quotes";

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tradewind_model::ids::RuleId;
    use tradewind_model::ledger::record::Body;
    use tradewind_model::moment::WallTime;

    use super::*;

    type Fields<'a> = &'a [(&'a str, &'a [u8])];

    fn read(fields: Fields<'_>) -> Result<WriteCondition, BadCondition> {
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            let name: HeaderName = name.parse().unwrap();
            headers.append(name, http::HeaderValue::from_bytes(value).unwrap());
        }
        WriteCondition::read(&headers)
    }

    fn rule(version: u64, origin: Origin) -> Effective {
        Effective {
            id: RuleId::parse("a").unwrap(),
            version: Version::new(version).unwrap(),
            origin,
            body: Body::Live(Bytes::new()),
            created: WallTime(255),
            changed: WallTime(0),
        }
    }

    #[test]
    fn parses_valid_precondition_headers() {
        let version = |number| (Version::new(number).unwrap(), None);
        let good: [(Fields<'_>, WriteCondition); 8] = [
            (&[], WriteCondition::Nothing),
            (&[("if-match", b"*")], WriteCondition::Present),
            (&[("if-none-match", b" * ")], WriteCondition::Absent),
            (&[("if-match", b"\"v7\"")], WriteCondition::OneOf(vec![version(7)])),
            (
                &[("if-match", b"\"v7\" , \"v8\",")],
                WriteCondition::OneOf(vec![version(7), version(8)]),
            ),
            (
                &[("if-match", b"\"v7\""), ("if-match", b"\"v8\"")],
                WriteCondition::OneOf(vec![version(7), version(8)]),
            ),
            (&[("if-match", b"\"v7~ff~0123\"")], WriteCondition::OneOf(vec![version(7)])),
            (
                &[("if-match", b"\"v8.fra2\"")],
                WriteCondition::OneOf(vec![(Version::new(8).unwrap(), NodeId::parse("fra2"))]),
            ),
        ];

        for (fields, condition) in good {
            assert_eq!(read(fields), Ok(condition), "{fields:?}");
        }
    }

    #[test]
    fn rejects_malformed_or_unsupported_precondition_headers() {
        let bad: [Fields<'_>; 11] = [
            &[("if-match", "\u{201c}v1\u{201d}".as_bytes())],
            &[("if-match", b"v1")],
            &[("if-match", b"")],
            &[("if-match", b"\"v1")],
            &[("if-match", b"\"v1\" \"v2\"")],
            &[("if-match", b"*, \"v1\"")],
            &[("if-match", b"W/\"v1\"")],
            &[("if-match", b"\"abc\"")],
            &[("if-none-match", b"\"v1\"")],
            &[("if-match", b"\"v1\""), ("if-none-match", b"*")],
            &[("if-unmodified-since", b"Sat, 29 Oct 1994 19:43:31 GMT")],
        ];

        for fields in bad {
            assert!(read(fields).is_err(), "{fields:?}");
        }
    }

    #[test]
    fn preconditions_map_to_expected_rule_versions() {
        let version = |number| Expected::Version(Version::new(number).unwrap(), None);
        let either = read(&[("if-match", b"\"v7\", \"v8\"")]).unwrap();
        let held = rule(7, Origin::Ledger);
        assert_eq!(either.expected(Some(&held)), Some(version(7)));
        assert_eq!(either.expected(Some(&rule(6, Origin::Ledger))), Some(version(8)));
        assert_eq!(WriteCondition::Present.expected(Some(&held)), Some(version(7)));
        assert_eq!(WriteCondition::Present.expected(None), None);
        let gone = Effective { body: Body::Retired, ..held };
        assert_eq!(WriteCondition::Present.expected(Some(&gone)), None);
        assert_eq!(WriteCondition::Absent.expected(Some(&gone)), Some(Expected::Absent));

        let in_file = rule(7, Origin::File);
        assert_eq!(WriteCondition::Absent.expected(Some(&in_file)), None);
        assert_eq!(either.expected(Some(&in_file)), Some(Expected::Absent));
        assert_eq!(either.expected(Some(&rule(1, Origin::File))), None);
    }

    #[test]
    fn etag_changes_with_rule_representation() {
        let by_node = rule(8, Origin::Override(NodeId::parse("fra2").unwrap()));
        assert_eq!(rule_tag(&rule(7, Origin::Ledger), None), "\"v7\"");
        assert_eq!(rule_tag(&by_node, None), "\"v8.fra2\"");
        assert_eq!(rule_tag(&rule(1, Origin::File), None), "\"v1~ff\"");
        let with = |overlay| rule_tag(&rule(7, Origin::Ledger), Some(overlay));
        assert!(with("a") != with("b") && with("a").starts_with("\"v7~"));
    }

    #[test]
    fn if_none_match_accepts_weak_etag_in_list() {
        let headers = HeaderMap::from_iter([(IF_NONE_MATCH, "\"v6\", W/\"v7\"".parse().unwrap())]);
        assert!(is_not_modified(&headers, "\"v7\"") && !is_not_modified(&headers, "\"v8\""));
    }
}
