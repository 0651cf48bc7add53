//! Finds out whether all nodes and the orchestrator know the newer fields that rules need.
//!
//! An orchestrator reports the lowest rule format of its fleet. One up to 0.4.0 does not, and is asked by a
//! dry run of a protecting rule for each format: it refuses the rule unless it and all nodes know the
//! format. With `--force`, only the orchestrator's release matters.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use tokio::time::Instant;
use tradewind_import::deny_all;
use tradewind_import::translation::{Import, Imported, port_of};
use tradewind_model::ids::RuleId;
use tradewind_model::network::Party;
use tradewind_model::protocol::sync_source::{MARKER, SourceKind, SyncFailure};
use tradewind_model::rule::extensions::{REQUESTED_PORT, RuleExtensions};
use tradewind_model::rule::passthrough::Passthrough;
use tradewind_model::rule::pool::POOLS_FORMAT;
use tradewind_model::rule::ports::DEFAULT_PORT;
use tradewind_model::rule::target_trust::TargetTrust;
use tradewind_model::rule::{Action, Alternative, FilterSettings, Rule};
use tradewind_rules::filters::kinds::abort::Abort;
use tradewind_rules::filters::kinds::access_log::AccessLog;
use tradewind_rules::filters::kinds::client_headers::ClientHeaders;
use tradewind_rules::filters::kinds::group_headers::GroupHeaders;
use tradewind_rules::filters::{CertificateAuth, ForwardAuth, Mirror, kinds};
use tradewind_rules::wire::document::ParsedRule;

use super::fallbacks::{Refusal, closed, edited};
use super::health::Activity;
use super::prefix::SharedPrefix;
use crate::console::client::Write;
use crate::console::failure::Failure;

/// How long an answer is used.
const ANSWER_LIFETIME: Duration = Duration::from_secs(10);

const TARGET_TLS: u32 = kinds::target_tls::KIND.format;
/// The groups of `when` in templates came with this filter.
const CLIENT_HEADERS: u32 = kinds::client_headers::KIND.format;
/// `peerAddress` came with this filter.
const PEERS: u32 = kinds::client_certificate::KIND.format;
const PASSTHROUGH: u32 = kinds::passthrough::KIND.format;
const ACCESS_LOG: u32 = kinds::access_log::KIND.format;
/// The `port`, `scheme` and `statuses` of health checks came in the same release as that filter.
const CHECK_OPTIONS: u32 = CLIENT_HEADERS;
/// The format of `forwardAuth.signInUrl` and `clientCertificate.commonNames`.
const AUTH_FIELDS: u32 = 16;
/// Named ports came with this filter.
const PORTS: u32 = kinds::tcp::KIND.format;

/// `abort`, `groupHeaders` and `redirect.keepPort` came with this filter.
const MIRROR: u32 = kinds::mirror::KIND.format;

/// What is known about the releases in the fleet.
#[derive(Default)]
pub(super) struct Releases {
    /// The last answer about each rule format that was needed.
    answers: BTreeMap<u32, Answer>,
}

struct Answer {
    is_known: bool,
    asked_at: Instant,
}

impl Releases {
    /// Whether the fleet lacks pools, priorities and sticky cookies.
    pub(super) fn has_older(&self) -> bool {
        self.lacks(POOLS_FORMAT)
    }

    fn lacks(&self, format: u32) -> bool {
        self.answers.get(&format).is_some_and(|answer| !answer.is_known)
    }

    /// Asks about the fields that the rules of an import have.
    pub(super) async fn update(
        &mut self,
        import: &Import,
        prefix: &SharedPrefix,
    ) -> Result<(), Failure> {
        self.ask(import.rules.iter().flat_map(needed_formats).collect(), prefix).await?;
        let closed =
            import.rules.iter().find_map(|one| Some((one, self.obstacle(&one.rule.rule)?)));
        let warning = closed.map(|(one, why)| SyncFailure {
            cause: format!(
                "{}: closed, so clients get a 403: {why}, and the fleet has earlier releases",
                one.source
            ),
            next:
                "upgrade the orchestrator and the nodes, or `tradewind forget` nodes that are gone"
                    .to_owned(),
        });
        prefix.health.warn(Activity::Adapting, Vec::from_iter(warning));
        Ok(())
    }

    /// Renews the answers about these formats, except recent ones.
    async fn ask(
        &mut self,
        mut formats: BTreeSet<u32>,
        prefix: &SharedPrefix,
    ) -> Result<(), Failure> {
        let is_old = |answer: &Answer| answer.asked_at.elapsed() >= ANSWER_LIFETIME;
        formats.retain(|format| self.answers.get(format).is_none_or(is_old));
        if formats.is_empty() {
            return Ok(());
        }
        let lowest = prefix.client.writable_format().await?;
        for format in formats {
            let refusal = match lowest {
                Some(lowest) => (lowest < format).then(|| {
                    format!(
                        "it only knows rule format {lowest}; `tradewind status` has the versions"
                    )
                }),
                None => dry_run(format, prefix).await?,
            };
            if let Some(why) = &refusal
                && !self.lacks(format)
            {
                tracing::warn!(format, why, "the fleet has earlier releases");
            }
            let answer = Answer { is_known: refusal.is_none(), asked_at: Instant::now() };
            self.answers.insert(format, answer);
        }
        Ok(())
    }

    /// The rules that cannot even be written closed, because that would move them to the ordinary ports.
    pub(super) fn left_out(&self, import: &Import) -> BTreeMap<RuleId, Refusal> {
        let why = "named ports and TCP need the current release at the orchestrator and at all \
                   nodes; upgrade them, or `tradewind forget` nodes that are gone";
        let is_left_out = |one: &&Imported| {
            self.lacks(PORTS)
                && (port_of(&one.rule.rule).is_some() || one.is_pool() && needs_ports(one))
        };
        let rules = import.rules.iter().filter(is_left_out);
        rules.map(|one| (one.rule.id.clone(), Refusal::left_out(why))).collect()
    }

    /// Why a rule is closed: it has no form that the whole fleet knows, and is not `left_out`.
    fn obstacle(&self, rule: &Rule) -> Option<&'static str> {
        if self.lacks(PORTS) && port_of(rule).is_some() {
            return None;
        }
        if self.lacks(PORTS) && Passthrough::of(rule).is_some_and(|it| it.carried.is_tcp()) {
            return Some("it needs tcp");
        }
        if self.lacks(CLIENT_HEADERS) && rule.uses_groups_of_when() {
            return Some("a template uses a group of its filter's `when`");
        }
        if self.lacks(PASSTHROUGH) && Passthrough::of(rule).is_some() {
            return Some("it needs passthrough");
        }
        if self.lacks(MIRROR) && has_filter::<GroupHeaders>(rule) {
            return Some("it needs groupHeaders");
        }
        let is_unknown = self.lacks(PEERS) && checks_peers(rule);
        is_unknown.then_some("it needs clientCertificate or peerAddress")
    }

    /// A rule in a form that the whole fleet knows. Without `targetTls`, nodes use their own CAs.
    pub(super) fn data_of(&self, one: &Imported, source: SourceKind) -> Bytes {
        let rule = match &one.substitute {
            Some(substitute) if self.has_older() => &substitute.rule,
            _ => &one.rule,
        };
        let everywhere = if self.lacks(PORTS) { site_for_every_port(rule) } else { None };
        let rule = everywhere.as_ref().unwrap_or(rule);
        let lacks_headers = self.lacks(CLIENT_HEADERS);
        let lacks_tls = self.lacks(TARGET_TLS) && TargetTrust::of(&rule.rule).is_some();
        let lacks_log = self.lacks(ACCESS_LOG) && has_filter::<AccessLog>(&one.rule.rule);
        let in_older_form = |filter: Value| {
            if lacks_headers && filter.get("clientHeaders").is_some() {
                header_filters(source)
            } else if lacks_log && filter.get("accessLog").is_some()
                || self.lacks(MIRROR) && filter.get("mirror").or(filter.get("abort")).is_some()
            {
                Vec::new()
            } else {
                Vec::from_iter((!lacks_tls || filter.get("targetTls").is_none()).then_some(filter))
            }
        };
        let older = if self.obstacle(&rule.rule).is_some() {
            let wider = edited(&rule.id, &rule.data, match_all_peers);
            closed(&rule.id, wider.as_ref().map_or(&rule.data, |it| &it.data))
        } else if needed_formats(one).any(|format| self.lacks(format)) {
            let edit = |data: &mut Value| {
                if let Some(filters) = data.get_mut("filters").and_then(Value::as_array_mut) {
                    *filters = filters.drain(..).flat_map(in_older_form).collect();
                    if self.lacks(AUTH_FIELDS) {
                        filters.iter_mut().for_each(|filter| replace_auth_fields(filter, one));
                    }
                }
                if let Some(redirect) = data.get_mut("redirect").filter(|_| self.lacks(MIRROR)) {
                    take(redirect, "keepPort");
                }
                // Without its options, a check could fail at healthy targets.
                if self.lacks(CHECK_OPTIONS) && has_check_options(&rule.rule) {
                    take(&mut data["health"], "active");
                }
            };
            edited(&rule.id, &rule.data, edit).map(|it| it.data)
        } else {
            None
        };
        older.unwrap_or_else(|| rule.data.clone())
    }

    /// Says so if pools were not written because of earlier releases.
    pub(super) async fn explain(&mut self, failure: Failure, prefix: &SharedPrefix) -> Failure {
        let was_refused = failure.is_usage() || failure.is_configuration();
        if !was_refused
            || self.ask([POOLS_FORMAT].into(), prefix).await.is_err()
            || !self.has_older()
        {
            return failure;
        }
        let cause = "the rules stay as they are, because --pools needs the current release at the \
                     orchestrator and at all nodes";
        Failure::failed(cause).evidence(failure.summary()).next(
            "upgrade them, `tradewind forget` nodes that are gone, or run sync without --pools",
        )
    }
}

/// The formats without which a rule is written in another form.
fn needed_formats(one: &Imported) -> impl Iterator<Item = u32> {
    let rule = &one.rule.rule;
    let needs = [
        (POOLS_FORMAT, one.substitute.is_some()),
        (TARGET_TLS, TargetTrust::of(rule).is_some()),
        (CLIENT_HEADERS, rule.uses_groups_of_when() || has_filter::<ClientHeaders>(rule)),
        (PEERS, checks_peers(rule)),
        (PASSTHROUGH, Passthrough::of(rule).is_some()),
        (ACCESS_LOG, has_filter::<AccessLog>(rule)),
        (CHECK_OPTIONS, has_check_options(rule)),
        (AUTH_FIELDS, has_auth_fields(rule)),
        (PORTS, needs_ports(one)),
        (MIRROR, has_filter::<Mirror>(rule) || has_filter::<Abort>(rule)),
        (MIRROR, has_filter::<GroupHeaders>(rule)),
        (MIRROR, matches!(&rule.action, Action::Redirect(it) if it.port == Some(REQUESTED_PORT))),
    ];
    needs.into_iter().filter_map(|(format, is_needed)| is_needed.then_some(format))
}

fn needs_ports(one: &Imported) -> bool {
    let rule = &one.rule.rule;
    let targets = if let Action::Pool(pool) = &rule.action { &pool.targets[..] } else { &[] };
    !RuleExtensions::of(rule).ports.is_empty()
        || Passthrough::of(rule).is_some_and(|it| it.carried.is_tcp())
        || targets.iter().any(|target| target.address.is_tcp())
}

/// A site that names only the ordinary ports, in the form that earlier releases know.
fn site_for_every_port(site: &ParsedRule) -> Option<ParsedRule> {
    if RuleExtensions::of(&site.rule).ports != [DEFAULT_PORT] {
        return None;
    }
    edited(&site.id, &site.data, |data| drop(take(&mut data["match"], "ports")))
}

fn has_check_options(rule: &Rule) -> bool {
    let options = &RuleExtensions::of(rule).check;
    options.port.is_some() || options.scheme.is_some() || !options.statuses.is_empty()
}

fn has_auth_fields(rule: &Rule) -> bool {
    let mut services = rule.filters.iter().filter_map(|it| it.parts().0.settings::<ForwardAuth>());
    services.any(|it| it.sign_in.is_some())
        || CertificateAuth::of(rule).any(|it| !it.common_names.is_empty())
}

/// Gives a filter the form that `sync` wrote before there were `commonNames` and `signInUrl`.
fn replace_auth_fields(filter: &mut Value, one: &Imported) {
    if let Some(settings) = filter.get_mut("clientCertificate")
        && let Some(names) = take(settings, "commonNames")
    {
        settings["names"] = names;
    }
    if let Some(settings) = filter.get_mut("forwardAuth")
        && take(settings, "signInUrl").is_some()
        && let Some(path) = one.redirecting_auth_path
    {
        settings["path"] = json!(path);
    }
}

fn take(settings: &mut Value, key: &str) -> Option<Value> {
    settings.as_object_mut()?.remove(key)
}

fn checks_peers(rule: &Rule) -> bool {
    fn names_peers(alternative: &Alternative) -> bool {
        alternative.further.as_ref().is_some_and(|further| {
            further.networks(Party::Peer).next().is_some() || further.not.iter().any(names_peers)
        })
    }
    CertificateAuth::of(rule).next().is_some() || rule.conditions().any(names_peers)
}

/// Widens `match`, so that earlier releases can read it.
fn match_all_peers(data: &mut Value) {
    let alternatives = data.pointer_mut("/match/any").and_then(Value::as_array_mut);
    for alternative in alternatives.into_iter().flatten().filter_map(Value::as_object_mut) {
        alternative.remove("peerAddress");
        if let Some(Value::Array(not)) = alternative.get_mut("not") {
            not.retain(|it| it.get("peerAddress").is_none());
        }
    }
}

fn has_filter<T: FilterSettings>(rule: &Rule) -> bool {
    rule.filters.iter().any(|it| it.parts().0.settings::<T>().is_some())
}

/// What earlier releases of `sync` wrote in place of `clientHeaders`.
fn header_filters(source: SourceKind) -> Vec<Value> {
    let filter = |(scheme, port)| {
        let set = json!([
            { "name": "x-real-ip", "template": "{clientAddress}" },
            { "name": "x-forwarded-port", "value": port },
        ]);
        json!({ "requestHeaders": { "set": set }, "when": [{ "scheme": scheme }] })
    };
    match source {
        SourceKind::Kubernetes => [("http", "80"), ("https", "443")].map(filter).into(),
        SourceKind::Docker => Vec::new(),
    }
}

/// A protecting route with `home`, and with a `filter` for its targets.
fn route_probe(filter: Option<Value>) -> Value {
    let filters = Vec::from_iter([json!({ "access": deny_all() })].into_iter().chain(filter));
    json!({ "home": "probe", "filters": filters, "targets": [{ "url": "https://probe.invalid" }] })
}

/// Why an orchestrator up to 0.4.0 refuses a rule of this format, if it does.
async fn dry_run(format: u32, prefix: &SharedPrefix) -> Result<Option<String>, Failure> {
    // A site needs no right to targets, which a token for pools lacks.
    let site = |filters: Value| json!({ "site": {}, "filters": filters });
    let mut data = match format {
        POOLS_FORMAT => route_probe(None),
        TARGET_TLS => route_probe(Some(json!({ "targetTls": { "insecureSkipVerify": true } }))),
        CLIENT_HEADERS => site(json!([{ "access": deny_all() }, { "clientHeaders": {} }])),
        PEERS => site(json!([{ "access": { "deny": [{ "peerAddress": ["::/0"] }] } }])),
        PASSTHROUGH => route_probe(Some(json!({ "passthrough": {} }))),
        ACCESS_LOG => site(json!([{ "accessLog": { "off": true } }])),
        _ => return Ok(Some("the orchestrator's release is 0.4.0 or older".to_owned())),
    };
    let host = format!("probe.{}.owner.invalid", prefix.source.fingerprint);
    data["match"] = json!({ "hosts": [host] });
    let rule = json!({ "id": format!("{}{MARKER}probe", prefix.text), "data": data });
    match prefix.client.apply(&Write::all_of(&rule.to_string())?, true).await {
        Ok(_) => Ok(None),
        Err(failure) if failure.is_usage() || failure.is_configuration() => {
            Ok(Some(failure.summary()))
        }
        Err(failure) => Err(failure),
    }
}

#[cfg(test)]
mod tests {
    use tradewind_import::choices::Choices;
    use tradewind_import::documents::Documents;
    use tradewind_rules::wire::document::rule_data_to_json;
    use tradewind_rules::wire::protection::StoredRules;

    use super::*;
    use crate::sync::disk::Disk;
    use tradewind_model::rule::outline::OutlineReader;

    /// The rule with this id as it is written for the current release, and without these formats.
    fn forms(text: &str, id: &str, lacking: &[u32]) -> [Value; 2] {
        let mut documents = Documents::default();
        documents.read("all.yaml", text, &|_| None).unwrap();
        let import = documents.translate_on(&Disk).unwrap().translation.finish("");
        let one = import.rules.iter().find(|it| it.rule.id.as_str().contains(id)).unwrap();
        let unknown = |format| (format, Answer { is_known: false, asked_at: Instant::now() });
        let answers = needed_formats(one).filter(|it| lacking.contains(it)).map(unknown).collect();
        [Releases::default(), Releases { answers }]
            .map(|fleet| rule_data_to_json(&fleet.data_of(one, SourceKind::Kubernetes)).unwrap())
    }

    #[test]
    fn earlier_releases_keep_the_authentication_that_they_had() {
        let text = r#"
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: web
  annotations:
    nginx.ingress.kubernetes.io/auth-url: http://oauth.default.svcPATH
    nginx.ingress.kubernetes.io/auth-signin: https://id.example/start
    nginx.ingress.kubernetes.io/auth-tls-secret: ca
    nginx.ingress.kubernetes.io/auth-tls-match-cn: CN=a
spec:
  rules:
    - host: a.example
      http: { paths: [{ path: /, pathType: Prefix, backend: { service: { name: web, port: { number: 80 } } } }] }
---
apiVersion: v1
kind: Secret
metadata: { name: ca }
stringData: { ca.crt: "-----BEGIN CERTIFICATE----- MAA= -----END CERTIFICATE-----" }
"#;
        let field = |data: &Value, pointer: &str| {
            data["filters"].as_array().unwrap().iter().find_map(|it| it.pointer(pointer)).cloned()
        };
        let with_groups = "/oauth2/auth?allowed_groups=a";
        for (path, older_path) in [("/oauth2/auth", "/"), (with_groups, with_groups)] {
            let [current, older] = forms(&text.replace("PATH", path), ".ingress.", &[AUTH_FIELDS]);
            for pointer in ["/forwardAuth/signInUrl", "/clientCertificate/commonNames"] {
                assert!(field(&current, pointer).is_some(), "{current}");
                assert_eq!(field(&older, pointer), None);
            }
            assert_eq!(field(&current, "/forwardAuth/path"), Some(json!(path)));
            assert_eq!(field(&older, "/forwardAuth/path"), Some(json!(older_path)));
            assert_eq!(field(&older, "/clientCertificate/names"), Some(json!(["a"])));
            assert_eq!(field(&older, "/access"), None);
        }
    }

    #[test]
    fn earlier_releases_get_nothing_of_a_named_port_and_keep_the_other_rules() {
        let text = r#"
entryPoints:
  web: { address: ":80", http: { redirections: { entryPoint: { to: websecure } } } }
  websecure: { address: ":443" }
  lan: { address: ":81" }
tcp:
  routers: { db: { rule: "HostSNI(`db.example`)", tls: {}, service: db } }
  services: { db: { loadBalancer: { servers: [{ address: "db:1" }] } } }
"#;
        let mapped_entry_points =
            [("lan".into(), Some("lan".into())), ("websecure".into(), None)].into();
        let mut choices = Choices { mapped_entry_points, ..Choices::default() };
        choices.placement.pools = Some("prod".to_owned());
        let mut documents = Documents::new(choices);
        documents.read("traefik.yaml", text, &|_| None).unwrap();
        let import = documents.translate_on(&Disk).unwrap().translation.finish("");
        assert!(import.rules.iter().all(needs_ports));
        assert!(Releases::default().left_out(&import).is_empty());
        let unknown = Answer { is_known: false, asked_at: Instant::now() };
        let older = Releases { answers: [(PORTS, unknown)].into() };
        let left_out = older.left_out(&import);
        let mut written = Vec::new();
        for one in import.rules.iter().filter(|one| !left_out.contains_key(&one.rule.id)) {
            let data = older.data_of(one, SourceKind::Docker);
            assert!(StoredRules.outline(&data).unwrap().format < PORTS, "{}", one.source);
            written.push(one.rule.id.as_str());
        }
        assert_eq!(written, ["tcp-db", "entry-point-web"]);
        assert_eq!(left_out.len(), 2);
    }

    #[test]
    fn earlier_releases_get_no_health_check_that_would_ask_the_wrong_port() {
        let text = r#"
http:
  routers: { web: { rule: "Host(`a.example`)", service: web } }
  services:
    web: { loadBalancer: { servers: [{ url: "http://web" }], healthCheck: { path: /up, port: 81 } } }
"#;
        let [current, older] = forms(text, "web", &[CHECK_OPTIONS]);
        assert_eq!(current["health"]["active"]["port"], 81);
        assert_eq!(older["health"]["active"], Value::Null);
        assert_eq!(older["targets"], current["targets"]);
        let [_, older] = forms(&text.replace(", port: 81", ""), "web", &[CHECK_OPTIONS]);
        assert_eq!(older["health"]["active"]["path"], "/up");
    }

    #[test]
    fn earlier_releases_get_closed_rules_in_place_of_those_that_check_peers() {
        let text = r#"
entryPoints: { web: { address: ":80", forwardedHeaders: { insecure: true } } }
http:
  services: { web: { loadBalancer: { servers: [{ url: "http://web" }] } } }
  routers:
    cdn: { rule: "Host(`a.example`) && ClientIP(`192.0.2.0/24`)", service: web }
    others: { rule: "Host(`b.example`) && !ClientIP(`192.0.2.0/24`)", service: web }
    plain: { rule: "Host(`c.example`)", service: web }
"#;
        let mut documents = Documents::default();
        documents.read("traefik.yaml", text, &|_| None).unwrap();
        let import = documents.translate_on(&Disk).unwrap().translation.finish("");
        let unknown = |format| (format, Answer { is_known: false, asked_at: Instant::now() });
        let older = Releases { answers: [PEERS, CLIENT_HEADERS].map(unknown).into() };
        assert_eq!(import.rules.len(), 3);
        for one in &import.rules {
            assert_eq!(Releases::default().data_of(one, SourceKind::Docker), one.rule.data);
            let data = older.data_of(one, SourceKind::Docker);
            assert!(StoredRules.outline(&data).unwrap().format < 10, "{}", one.source);
            let is_served = rule_data_to_json(&data).unwrap().get("targets").is_some();
            assert_eq!(is_served, one.source.contains("plain"), "{}", one.source);
        }
    }

    #[test]
    fn earlier_releases_get_a_route_without_its_mirror_but_not_without_its_headers() {
        let text = "
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: { name: web }
spec:
  rules:
    - matches: [{ path: { value: /a } }]
      filters: [{ type: RequestMirror, requestMirror: { backendRef: { name: copy, port: 80 } } }]
      backendRefs: [{ name: web, port: 80 }]
    - matches: [{ path: { value: /b } }]
      filters: [{ type: RequestRedirect, requestRedirect: { hostname: b.example } }]
    - backendRefs:
        - { name: web, port: 80 }
        - { name: new, port: 80, filters: [{ type: RequestHeaderModifier, requestHeaderModifier: { remove: [a] } }] }
";
        for (id, field, is_closed) in [
            ("web.01", "mirror", false),
            ("web.02", "keepPort", false),
            ("web.03", "groupHeaders", true),
        ] {
            let [current, older] = forms(text, id, &[MIRROR]).map(|data| data.to_string());
            assert!(current.contains(field) && !older.contains(field), "{current} {older}");
            assert_eq!(older.contains("deny"), is_closed, "{older}");
        }
    }
}
