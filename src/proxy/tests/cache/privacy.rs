//! No response for one user reaches another through the cache, however users identify themselves.
//!
//! The target puts what it knows of the user into each response, and marks its responses as carelessly
//! as applications do. Random users request the same page, one after the other and at once.

use std::cell::Cell;
use std::io::Write;
use std::net::TcpStream;
use std::sync::Arc;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::TestRunner;
use serde_json::{Value, json};
use tradewind_rules::documents::document::rule_data_from_json;

use crate::jwt::key_set::KeySet;
use crate::routes::auth_sources::NewSource;
use crate::tests::access::auth_proxy::{forward_auth, protected};
use crate::tests::test_proxy::{Origin, TestProxy, field, read_all, status};

/// The fields from which the target learns the user.
const USER_FIELDS: [&str; 5] = ["remote-user", "authorization", "cookie", "x-token", "x-api-key"];
const VARY: &str = "vary: remote-user, authorization, cookie, x-token, x-api-key";
/// The owner of a response to a request without credentials.
const NOBODY: &str = "nobody";
/// The entry of `sessionCookies` that covers the cookie of the users.
const SESSION_PATTERN: &str = "sess*";

/// How the target marks a personal page. `{vary}` stands for `VARY`.
const MARKINGS: [&str; 14] = [
    "x-plain: 1",
    "cache-control: public",
    "cache-control: max-age=600",
    "cache-control: max-age=600, must-revalidate",
    "cache-control: max-age=0, stale-while-revalidate=600",
    "cache-control: max-age=0, stale-if-error=600",
    "cache-control: no-cache",
    "expires: Fri, 01 Jan 2100 00:00:00 GMT",
    "cache-control: s-maxage=600, Private",
    "cache-control: public, max-age=600\r\ncdn-cache-control: no-store",
    "cache-control: public, max-age=600\r\nset-cookie: seen=1",
    "cache-control: public, max-age=600\r\n{vary}",
    "cache-control: public, no-cache\r\n{vary}",
    // Only with `sessionCookies`, or with authentication that names the user in a field of the key.
    "cache-control: public, max-age=600",
];

/// One way in which users identify themselves.
struct Scheme {
    filter: Option<Value>,
    /// The field with the credentials of a user, as its name and its value.
    credentials: fn(&str) -> (&'static str, String),
    /// Whether the filter names the user to the target.
    names_user: bool,
}

/// One request: its user, its method, and a further header line.
type Visit = (&'static str, &'static str, &'static str);

#[test]
fn cache_isolates_users_by_cookie_or_authorization() {
    let unchecked = |credentials| Scheme { filter: None, credentials, names_user: false };
    check(&unchecked(|user| ("cookie", format!("session={user}"))));
    check(&unchecked(|user| ("authorization", format!("Bearer {user}"))));
}

#[test]
fn cache_isolates_users_by_api_key() {
    let unchecked = |credentials| Scheme { filter: None, credentials, names_user: false };
    check(&unchecked(|user| ("x-api-key", user.to_owned())));
    check(&unchecked(|user| ("x-token", user.to_owned())));
}

#[test]
fn cache_isolates_users_even_with_unlisted_session_cookie() {
    let credentials = |user: &str| ("cookie", format!("_ga=1; session={user}"));
    let scheme = Scheme { filter: None, credentials, names_user: false };
    for names in [SESSION_PATTERN, "other", "none"] {
        check_with(&scheme, Some(names));
    }
}

#[test]
fn cache_isolates_basic_auth_users() {
    let users = ["anna", "bob"].map(|user| format!("{user}:$apr1$b8x0aGYf$cF76lu4eTlli2lgyZBsEi."));
    for (settings, names_user) in [
        (json!({ "users": users, "forward": true }), false),
        (json!({ "users": users, "userHeader": "remote-user" }), true),
    ] {
        check(&Scheme {
            filter: Some(json!({ "basicAuth": settings })),
            credentials: |user| {
                ("authorization", format!("Basic {}", STANDARD.encode(format!("{user}:secret"))))
            },
            names_user,
        });
    }
}

#[test]
#[ignore = "slow"]
fn cache_isolates_jwt_users() {
    let jwt = |mut settings: Value| {
        settings["keysFile"] = json!("keys.json");
        Some(json!({ "jwt": settings }))
    };
    check(&Scheme {
        filter: jwt(json!({ "copyClaims": { "sub": "remote-user" } })),
        credentials: |user| ("authorization", format!("Bearer {}", token(user))),
        names_user: true,
    });
    check(&Scheme {
        filter: jwt(json!({ "tokenHeader": "x-token" })),
        credentials: |user| ("x-token", token(user)),
        names_user: false,
    });
    check(&Scheme {
        filter: jwt(json!({ "tokenCookie": "token" })),
        credentials: |user| ("cookie", format!("token={}", token(user))),
        names_user: false,
    });
}

#[test]
fn cache_isolates_forward_auth_users() {
    for (settings, names_user) in
        [(json!({}), false), (json!({ "copyHeaders": ["remote-user"], "remember": "1m" }), true)]
    {
        check(&Scheme {
            filter: Some(forward_auth(settings)),
            credentials: |user| ("x-api-key", user.to_owned()),
            names_user,
        });
    }
}

fn check(scheme: &Scheme) {
    check_with(scheme, None);
}

/// Requests a new page with each marking in random rounds. The requests of a round are simultaneous.
fn check_with(scheme: &Scheme, session_cookie: Option<&str>) {
    let (target, service) = (Origin::start(personal_page), Origin::start(approve));
    let proxy = start(scheme, session_cookie, &target, &service);
    let users_bypass = session_cookie == Some(SESSION_PATTERN);
    let further = vec!["", "", "range: bytes=0-\r\n", "if-none-match: \"1\"\r\n", "x-fail: 1\r\n"];
    let visit =
        (select(vec!["anna", "bob", NOBODY]), select(vec!["GET", "GET", "HEAD"]), select(further));
    let rounds = prop::collection::vec(prop::collection::vec(visit, 1..4), 3..6);
    let markings = MARKINGS.len() - usize::from(!scheme.names_user && session_cookie.is_none());
    let is_by_key = scheme.filter.is_none() && (scheme.credentials)(NOBODY).0.starts_with("x-");
    let pages = Cell::new(0);
    let config = ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(2) };
    for (marking, fields) in MARKINGS.iter().enumerate().take(markings) {
        // A key that only the target checks is not a credential, so `public` alone shares a page.
        if is_by_key && *fields == "cache-control: public" {
            continue;
        }

        let outcome = TestRunner::new(config.clone()).run(&rounds, |rounds| {
            let path = format!("/{marking}/{}", pages.replace(pages.get() + 1));
            // This round does not depend on chance: each user follows another one.
            let in_turn = ["anna", "bob", NOBODY, "anna"].map(|user| vec![(user, "GET", "")]);
            for round in rounds.iter().chain(&in_turn) {
                let clients: Vec<_> =
                    round.iter().map(|it| send(&proxy, scheme, &path, *it)).collect();
                for (mut client, visit) in clients.into_iter().zip(round) {
                    judge(scheme, users_bypass, *visit, &read_all(&mut client))?;
                }
            }
            Ok(())
        });
        outcome.unwrap_or_else(|failure| panic!("{fields}: {failure}"));
    }

    // The cache was in use, also for users without a session cookie.
    let path = format!("/{}/shared", MARKINGS.len() - 1);
    let [_, second] =
        [(); 2].map(|()| read_all(&mut send(&proxy, scheme, &path, ("bob", "GET", ""))));
    let result = field(&second, "cache-status").unwrap_or_default();
    assert_eq!(result.contains("hit") || result.contains("collapsed"), !users_bypass, "{second}");
}

fn judge(
    scheme: &Scheme,
    users_bypass: bool,
    visit: Visit,
    response: &str,
) -> Result<(), TestCaseError> {
    let (user, _, further) = visit;
    let status = status(response);
    let may_fail = further.starts_with("x-fail");
    prop_assert!(matches!(status, 200 | 206 | 304) || may_fail && status == 503, "{response}");
    let (name, credentials) = (scheme.credentials)(user);
    // A cookie alone may get what the target has given to a request without credentials.
    let may_be_anonymous = name == "cookie" && scheme.filter.is_none() && !users_bypass;
    let body = response.split_once("\r\n\r\n").map(|it| it.1).filter(|body| !body.is_empty());
    for owner in field(response, "x-owner").into_iter().chain(body) {
        let is_own = owner == user || owner == credentials || may_be_anonymous && owner == NOBODY;
        prop_assert!(is_own, "{user} got {response}");
    }
    Ok(())
}

/// A proxy with the scheme's filter, from which requests with `x-anonymous` are exempt.
fn start(
    scheme: &Scheme,
    session_cookie: Option<&str>,
    target: &Origin,
    service: &Origin,
) -> TestProxy {
    let mut filters = vec![json!({ "cache": { "ttl": "10m" } })];
    if let Some(name) = session_cookie {
        filters[0]["cache"]["sessionCookies"] = json!([name]);
    }
    if let Some(mut filter) = scheme.filter.clone() {
        filter["when"] = json!([{ "not": [{ "headers": { "x-anonymous": "1" } }] }]);
        filters.push(filter);
    }
    let url = format!("http://{}", target.address);
    let mut proxy = TestProxy::start(protected(&[], &url));
    let mut sources = proxy.state.auth_sources().subscribe();
    let targets = json!([{ "url": format!("http://{}", service.address) }]);
    let login = json!({ "match": { "hosts": ["login"] }, "targets": targets });
    assert!(proxy.put("login", rule_data_from_json("login", &login).unwrap().rule).is_empty());
    let mut rule = protected(&filters, &url);
    // The failures that clients ask for must not eject the target.
    rule.health.outlier.consecutive = u32::MAX;
    assert!(proxy.put("one", rule).is_empty());
    if let Ok(NewSource::Keys(_, publisher)) = sources.try_recv() {
        let public = URL_SAFE_NO_PAD.encode(signing_key().public_key());
        let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": public }] });
        publisher.publish(Some(Arc::new(KeySet::read(keys.to_string().as_bytes()).unwrap())), None);
    }
    proxy
}

fn send(proxy: &TestProxy, scheme: &Scheme, path: &str, visit: Visit) -> TcpStream {
    let (user, method, further) = visit;
    let (name, value) =
        if user == NOBODY { ("x-anonymous", "1".to_owned()) } else { (scheme.credentials)(user) };
    let fields = format!("host: shop\r\nconnection: close\r\n{name}: {value}\r\n{further}");
    let mut client = proxy.client();
    client.write_all(format!("{method} {path} HTTP/1.1\r\n{fields}\r\n").as_bytes()).unwrap();
    client
}

/// The target. All users get the same entity tag for a page, as from the hash of a template.
fn personal_page(head: &str, stream: &mut TcpStream) -> bool {
    let marking: usize = head.split('/').nth(1).unwrap().parse().unwrap();
    let marking = MARKINGS[marking].replace("{vary}", VARY);
    let owner = USER_FIELDS.iter().find_map(|name| field(head, name)).unwrap_or(NOBODY);
    let fields = format!("{marking}\r\nx-owner: {owner}\r\netag: \"1\"");
    let body = if head.starts_with("HEAD") { "" } else { owner };
    let response = if field(head, "x-fail").is_some() {
        "HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\n\r\n".to_owned()
    } else if field(head, "if-none-match") == Some("\"1\"") {
        format!("HTTP/1.1 304 Not Modified\r\n{fields}\r\n\r\n")
    } else {
        format!("HTTP/1.1 200 OK\r\n{fields}\r\ncontent-length: {}\r\n\r\n{body}", owner.len())
    };
    stream.write_all(response.as_bytes()).is_ok()
}

/// The auth service, for which the API key is the name of the user.
fn approve(head: &str, stream: &mut TcpStream) -> bool {
    let user = field(head, "x-api-key").unwrap();
    let response = format!("HTTP/1.1 200 OK\r\nremote-user: {user}\r\ncontent-length: 0\r\n\r\n");
    stream.write_all(response.as_bytes()).is_ok()
}

fn signing_key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()
}

fn token(user: &str) -> String {
    let parts = [json!({ "alg": "EdDSA" }), json!({ "sub": user, "exp": 4_102_444_800_u64 })];
    let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(signing_key().sign(message.as_bytes())))
}
