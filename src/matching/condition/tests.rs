//! Unit tests for individual conditions.

use http::{HeaderMap, HeaderValue};
use tradewind_model::network::Network;
use tradewind_model::rule::ClientScheme;

use super::*;

/// A GET of `http://shop.example/a/b?…` by 203.0.113.9.
fn request<'r>(headers: &'r HeaderMap, query: Option<&'r str>) -> MatchInput<'r> {
    MatchInput {
        port: None,
        scheme: "http",
        host: "shop.example",
        method: "GET",
        path: "/a/b",
        query,
        peer: None,
        client: Some(IpAddr::from([203, 0, 113, 9])),
        headers: Some(headers),
    }
}

fn holds(further: FurtherConditions, headers: &HeaderMap, query: Option<&str>) -> bool {
    let further = Some(Box::new(further));
    let conditions = Conditions::compile(&[Alternative { further, ..Alternative::default() }]);
    conditions.unwrap().are_met_by(&request(headers, query))
}

fn from_network(network: &str) -> FurtherConditions {
    let client_addresses = vec![Network::parse(network).unwrap()];
    FurtherConditions { client_addresses, ..FurtherConditions::default() }
}

fn text(name: &str, text: TextCondition) -> TextMatch {
    TextMatch { name: name.to_owned(), text, ignore_case: false }
}

fn headers(fields: &[(&'static str, &'static [u8])]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in fields {
        headers.append(*name, HeaderValue::from_bytes(value).unwrap());
    }
    headers
}

#[test]
fn header_condition_matches_any_value_of_repeated_header() {
    use TextCondition::{Absent, Contains, Exact, Present, Regex};

    let sent = headers(&[
        ("user-agent", b"Mozilla/5.0"),
        ("user-agent", "Evil-Bot/2 \u{e9}".as_bytes()),
        ("x-empty", b""),
    ]);
    let of = |name: &str, condition: TextCondition, ignore_case| {
        let one = TextMatch { ignore_case, ..text(name, condition) };
        holds(FurtherConditions { headers: vec![one], ..Default::default() }, &sent, None)
    };
    let own = |text: &str| text.to_owned();

    for (name, condition, ignore_case, expected) in [
        ("user-agent", Contains(own("Bot")), false, true),
        ("user-agent", Contains(own("bot")), false, false),
        ("user-agent", Contains(own("bot")), true, true),
        ("user-agent", Regex(own("bot/[0-9]")), true, true),
        ("user-agent", Regex(own("^bot")), true, false),
        ("user-agent", Exact(own("mozilla/5.0")), true, true),
        ("user-agent", Exact(own("Mozilla")), false, false),
        ("user-agent", Present, false, true),
        ("user-agent", Absent, false, false),
        ("x-empty", Present, false, true),
        ("x-empty", Contains(own("a")), false, false),
        ("cookie", Absent, false, true),
        ("cookie", Present, false, false),
    ] {
        assert_eq!(of(name, condition.clone(), ignore_case), expected, "{name}: {condition:?}");
    }
}

#[test]
fn query_condition_matches_decoded_parameters() {
    let of = |condition: TextCondition, query| {
        let query_conditions = vec![text("q", condition)];
        let further = FurtherConditions { query: query_conditions, ..Default::default() };
        holds(further, &HeaderMap::new(), query)
    };
    let drop = || TextCondition::Contains("drop table".to_owned());
    assert!(of(drop(), Some("q=a&q=%64rop+table")));
    assert!(of(drop(), Some("%71=drop%20table")));
    assert!(!of(drop(), Some("x=drop%20table")));
    assert!(of(TextCondition::Present, Some("q")));
    assert!(of(TextCondition::Absent, Some("x=q")) && of(TextCondition::Absent, None));
    assert!(!of(TextCondition::Absent, Some("&&q=")));
}

#[test]
fn client_address_condition_matches_network() {
    let no_headers = HeaderMap::new();

    assert!(holds(from_network("203.0.113.0/24"), &no_headers, None));
    assert!(!holds(from_network("10.0.0.0/8"), &no_headers, None));
}

#[test]
fn host_regex_must_match_whole_host() {
    let no_headers = HeaderMap::new();
    let host = |pattern: &str| FurtherConditions {
        host: Some(pattern.to_owned()),
        ..FurtherConditions::default()
    };

    assert!(holds(host(r"[a-z]+\.example"), &no_headers, None));
    assert!(!holds(host("shop"), &no_headers, None));
}

#[test]
fn match_fails_if_any_negated_condition_holds() {
    let no_headers = HeaderMap::new();
    let below = |path: &str| Alternative {
        path: Some(PathMatch::Prefix(path.to_owned())),
        scheme: Some(ClientScheme::Http),
        ..Alternative::default()
    };
    let not = |not: Vec<Alternative>| FurtherConditions { not, ..from_network("203.0.113.9") };

    assert!(holds(not(vec![below("/b")]), &no_headers, None));
    assert!(!holds(not(vec![below("/b"), below("/a")]), &no_headers, None));
}

#[test]
fn unknown_client_address_never_matches_network() {
    let no_headers = HeaderMap::new();
    let unknown = MatchInput { client: None, ..request(&no_headers, None) };
    let further = FurtherMatcher::compile(&from_network("0.0.0.0/0")).unwrap();

    assert_eq!(further.first_unmet(&unknown), Some(Unmet::ClientAddress));
}
