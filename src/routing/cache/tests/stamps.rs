//! The table of purges, compared with the definition of what a purge covers.

use prop::sample::select;
use proptest::prelude::*;

use super::*;
use crate::model::ids::{NodeId, RuleId};
use crate::model::purge::{Purge, PurgeScope, PurgeSubject};
use crate::model::rule::HostPattern;
use crate::routing::cache::resource::Resource;
use crate::routing::cache::stamps::{Stamp, Stamps, Subject, Verdict};
use crate::routing::cache::tags::Tags;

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
        ("(/[ab]?){1,2}", prop::option::of("[12]"))
            .prop_map(|(path, query)| PurgeScope::Url { path, query }),
        "(/[ab]?)?/[ab]".prop_map(PurgeScope::Prefix),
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
    let parts = ("[rs][12]", "([ab]\\.){0,2}a?x", "(/[ab]{0,2}){1,3}", prop::option::of("[12]"));
    parts.prop_map(|(rule, host, path, query)| {
        Resource::new(RuleId::parse(&rule).unwrap(), &host, &path, query.as_deref())
    })
}

proptest! {
    #[test]
    fn the_table_covers_exactly_what_the_later_purges_cover(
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

#[test]
fn emptying_and_revoking_cover_only_what_began_before() {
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
fn a_repeated_purge_has_one_row_which_goes_after_a_sweep() {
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
