//! The table of purges, compared with the definition of what a purge covers.

use prop::sample::select;
use proptest::prelude::*;
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::protocol::purge::{Purge, PurgeScope, PurgeSubject};
use tradewind_model::rule::HostPattern;

use super::*;
use crate::cache::policy::resource::Resource;
use crate::cache::policy::stamps::{MAX_COMPARED_QUERIES, Stamp, Stamps, Subject, Verdict};
use crate::cache::policy::tags::Tags;

fn purge_of(scope: PurgeScope) -> Purge {
    let author = String::new();
    Purge { hosts: Vec::new(), scope, soft: false, author, rule_prefixes: Vec::new() }
}

fn page() -> Resource {
    Resource::new(RuleId::parse("shop").unwrap(), "a.x", "/a", None)
}

fn any_purge() -> impl Strategy<Value = Purge> {
    let host = prop_oneof![
        "([ab]\\.){0,2}x".prop_map(HostPattern::Exact),
        "([ab]\\.)?x".prop_map(HostPattern::Suffix),
    ];
    let scope = prop_oneof![
        ("/|(/[ab]){1,2}", prop::option::of("[12]"))
            .prop_map(|(path, query)| PurgeScope::Url { path, query }),
        "(/[ab]){1,2}".prop_map(PurgeScope::Prefix),
        select(vec!["t", "u", "/a"]).prop_map(|tag| PurgeScope::Tag(tag.to_owned())),
        Just(PurgeScope::All),
    ];
    let hosts = prop::collection::vec(host, 0..3);
    let rule_prefixes = prop::collection::vec("[rs]1?", 0..2);
    (hosts, scope, any::<bool>(), rule_prefixes).prop_map(|(hosts, scope, soft, rule_prefixes)| {
        Purge { hosts, soft, rule_prefixes, ..purge_of(scope) }
    })
}

fn any_resource() -> impl Strategy<Value = Resource> {
    let parts = ("[rs][12]", "([ab]\\.){0,2}a?x", "/|(/[ab]{1,2}){1,3}", prop::option::of("[12]"));
    parts.prop_map(|(rule, host, path, query)| {
        Resource::new(RuleId::parse(&rule).unwrap(), &host, &path, query.as_deref())
    })
}

proptest! {
    #[test]
    fn purge_table_matches_reference_model(
        batches in prop::collection::vec(prop::collection::vec(any_purge(), 1..3), 0..5),
        responses in prop::collection::vec((any_resource(), "[tuv ]{0,3}", 0..5usize), 8),
        forgotten in 0..3usize,
    ) {
        let mut stamps = Stamps::default();
        for batch in &batches {
            stamps.apply(batch, after(0));
        }
        let forgotten = forgotten.min(batches.len());
        stamps.forget_through(Stamp(forgotten as u64));

        for (resource, tags, since) in responses {
            let since = since.min(batches.len());
            let tags = Tags::of(&fields(&format!("surrogate-key: {tags}"))).unwrap();
            let listed: Vec<String> = tags.iter().map(str::to_owned).collect();
            let definition = PurgeSubject {
                rule: resource.rule.as_str(),
                host: &resource.host,
                path: &resource.path,
                query: resource.query.as_deref(),
                tags: &listed,
            };

            let covering = batches[since..].iter().flatten().filter(|it| it.covers(&definition));
            let expected = match covering.map(|purge| purge.soft).min() {
                _ if since < forgotten => Verdict::Gone,
                None => Verdict::Current,
                Some(true) => Verdict::Stale(after(0)),
                Some(false) => Verdict::Gone,
            };

            let subject = Subject { resource: &resource, tags: &tags, parents: &[] };
            prop_assert_eq!(stamps.verdict(&subject, Stamp(since as u64)), expected);
        }
    }
}

fn url(url: &str) -> PurgeScope {
    let (path, query) = url.split_once('?').map_or((url, None), |it| (it.0, Some(it.1.to_owned())));
    PurgeScope::Url { path: path.to_owned(), query }
}

/// Whether a purge of these scopes covers the stored URL of a filter that ignores these parameters.
fn is_covered(scopes: Vec<PurgeScope>, stored: &str, ignored: &[&str]) -> bool {
    let mut stamps = Stamps::default();
    stamps.apply(&scopes.into_iter().map(purge_of).collect::<Vec<_>>(), after(0));
    let (path, query) = stored.split_once('?').unwrap_or((stored, ""));
    let ignored: Vec<String> = ignored.iter().map(ToString::to_string).collect();
    let resource = Resource::new(page().rule, "a.x", path, Some(query)).ignoring(&ignored);
    let subject = Subject { resource: &resource, tags: &Tags::default(), parents: &[] };
    assert_eq!(stamps.verdict(&subject, stamps.current()), Verdict::Current);
    stamps.verdict(&subject, Stamp(0)) == Verdict::Gone
}

#[test]
fn purge_matches_equivalent_url_encodings() {
    for (one, other, expected) in [
        ("/img/d", "//img//d", true),
        ("/img/d", "/img%2Fd", true),
        ("/img/d", "/img%5Cd", true),
        ("/img/d", "/img;v=1/.;x/d%3Bx", true),
        ("/img/d", "/img/d/", true),
        ("/", "//;x", true),
        ("/a@b[1]", "/a%40b%5B1%5D", true),
        ("/%C3%A9", "/é", true),
        ("/a?q=%c3%a9+b", "/a?q=%C3%A9%20b&", true),
        ("/img/d", "/img/D", false),
        ("/img/d", "/imgd", false),
        ("/a%40", "/a%2540", false),
        ("/a?q=1&r=2", "/a?q=1%26r=2", false),
    ] {
        assert_eq!(is_covered(vec![url(one)], other, &[]), expected, "{one} {other}");
        assert_eq!(is_covered(vec![url(other)], one, &[]), expected, "{other} {one}");
    }
}

#[test]
fn prefix_purge_matches_equivalent_url_encodings() {
    for (stored, expected) in
        [("//img/d", true), ("/img%2Fd", true), ("/img;x/d", true), ("/images;x/d", false)]
    {
        for prefix in ["/img", "//img;y"] {
            let scope = PurgeScope::Prefix(prefix.to_owned());
            assert_eq!(is_covered(vec![scope], stored, &[]), expected, "{prefix} {stored}");
        }
    }
}

#[test]
fn purge_skips_ignored_query_parameters() {
    let ignored = ["utm_*", "fbclid", "f%5Bx%5D"];
    for (purged, stored, expected) in [
        ("/a?utm_source=x", "/a", true),
        ("/a?utm_source=x%26y&fbclid", "/a", true),
        ("/a?fbclid=1&id=7&utm_term=x&page=2", "/a?id=7&page=2", true),
        ("/a?id=7&f%5Bx%5D=1", "/a?id=7", true),
        ("/a?utm_source=x", "/a?id=7", false),
        ("/a?id=7&utm_source=x", "/a", false),
        ("/a?id=7&utm_source=x", "/a?id=8", false),
        ("/a?id=7&fbclid2=x", "/a?id=7", false),
        ("/ab?utm_source=x", "/a", false),
    ] {
        assert_eq!(is_covered(vec![url(purged)], stored, &ignored), expected, "{purged} {stored}");
        assert!(!is_covered(vec![url(purged)], stored, &[]), "{purged} {stored}");
    }

    let others = |count: usize| (0..count).map(|id| url(&format!("/a?id={id}&page=2"))).collect();
    assert!(!is_covered(others(MAX_COMPARED_QUERIES), "/a?id=x", &ignored));
    assert!(is_covered(others(MAX_COMPARED_QUERIES + 1), "/a?id=x", &ignored));
}

#[test]
fn cache_flush_and_parent_revocation_affect_only_older_entries() {
    let (resource, tags) = (page(), Tags::default());
    let parents = ["p1", "p2"].map(|name| NodeId::parse(name).unwrap());
    let from = |range: std::ops::Range<usize>| Subject {
        resource: &resource,
        tags: &tags,
        parents: &parents[range],
    };
    let mut stamps = Stamps::default();
    stamps.revoke(&parents[1]);
    assert_eq!(stamps.verdict(&from(0..1), Stamp(0)), Verdict::Current);
    assert_eq!(stamps.verdict(&from(0..2), Stamp(0)), Verdict::Gone);
    assert_eq!(stamps.verdict(&from(0..2), Stamp(1)), Verdict::Current);
    stamps.empty();
    assert_eq!(stamps.verdict(&from(0..0), Stamp(1)), Verdict::Gone);
    assert_eq!(stamps.verdict(&from(0..0), stamps.current()), Verdict::Current);
}

#[test]
fn repeated_purges_share_one_row_until_swept() {
    let mut stamps = Stamps::default();
    stamps.apply(&[purge_of(PurgeScope::Tag("t".to_owned()))], after(0));
    for _ in 0..100 {
        stamps.apply(&[purge_of(PurgeScope::All)], after(0));
    }
    let size = stamps.size();
    stamps.forget_through(Stamp(0));
    assert_eq!((stamps.rows(), stamps.size()), (2, size));
    stamps.forget_through(Stamp(100));
    assert_eq!(stamps.rows(), 1);
    stamps.forget_through(stamps.current());
    assert_eq!((stamps.rows(), stamps.size()), (0, 0));
}
