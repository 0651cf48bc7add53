//! Upper bounds on the data that a process accepts or accumulates, with their reasons.

use std::time::Duration;

/// Maximum key rotations in a chain: enough for one a week for twenty years.
pub const KEY_LINKS: usize = 1_024;

/// Maximum bytes of a request or response that a rule may buffer.
pub const BUFFER_BYTES: u64 = 1 << 30;
/// Maximum bytes of a tenant's name: enough for any host name.
pub const TENANT_BYTES: usize = 253;
/// Maximum rules in a ledger.
pub const RULES: usize = 1_000_000;

/// Maximum bytes of one rule's data: enough for any valid rule, with room for future fields.
pub const RULE_BYTES: usize = 1 << 20;

/// Maximum rules in one commit: enough to `apply` a whole configuration.
pub const COMMIT_RULES: usize = 200_000;

/// Maximum rules in one rollout. The statistics of all these rules have to share the space in each
/// node's traffic summaries.
pub const ROLLOUT_RULES: usize = 1_000;

/// Maximum branch points that a ledger keeps. Each recovery adds one.
pub const BRANCHES: usize = 1_024;

/// Maximum amount by which one write may raise a rule's version.
pub const VERSION_JUMP: u64 = 1_024;

/// Maximum overrides at a node. The limit is high because overrides make up the whole configuration
/// of nodes that know no fleet (open mode).
pub const OVERRIDES: usize = 100_000;

/// Maximum ordering dependencies between the changes of one write: enough for 1,400 protecting
/// rules that share a host.
pub const WRITE_PREREQUISITES: usize = 2_000_000;

/// Maximum overrides that one gossip message lists by id and version. The rest follow in later
/// rounds.
pub const OVERRIDE_MARKS: usize = 4_096;

/// Maximum bucket hashes with which two nodes compare their overrides.
pub const OVERRIDE_BUCKETS: usize = 256;

/// Maximum nodes whose first key is remembered, to verify their later overrides. This applies in
/// open mode, in which nodes have no certificates.
pub const PINNED_AUTHORS: usize = 10_000;

/// Maximum rule versions that one gossip digest lists. A neighbour notices any further changes from
/// the ledger head in the digest.
pub const DIGEST_VERSIONS: usize = 1_000;

/// Maximum rules that one pull requests by id.
pub const PULL_RULES: usize = 256;

/// Maximum overlays (temporary local rules) on one node.
pub const OVERLAYS: usize = 10_000;

/// Maximum lifetime of an overlay.
pub const OVERLAY_TTL: Duration = Duration::from_hours(30 * 24);

/// Maximum tombstones of deleted rules in a ledger. Beyond this, the ledger forgets the older half.
pub const RETIRED: usize = 20_000;
/// Maximum revocations and similar records that are preserved when retired rules are forgotten.
pub const KEPT_MARKS: usize = 5_000;

/// Maximum names for which the fleet manages certificates.
pub const MANAGED_NAMES: usize = 10_000;
/// Maximum uploaded certificates. A certificate is counted once for each of its names.
pub const UPLOADS: usize = 10_000;
/// Maximum bytes of an uploaded certificate, including its chain and key.
pub const UPLOAD_BYTES: usize = 32 << 10;
/// Maximum names in one upload. Public CAs allow no more in a certificate.
pub const UPLOAD_NAMES: usize = 256;
/// Maximum bytes of an upload's source, which consists of a rule id prefix, a namespace and the
/// name of a Secret.
pub const UPLOAD_SOURCE_BYTES: usize = 512;

/// Maximum writes whose response is remembered, so that a retry gets the same response.
pub const WRITE_IDS: usize = 10_000;

/// Maximum per-rule results in all remembered write responses: enough for five of the largest
/// commits.
pub const WRITE_RESULTS: usize = 1_000_000;

/// Maximum peers in the passive view, which holds a node's candidates for new neighbours.
pub const PASSIVE_VIEW: usize = 32;

/// Maximum entries in a list of neighbours that peers exchange.
pub const NEIGHBOUR_LIST: usize = 64;

/// Maximum new addresses that a node accepts from one peer's list.
pub const NEW_ADDRESSES_PER_LIST: usize = 16;

/// Maximum unverified peer addresses that a node tracks, so that it does not contact one too often.
/// The peers that supplied them have the same limit.
pub const UNVERIFIED_ADDRESSES: usize = 1_024;

/// Maximum neighbours of a node, including inbound ones.
pub const NEIGHBOURS: usize = 32;

/// The size in bytes at which a delta is split into several frames.
pub const FRAME_BYTES: usize = 1 << 20;

/// Maximum bytes buffered while a delta is reassembled from its parts.
pub const ASSEMBLY_BYTES: usize = 1 << 30;

/// Maximum bytes of a rule document: enough for 100,000 typical rules. It also applies to imported
/// files, and to a password file, where it is enough for half a million users.
pub const RULE_TEXT_BYTES: usize = 64 << 20;

/// Maximum bytes of any other file that a user provides, such as settings, a certificate or a
/// token. A bundle of all public CAs has about 220 KiB.
pub const SMALL_FILE_BYTES: usize = 16 << 20;

/// Maximum total bytes of the files that are read together, such as a directory of rules: twice as
/// much as `COMMIT_RULES` typical rules need.
pub const FILE_SET_BYTES: usize = 256 << 20;

/// Maximum values in a rule document, which bounds the memory for parsing it.
pub const DOCUMENT_NODES: usize = 8_000_000;

/// Maximum values that the YAML aliases of one document may expand to.
pub const DOCUMENT_ALIASED: usize = 100_000;

/// Maximum nesting depth of a document. The schema needs nine levels.
pub const DOCUMENT_DEPTH: usize = 24;

/// Maximum keys in a mapping whose keys the schema defines: a few times as many as it needs.
pub const SECTION_KEYS: usize = 64;

/// Maximum validation problems listed for one document. A longer list would not be useful.
pub const PROBLEMS: usize = 100;

/// Maximum characters that a validation problem quotes from the document.
pub const QUOTED_CHARS: usize = 80;

/// Maximum host patterns of a rule.
pub const HOSTS_PER_RULE: usize = 1024;

/// Maximum alternatives in a rule's `match`.
pub const ALTERNATIVES_PER_RULE: usize = 1024;

/// Maximum methods, header conditions or query conditions of one alternative.
pub const CONDITIONS: usize = 64;
/// Maximum entries in `dispatch.rules`, `replay.rules` and `internal.from`.
pub const NAMED_RULES: usize = 1_024;

/// Maximum networks in one condition on the client's address. Each request is compared with all of
/// them.
pub const CLIENT_ADDRESSES: usize = 1_024;

/// Maximum CAs of one `clientCertificate` filter. The first request of a connection parses all of
/// them.
pub const CLIENT_AUTHORITIES: usize = 64;

/// Maximum entries in each list of names or revoked certificates of a `clientCertificate` filter.
pub const CLIENT_NAMES: usize = 1_024;

/// Maximum pages of one `errors` filter.
pub const ERROR_PAGES: usize = 64;

/// Maximum headers in each list of a header edit, and in a fixed response.
pub const HEADER_EDITS: usize = 64;

/// Maximum targets of a rule.
pub const TARGETS_PER_RULE: usize = 4096;
/// The highest `priority` of a target.
pub const MAX_PRIORITY: u8 = 7;
/// Maximum steps in the `use` list of a `balance.regions` entry.
pub const REGION_STEPS: usize = 4;

/// Maximum weight of a target, as in Gateway API.
pub const TARGET_WEIGHT: u32 = 1_000_000;

/// Maximum `capacity` of a target.
pub const TARGET_CAPACITY: u32 = 100_000;

/// Maximum `fall` and `rise` of a health check.
pub const CHECK_THRESHOLD: u32 = 100;

/// Maximum regions or labels of a node selector.
pub const SELECTORS: usize = 256;

/// Maximum bytes of a host name (RFC 1035).
pub const HOST_BYTES: usize = 253;

/// Maximum bytes of a path in a rule.
pub const PATH_BYTES: usize = 4096;

/// Maximum bytes of a header name in a rule.
pub const HEADER_NAME_BYTES: usize = 256;

/// Maximum bytes of a header value, a query name or a query value in a rule.
pub const FIELD_VALUE_BYTES: usize = 4096;

/// Maximum bytes of a region, or of a label's name or value. DNS labels have the same limit.
pub const LABEL_BYTES: usize = 63;

/// Maximum bytes of the body of a fixed response.
pub const RESPOND_BODY_BYTES: usize = 64 << 10;

/// Maximum bytes of the source text of a path regex.
pub const REGEX_BYTES: usize = 4096;

/// Maximum bytes of the NFA of one path regex. A Unicode class that is repeated a few times fits,
/// but large nested repetitions do not.
pub const REGEX_NFA_BYTES: usize = 256 << 10;

/// Maximum bytes of the compiled path regexes of one rule. 1,024 typical regexes take half of this.
pub const REGEX_RULE_BYTES: usize = 32 << 20;

/// Maximum bytes of the compiled path regexes of one write, and of a whole ledger: enough for
/// 40,000 typical regexes.
pub const REGEX_LEDGER_BYTES: usize = 512 << 20;

/// Maximum bytes of the compiled path regexes at a node: those of a full ledger, plus room for the
/// node's own rules.
pub const REGEX_NODE_BYTES: usize = 640 << 20;

/// Maximum Unicode classes in the regexes of a new rule. A large class counts as ten.
pub const REGEX_RULE_CLASSES: usize = 10_000;

/// Maximum Unicode classes in the regexes of one write, and of a whole ledger. They take about as
/// long to compile as `REGEX_LEDGER_BYTES` of automata. Stored rules may exceed the limit.
pub const REGEX_LEDGER_CLASSES: usize = 100_000;

/// Maximum attempts of a retry policy.
pub const RETRY_ATTEMPTS: u32 = 10;

/// Maximum timeout in a rule, in seconds: one day.
pub const TIMEOUT_SECONDS: u64 = 86_400;

/// Maximum latency hint, in seconds. Latency estimates are clamped to the same value.
pub const LATENCY_HINT_SECONDS: u64 = 60;

/// Bytes allowed in a frame beyond its records, for heads, ids, branch points and future fields.
pub const FRAME_SLACK: usize = 64 << 10;

/// Maximum bytes of a short text from another process, such as a region, label, address or release.
pub const WORD_BYTES: usize = 256;

/// Maximum bytes of a human-readable reason: enough for one sentence.
pub const REASON_BYTES: usize = 1_024;

/// Maximum labels of one node.
pub const LABELS: usize = 64;

/// Maximum addresses at which one node serves clients.
pub const TRAFFIC_ADDRESSES: usize = 64;

/// Maximum rule id prefixes, or hosts, in one token.
pub const WRITE_PREFIXES: usize = 64;

/// Maximum orchestrator URLs that a node learns.
pub const ORCHESTRATORS: usize = 64;

/// Maximum rejected rules listed in one report. The fleet view shows the rest as lag.
pub const REJECTED_RULES: usize = 256;

/// Maximum rows in one response to `GET /v1/latency-info`.
pub const LATENCY_ROWS: usize = 10_000;

/// Maximum errors listed in one problem document.
pub const PROBLEM_ERRORS: usize = 1_000;

/// Maximum nodes that an orchestrator remembers: several times the largest planned fleet.
pub const FOLLOWERS: usize = 20_000;

/// Maximum commits whose propagation through the fleet is timed.
pub const TIMED_COMMITS: usize = 1_024;

/// Maximum node reports that are kept in total to measure how fast commits spread, at 32 bytes
/// each. Each node may keep at least 64, even beyond this limit.
pub const TIMED_REPORTS: usize = 1 << 20;

/// Maximum bytes of a commit's author: enough for a user and host name, or an address.
pub(crate) const COMMIT_AUTHOR_BYTES: usize = 256;

/// Maximum bytes of a commit message. The history of each rule in the commit stores a copy.
pub const COMMIT_MESSAGE_BYTES: usize = 1_024;

/// Maximum entries in an orchestrator's list of recent commits.
pub const RECENT_COMMITS: usize = 200;

/// Maximum rules listed for each recent commit.
pub const RECENT_COMMIT_RULES: usize = 20;

/// Maximum versions in the history of one rule.
pub const HISTORY: usize = 20;

/// Maximum ledgers accepted during one recovery. Each may be as large as the fleet's ledger.
pub const OFFERED_LEDGERS: usize = 8;

/// Maximum nodes that a recovery request may name as sources.
pub const RECOVER_FROM: usize = 64;

/// Maximum relays in a list from an orchestrator or a neighbour. The list of removed relays has the
/// same limit.
pub const RELAYS: usize = 256;
/// Maximum relays of one region in a relay list: enough for a node to find a working relay.
pub const RELAYS_PER_REGION: usize = 8;
/// Maximum relay addresses, learned from neighbours, that wait for their first probe.
pub const RELAY_HINTS: usize = 64;
/// Maximum cache parents in one list.
pub const PARENTS: usize = 1_024;
/// Maximum cache parents in one region. More parents would hold more responses, but every node
/// keeps connections to each parent.
pub const PARENTS_PER_REGION: usize = 16;
/// Maximum buckets of shared rate limits in one message from an orchestrator.
pub const USAGE_BUCKETS: usize = 2_048;
/// Maximum rate limit buckets in one usage report. Nodes send ten reports a second, so each has to
/// stay small.
pub const REPORT_BUCKETS: usize = 512;
/// Maximum rate limit buckets in all usage reports of one message, at about 30 bytes each.
pub const REPORTS_BUCKETS: usize = 16_384;
/// Maximum rate limit buckets at a node. Each takes about 100 bytes, or 200 for a shared limit.
pub const NODE_BUCKETS: usize = 131_072;
