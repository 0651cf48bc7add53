//! Formats one line of the access log as JSON, from a request's record and text fields.
//!
//! The thread that serves a request only copies the texts. The writer thread formats many lines in
//! a row, which costs a fraction of formatting each line between two requests (Yang et al.,
//! "NanoLog: A Nanosecond Scale Logging System", USENIX ATC 2018). Batches and files are handled
//! elsewhere.

use std::borrow::Cow;

use data_encoding::HEXLOWER;
use http::Version;
use memchr::{memchr, memchr2, memmem, memrchr};

use crate::access_log::json_text::{field_value, number, string};
use crate::access_log::{json_text, timestamps};
use crate::refusals::LoggedRefusal;
use crate::request_record::{PASSED_TLS, RequestRecord};

/// A copy of a log line's text fields, which is kept while the request runs.
#[derive(Debug)]
pub struct LineTexts {
    pub(crate) lengths: Lengths,
    /// All texts, concatenated.
    pub(crate) bytes: Vec<u8>,
}

/// The text fields of a log line. `None` is written as `null`.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogTextFields<'a> {
    pub client: Option<&'a [u8]>,
    pub method: Option<&'a [u8]>,
    /// The host, which is logged as empty unless it is visible ASCII.
    pub host: Option<&'a [u8]>,
    /// The path, in UTF-8.
    pub path: Option<&'a [u8]>,
    /// The request id, which is logged as empty unless it is visible ASCII.
    pub request_id: Option<&'a [u8]>,
    /// The user agent, which is logged as empty unless it is visible ASCII.
    pub user_agent: Option<&'a [u8]>,
    /// The referring page, which is logged without its query, and as empty unless it is visible
    /// ASCII.
    pub referrer: Option<&'a [u8]>,
    pub rule: Option<&'a [u8]>,
    pub target: Option<&'a [u8]>,
    /// The relay that forwarded the request to the target. Omitted from the line if `None`.
    pub relay: Option<&'a [u8]>,
    /// The node that sent the request to this node for forwarding. Omitted from the line if `None`.
    pub from: Option<&'a [u8]>,
    /// The relay in a third region on the way to `relay`. Omitted from the line if `None`.
    pub detour: Option<&'a [u8]>,
    /// The rule or site that refused the request. Omitted from the line if `None`.
    pub refused_by: Option<&'a [u8]>,
    /// The rule to which `rule` delegated the request. Omitted from the line if `None`.
    pub internal_rule: Option<&'a [u8]>,
    /// What the error type does not say about a failure. Omitted from the line if `None`.
    pub error_detail: Option<&'a [u8]>,
    /// The rate limit that refused the request. Omitted from the line if `None`.
    pub limit: Option<&'a [u8]>,
    /// Omitted from the line if `None`.
    pub tenant: Option<&'a [u8]>,
}

/// The length of each text in bytes, in the order of the fields of `LogTextFields`.
pub(crate) type Lengths = [u16; 17];

impl LineTexts {
    pub(crate) fn new() -> LineTexts {
        LineTexts { lengths: [NONE; 17], bytes: Vec::with_capacity(USUAL) }
    }

    /// Copies the texts of a new request, except for its rule, target and nodes, which are not
    /// known yet. Truncates long texts, and removes user names and passwords from URLs.
    pub(crate) fn copy(&mut self, texts: &LogTextFields<'_>) {
        let LogTextFields { client, method, host, path, request_id, user_agent, referrer, .. } =
            *texts;
        let host = host.map(without_userinfo);
        let path = path.map(without_credentials);
        let referrer = referrer.map(without_query).map(without_credentials);
        let path = path.as_deref();
        let referrer = referrer.as_deref();

        self.bytes.clear();
        self.lengths[RULE..].fill(NONE);
        let texts = [client, method, host, path, request_id, user_agent, referrer];
        for (index, text) in texts.into_iter().enumerate() {
            self.append(index, text);
        }
    }

    pub fn add_route(&mut self, rule: Option<&[u8]>, target: Option<&[u8]>) {
        self.append(RULE, rule);
        self.append(RULE + 1, target);
    }

    /// Adds the nodes of a relayed request. Call this after `add_route`.
    pub fn add_nodes(&mut self, relay: Option<&[u8]>, from: Option<&[u8]>, detour: Option<&[u8]>) {
        self.append(RULE + 2, relay);
        self.append(RULE + 3, from);
        self.append(RULE + 4, detour);
    }

    /// Adds the rule or site that refused the request. Call this after `add_nodes`.
    pub fn add_refused_by(&mut self, id: &[u8]) {
        self.append(RULE + 5, Some(id));
    }

    /// Adds what became of a dispatch or a replay. Call this after `add_refused_by`.
    pub fn add_delegation(&mut self, internal_rule: Option<&str>, error_detail: Option<&str>) {
        self.append(RULE + 6, internal_rule.map(str::as_bytes));
        self.append(RULE + 7, error_detail.map(str::as_bytes));
    }

    /// Adds the rate limit that refused the request. Call this after `add_delegation`.
    pub fn add_limit(&mut self, limit: &str) {
        self.append(RULE + 8, Some(limit.as_bytes()));
    }

    /// Adds the request's tenant, after all other texts.
    pub fn add_tenant(&mut self, tenant: &str) {
        self.append(RULE + 9, Some(tenant.as_bytes()));
    }

    fn append(&mut self, index: usize, text: Option<&[u8]>) {
        let text = text.map(cut);
        self.bytes.extend_from_slice(text.unwrap_or_default());
        self.lengths[index] = text.map_or(NONE, |text| text.len() as u16);
    }
}

impl<'a> LogTextFields<'a> {
    /// Splits the texts of one line off the front of `all`.
    pub(crate) fn take(lengths: Lengths, all: &mut &'a [u8]) -> LogTextFields<'a> {
        let mut take = |index: usize| match lengths[index] {
            NONE => None,
            length => all.split_off(..usize::from(length)),
        };

        // The fields must be taken in the order in which they were copied.
        LogTextFields {
            client: take(0),
            method: take(1),
            host: take(2),
            path: take(3),
            request_id: take(4),
            user_agent: take(5),
            referrer: take(6),
            rule: take(RULE),
            target: take(RULE + 1),
            relay: take(RULE + 2),
            from: take(RULE + 3),
            detour: take(RULE + 4),
            refused_by: take(RULE + 5),
            internal_rule: take(RULE + 6),
            error_detail: take(RULE + 7),
            limit: take(RULE + 8),
            tenant: take(RULE + 9),
        }
    }
}

/// Appends a request's JSON line, whose only newline is at its end. `time` is when the request
/// began.
pub(crate) fn write(
    time: &timestamps::Text,
    record: &RequestRecord,
    texts: &LogTextFields<'_>,
    line: &mut Vec<u8>,
) {
    // Write the time, the client and its request.
    line.extend_from_slice(b"{\"time\":\"");
    line.extend_from_slice(time);
    line.extend_from_slice(b"\",\"client\":");
    string(texts.client, line);
    line.extend_from_slice(match record.protocol {
        Version::HTTP_10 => b",\"protocol\":\"HTTP/1.0\",\"method\":",
        Version::HTTP_2 => b",\"protocol\":\"HTTP/2\",\"method\":",
        Version::HTTP_3 => b",\"protocol\":\"HTTP/3\",\"method\":",
        PASSED_TLS if record.is_tcp => b",\"protocol\":\"TCP\",\"method\":",
        PASSED_TLS => b",\"protocol\":\"TLS\",\"method\":",
        _ => b",\"protocol\":\"HTTP/1.1\",\"method\":".as_slice(),
    });

    string(texts.method, line);
    line.extend_from_slice(b",\"host\":");
    field_value(texts.host, line);
    line.extend_from_slice(b",\"path\":");
    string(texts.path, line);

    line.extend_from_slice(b",\"request_id\":");
    field_value(texts.request_id, line);
    line.extend_from_slice(b",\"user_agent\":");
    field_value(texts.user_agent, line);
    line.extend_from_slice(b",\"referrer\":");
    field_value(texts.referrer, line);
    write_if_present(b",\"tenant\":", texts.tenant, line);

    // Write the route: the rule, the target and any relays.
    line.extend_from_slice(b",\"rule\":");
    string(texts.rule, line);
    line.extend_from_slice(b",\"rule_version\":");
    match record.rule_version {
        Some(version) => number(version.get(), line),
        None => line.extend_from_slice(b"null"),
    }
    write_if_present(b",\"internal_rule\":", texts.internal_rule, line);
    line.extend_from_slice(b",\"target\":");
    string(texts.target, line);

    write_if_present(b",\"relay\":", texts.relay, line);
    write_if_present(b",\"detour\":", texts.detour, line);
    write_if_present(b",\"from\":", texts.from, line);

    // Write the outcome.
    line.extend_from_slice(b",\"attempts\":");
    number(record.attempts.into(), line);
    line.extend_from_slice(b",\"status\":");
    number(record.status.into(), line);
    if let Some(refusal) = record.refusal {
        write_refusal(refusal, texts, line);
    }
    write_results(record, line);
    write_if_present(b",\"error_detail\":", texts.error_detail, line);

    // Write the sizes and the timings, and end the line.
    if record.received > 0 {
        line.extend_from_slice(b",\"request_bytes\":");
        number(record.received, line);
    }
    line.extend_from_slice(b",\"bytes\":");
    number(record.sent, line);
    write_timings(record, line);
    line.extend_from_slice(if record.outcome.is_complete() && !record.is_cut_off {
        b",\"complete\":true}\n".as_slice()
    } else {
        b",\"complete\":false}\n"
    });
}

#[inline]
fn write_timings(record: &RequestRecord, line: &mut Vec<u8>) {
    line.extend_from_slice(b",\"duration_ms\":");
    json_text::millis(record.duration, line);
    line.extend_from_slice(b",\"overhead_ms\":");
    match record.overhead {
        Some(overhead) => json_text::millis(overhead, line),
        None => line.extend_from_slice(b"null"),
    }
    if let Some(connecting) = record.connecting {
        line.extend_from_slice(b",\"connect_ms\":");
        json_text::millis(connecting, line);
    }
    if let Some(queued) = record.queued {
        line.extend_from_slice(b",\"queued_ms\":");
        json_text::millis(queued, line);
    }
}

/// Writes the fields that only some requests have.
#[inline]
fn write_results(record: &RequestRecord, line: &mut Vec<u8>) {
    if let Some(port) = record.port {
        line.extend_from_slice(b",\"port\":");
        string(Some(port.as_bytes()), line);
    }
    if let Some(error) = record.error {
        line.extend_from_slice(b",\"error\":");
        string(Some(error.as_bytes()), line);
    }
    if let Some(reason) = record.no_retry {
        line.extend_from_slice(b",\"no_retry\":");
        string(Some(reason.as_bytes()), line);
    }
    if let Some(status) = record.grpc_status {
        line.extend_from_slice(b",\"grpc_status\":");
        number(status.into(), line);
    }

    if let Some(id) = &record.trace_id {
        line.extend_from_slice(b",\"trace_id\":");
        string(Some(HEXLOWER.encode(id).as_bytes()), line);
    }
    if let Some(reason) = record.auth_failure {
        line.extend_from_slice(b",\"auth_failure\":");
        string(Some(reason.as_str().as_bytes()), line);
    }

    if let Some(cache) = record.cache {
        line.extend_from_slice(b",\"cache\":");
        string(Some(cache.result.as_str().as_bytes()), line);
        if let Some(reason) = cache.unstored {
            line.extend_from_slice(b",\"cache_detail\":");
            string(Some(reason.as_bytes()), line);
        }
    }
    if let Some(replica) = record.replica {
        line.extend_from_slice(b",\"replica\":");
        string(Some(replica.to_string().as_bytes()), line);
    }
    if let Some(hedge) = record.hedge {
        line.extend_from_slice(b",\"hedge\":");
        string(Some(hedge.as_str().as_bytes()), line);
    }
    if record.is_overflow {
        line.extend_from_slice(b",\"overflow\":true");
    }
    if record.replays > 0 {
        line.extend_from_slice(b",\"replays\":");
        number(record.replays.into(), line);
    }
    if let Some(sticky) = record.sticky {
        line.extend_from_slice(b",\"sticky\":");
        string(Some(sticky.as_str().as_bytes()), line);
    }
}

fn write_refusal(refusal: LoggedRefusal, texts: &LogTextFields<'_>, line: &mut Vec<u8>) {
    write_if_present(b",\"refusal\":", Some(refusal.cause.as_str().as_bytes()), line);
    write_if_present(b",\"refused_by\":", texts.refused_by, line);
    write_if_present(b",\"filter\":", refusal.filter.map(str::as_bytes), line);
    write_if_present(b",\"limit\":", texts.limit, line);
}

#[inline]
fn write_if_present(key: &[u8], text: Option<&[u8]>, line: &mut Vec<u8>) {
    if text.is_some() {
        line.extend_from_slice(key);
        string(text, line);
    }
}

/// Removes the user name and password from an authority (RFC 3986, section 3.2.1).
fn without_userinfo(authority: &[u8]) -> &[u8] {
    &authority[memrchr(b'@', authority).map_or(0, |at| at + 1)..]
}

/// Removes a URL's query and fragment, which may contain secrets.
fn without_query(url: &[u8]) -> &[u8] {
    &url[..memchr2(b'?', b'#', url).unwrap_or(url.len())]
}

/// Removes the user names and passwords of URLs inside a path, as in `/get/http://me:key@host/`.
fn without_credentials(path: &[u8]) -> Cow<'_, [u8]> {
    if memchr(b'@', path).is_none() {
        return Cow::Borrowed(path);
    }

    let mut kept = Vec::with_capacity(path.len());
    let mut rest = path;
    while let Some(at) = memmem::find(rest, b"://") {
        let (before, url) = rest.split_at(at + 3);
        let (authority, after) = url.split_at(memchr(b'/', url).unwrap_or(url.len()));
        kept.extend_from_slice(before);
        kept.extend_from_slice(without_userinfo(authority));
        rest = after;
    }

    kept.extend_from_slice(rest);
    Cow::Owned(kept)
}

/// Truncates a text to at most `LONGEST` bytes, at a character boundary.
fn cut(text: &[u8]) -> &[u8] {
    if text.len() <= LONGEST {
        return text;
    }

    let is_first = |byte: u8| !matches!(byte, 0x80..=0xbf);
    let end = (0..=LONGEST).rev().find(|end| is_first(text[*end]));
    &text[..end.unwrap_or(0)]
}

/// The maximum logged length, in bytes, of a path or any other text that a client chooses.
const LONGEST: usize = 1_024;
/// The length value that marks a missing text.
const NONE: u16 = u16::MAX;
/// The index of the rule among a line's texts. The target comes next.
const RULE: usize = 7;
/// The number of bytes that is enough for the texts of most lines.
pub(crate) const USUAL: usize = 320;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http::HeaderValue;
    use rand::RngExt;
    use rand_chacha::ChaCha8Rng;
    use serde::Serialize;
    use serde_json::value::RawValue;
    use tradewind_model::ids;
    use tradewind_model::moment::Moment;
    use tradewind_test_support::seeded;

    use super::*;
    use crate::request_record::RecordedOutcome;

    /// A line as serde_json writes it: its fields, in their order.
    #[derive(Serialize)]
    struct Reference {
        time: &'static str,
        client: Option<String>,
        protocol: &'static str,
        method: Option<String>,
        host: Option<String>,
        path: Option<String>,
        request_id: Option<String>,
        user_agent: Option<String>,
        referrer: Option<String>,
        rule: Option<String>,
        rule_version: Option<u64>,
        target: Option<String>,
        attempts: u32,
        status: u16,
        bytes: u64,
        duration_ms: Box<RawValue>,
        overhead_ms: Option<Box<RawValue>>,
        complete: bool,
    }

    fn millis(time: Duration) -> Box<RawValue> {
        let micros = time.as_micros();
        let text = format!("{}.{:03}", micros / 1_000, micros % 1_000);
        assert_eq!(text.parse::<f64>().unwrap(), micros as f64 / 1e3);
        RawValue::from_string(text).unwrap()
    }

    struct Random(ChaCha8Rng);

    impl Random {
        fn text(&mut self, alphabet: &str) -> Vec<u8> {
            let most = [4, 40, 2_000][self.0.random_range(0..3)];
            let of: Vec<char> = alphabet.chars().collect();
            let length = self.0.random_range(0..most);
            let text: String = (0..length).map(|_| of[self.0.random_range(0..of.len())]).collect();
            text.into_bytes()
        }

        fn maybe<T>(&mut self, make: impl FnOnce(&mut Random) -> T) -> Option<T> {
            if self.0.random() { Some(make(self)) } else { None }
        }

        /// Few as often as many.
        fn time(&mut self) -> Duration {
            let bits = self.0.random_range(4..50);
            Duration::from_micros(self.0.random_range(0..1 << bits))
        }

        fn record(&mut self) -> RequestRecord {
            let protocols = [Version::HTTP_10, Version::HTTP_11, Version::HTTP_2, Version::HTTP_3];
            let outcomes =
                [RecordedOutcome::Forwarded, RecordedOutcome::Failed, RecordedOutcome::Cancelled];
            RequestRecord {
                rule_version: ids::Version::new(self.0.random_range(0..99)),
                attempts: self.0.random_range(0..12),
                status: [0, 200, 503, 999][self.0.random_range(0..4)],
                sent: self.maybe(|random| random.0.random()).unwrap_or_default(),
                duration: self.time(),
                overhead: self.maybe(Random::time),
                outcome: outcomes[self.0.random_range(0..3)],
                ..RequestRecord::new(Moment::START, protocols[self.0.random_range(0..4)])
            }
        }
    }

    /// What a reader shall find of a text that is in UTF-8.
    fn read(text: &[u8]) -> String {
        str::from_utf8(cut(text)).unwrap().to_string()
    }

    /// Reads a header value that may contain any bytes. Returns an empty string unless it is
    /// visible ASCII.
    fn read_visible(text: &[u8]) -> String {
        let value = HeaderValue::from_bytes(cut(text)).unwrap();
        value.to_str().unwrap_or_default().to_string()
    }

    /// To reproduce a failure: `TEST_SEED=... cargo test random_access_log_lines`.
    #[test]
    fn random_access_log_lines_match_serde_json() {
        let mut random = Random(seeded());
        let mut copied = LineTexts::new();

        for _ in 0..5_000 {
            let record = random.record();
            let plain = |random: &mut Random| random.maybe(|random| random.text("aGET-:/.1[]'!"));
            let mixed = |random: &mut Random| random.maybe(|random| random.text("ab.:-\"\\\t /~é"));
            let [client, method, rule, target] = [(); 4].map(|()| plain(&mut random));
            let [host, id, agent, referrer] = [(); 4].map(|()| mixed(&mut random));
            let path = random.maybe(|random| random.text("abc/%2e{\"}|~\\\u{7f}é\u{1f4a9}"));
            let texts = LogTextFields {
                client: client.as_deref(),
                method: method.as_deref(),
                host: host.as_deref(),
                path: path.as_deref(),
                request_id: id.as_deref(),
                user_agent: agent.as_deref(),
                referrer: referrer.as_deref(),
                rule: rule.as_deref(),
                target: target.as_deref(),
                ..LogTextFields::default()
            };

            copied.copy(&texts);
            copied.add_route(texts.rule, texts.target);
            let (mut line, mut left) = (Vec::new(), copied.bytes.as_slice());
            let time = b"2026-01-02T03:04:05.678Z";
            write(time, &record, &LogTextFields::take(copied.lengths, &mut left), &mut line);

            let reference = Reference {
                time: str::from_utf8(time).unwrap(),
                client: texts.client.map(read),
                protocol: match record.protocol {
                    Version::HTTP_10 => "HTTP/1.0",
                    Version::HTTP_11 => "HTTP/1.1",
                    Version::HTTP_2 => "HTTP/2",
                    _ => "HTTP/3",
                },
                method: texts.method.map(read),
                host: texts.host.map(read_visible),
                path: texts.path.map(read),
                request_id: texts.request_id.map(read_visible),
                user_agent: texts.user_agent.map(read_visible),
                referrer: texts.referrer.map(read_visible),
                rule: texts.rule.map(read),
                rule_version: record.rule_version.map(ids::Version::get),
                target: texts.target.map(read),
                attempts: record.attempts,
                status: record.status,
                bytes: record.sent,
                duration_ms: millis(record.duration),
                overhead_ms: record.overhead.map(millis),
                complete: record.outcome != RecordedOutcome::Cancelled,
            };
            let said = String::from_utf8(line).unwrap();
            assert_eq!(said, serde_json::to_string(&reference).unwrap() + "\n");
            assert!(left.is_empty());
        }
    }

    #[test]
    fn access_log_strips_credentials_and_query_from_referrer() {
        let referrer = b"https://me:key@shop.example/login?code=7#token=8".as_slice();
        let mut copied = LineTexts::new();
        copied.copy(&LogTextFields { referrer: Some(referrer), ..LogTextFields::default() });
        assert_eq!(copied.bytes, b"https://shop.example/login");
    }

    #[test]
    fn long_log_field_is_truncated_at_char_boundary() {
        for before in 0..4 {
            let text = format!("{}{}", "a".repeat(before), "\u{1f4a9}".repeat(300));
            let cut = str::from_utf8(cut(text.as_bytes())).unwrap();
            assert!(text.starts_with(cut) && (LONGEST - 3..=LONGEST).contains(&cut.len()));
        }
        assert_eq!(cut(b"short"), b"short");
    }
}
