//! The properties of each rule field: the rule format that introduced it, its inheritance from
//! sites, and its effect with `passthrough`.
//!
//! A filter declares these properties in its `FilterKind`. Any other field without a row in `TABLE` has
//! the format of its parent field. A new field needs a newer format, so a test fails until it has a
//! row.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::filters::Inheritance::{self, All, MostSpecific, Never};
use crate::filters::KINDS;
use crate::filters::WithPassthrough::{self, Applies, Refused};
use crate::schema::descriptor::rule_data;

/// The properties of fields outside `filters`, in the order in which settings are shown.
///
/// Each row has the format that introduced the fields, the path to their message, their names,
/// their inheritance and their effect with passthrough. A message type that occurs at several paths
/// is listed under only one of them.
const TABLE: &[(u32, &str, &str, Inheritance, WithPassthrough)] = &[
    (0, "match.", "any", Never, Refused),
    (17, "match.", "ports", Never, Applies),
    (1, "match.any[].", "clientAddress hostRegex headerText queryText not", Never, Refused),
    (12, "match.any[].", "peerAddress", Never, Refused),
    (12, "match.any[].not[].", "peerAddress", Never, Refused),
    (6, "balance.", "regions spillBelow", Never, Applies),
    (6, "balance.", "sticky", Never, Refused),
    (19, "balance.", "boundedLoad", Never, Applies),
    (0, "balance.hash.", "header cookie", Never, Refused),
    (0, "timeouts.", "connect", MostSpecific, Applies),
    (0, "timeouts.", "perTry", MostSpecific, Refused),
    (0, "timeouts.", "request idle total", MostSpecific, Applies),
    (0, "retry.", "attempts", MostSpecific, Applies),
    (0, "retry.", "on", MostSpecific, Refused),
    (9, "retry.", "hedge", MostSpecific, Refused),
    (10, "retry.", "methods grpcStatuses", MostSpecific, Refused),
    (0, "retry.budget.", "percent minPerSecond window", MostSpecific, Applies),
    (0, "limits.", "maxRequestBody", MostSpecific, Refused),
    (0, "limits.", "maxInFlight", All, Applies),
    (1, "", "buffering site", Never, Refused),
    (5, "", "ready drain", Never, Refused),
    (6, "", "pool home", Never, Applies),
    (19, "connections.", "reuse", Never, Refused),
    (19, "", "notify waitForTarget connections", Never, Applies),
    (19, "", "hostHeader", Never, Refused),
    (20, "", "internal", Never, Refused),
    (19, "health.", "standby", Never, Applies),
    (19, "health.active.", "headers send expect selectsRole", Never, Applies),
    (20, "health.active.", "exclusive fall rise expectBody", Never, Applies),
    (21, "health.active.", "exclusiveBy", Never, Applies),
    (10, "health.active.", "port scheme statuses", Never, Applies),
    (1, "targets[].", "idleTimeout via", Never, Applies),
    (6, "targets[].", "pool priority leaving", Never, Applies),
    (20, "targets[].", "zone capacity", Never, Applies),
    (1, "redirect.", "hostTemplate pathTemplate", Never, Refused),
    (18, "redirect.", "keepPort", Never, Refused),
];

/// Fields that were added to an existing filter: the format, the path and the names. The filter's
/// `FilterKind` has their other properties.
const LATER_FILTER_FIELDS: &[(u32, &str, &str)] = &[
    (1, "filters[].", "when"),
    (1, "filters[].responseHeaders.", "security"),
    (1, "filters[].rewrite.", "mapPaths hostTemplate pathTemplate"),
    (2, "filters[].forwardAuth.", "rememberBy"),
    (3, "filters[].forwardAuth.", "copyCookies"),
    (3, "filters[].jwt.", "tokenHeader tokenCookie"),
    (7, "filters[].cache.", "sessionCookies purgeFrom staleWhileRevalidate errorTtl"),
    (14, "filters[].jwt.", "issuers"),
    (16, "filters[].clientCertificate.", "commonNames revokedSerials revokedFingerprints"),
    (16, "filters[].forwardAuth.", "signInUrl"),
    (19, "filters[].passthrough.", "startTls"),
    (19, "filters[].tcp.", "startTls"),
    (20, "filters[].rateLimit.", "onlyFor"),
    (20, "filters[].rateLimit.key.", "identity"),
    (21, "filters[].jwt.", "anyIssuer"),
];

/// A field, or a kind of value, with the version of the rule format that introduced it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Feature {
    pub format: u32,
    /// Breaks ties between features of the same format: error messages name the highest rank.
    pub(super) rank: usize,
    /// The path to the message that has the field, such as `retry.`.
    pub(super) parent: &'static str,
    pub(super) name: &'static str,
}

/// The `Feature` of each filter and each listed field, by message name and field name.
pub static FEATURES: LazyLock<BTreeMap<(&str, &str), Feature>> = LazyLock::new(|| {
    let filters = KINDS.iter().map(|kind| (kind.format, "filters[].", kind.name));
    let fields = TABLE.iter().map(|&(format, parent, names, ..)| (format, parent, names));

    let mut features = BTreeMap::new();
    for (format, parent, names) in filters.chain(fields).chain(LATER_FILTER_FIELDS.iter().copied())
    {
        let mut keys = parent.split_terminator('.').map(|key| key.trim_end_matches("[]"));
        let message = keys.try_fold(rule_data(), |message, key| message.field(key)?.message());
        let message = message.expect("the tables above name fields of rule.proto");

        for name in names.split(' ') {
            let rank = usize::MAX - features.len();
            features.insert((message.name.as_str(), name), Feature { format, rank, parent, name });
        }
    }

    features
});

/// A field outside `filters`.
pub(super) struct RuleField {
    /// The field's dotted path, such as `retry.hedge`.
    pub(super) path: String,
    pub(super) inheritance: Inheritance,
    pub(super) with_passthrough: WithPassthrough,
}

/// The fields of `TABLE` that are not inside a list.
pub(super) fn rule_fields() -> impl Iterator<Item = RuleField> {
    let rows = TABLE.iter().filter(|(_, parent, ..)| !parent.contains("[]"));
    rows.flat_map(|&(_, parent, names, inheritance, with_passthrough)| {
        let paths = names.split(' ').map(move |name| format!("{parent}{name}"));
        paths.map(move |path| RuleField { path, inheritance, with_passthrough })
    })
}

impl Feature {
    /// The feature's name in error messages, such as `retry.hedge` or `accessLog`.
    pub fn text(&self) -> String {
        format!("{}{}", self.parent.trim_start_matches("filters[]."), self.name)
    }
}
