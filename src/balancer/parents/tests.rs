//! Claims about the choice of a parent.

use tradewind_model::hash::identity;

use super::*;

const REGIONS: &[&str] = &["ams", "fra"];

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn at(seconds: u64) -> Moment {
    Moment::START + Duration::from_secs(seconds)
}

/// Records these round trips from the parents of `ams` and `fra`, which are 100 ms from this node.
fn measure(distances: &mut Distances, direct: Option<u64>, to_target: [Option<u64>; 2]) {
    let legs = |millis| Legs { to_parent: ms(100), to_target: ms(millis) };
    let results =
        REGIONS.iter().zip(to_target).map(|(region, it)| (Arc::from(*region), it.map(legs)));
    distances.record(direct.map(ms), results.collect(), at(0));
}

#[test]
fn parent_cache_region_follows_rule_settings() {
    use RegionChoice::{Direct, Nearest, Region};
    let named = |region: &str| ParentChoice::Region(region.into());

    for (choice, target_region, via, expected) in [
        (ParentChoice::Auto, "fra", None, Region("fra")),
        (ParentChoice::Auto, "sin", None, Nearest),
        (ParentChoice::Auto, "", None, Nearest),
        (ParentChoice::Auto, "fra", Some("fra"), Region("fra")),
        (ParentChoice::Auto, "sin", Some("sin"), Direct(NoParent::NoneInRegion)),
        (ParentChoice::None, "fra", None, Direct(NoParent::Off)),
        (named("ams"), "fra", None, Region("ams")),
        (named("sin"), "fra", None, Direct(NoParent::NoneInRegion)),
        (named("ams"), "fra", Some("fra"), Direct(NoParent::OtherRegion)),
        (named("fra"), "fra", Some("fra"), Region("fra")),
    ] {
        let placement = Placement { choice: &choice, target_region, via, regions: REGIONS };
        assert_eq!(placement.choose(), expected, "{placement:?}");
    }

    let none =
        Placement { choice: &ParentChoice::Auto, target_region: "", via: None, regions: &[] };
    assert_eq!(none.choose(), Direct(NoParent::NoneInRegion));
}

#[test]
fn parent_cache_region_changes_only_for_significant_gain() {
    let mut distances = Distances::default();
    for (to_target, expected) in [
        ([Some(90), Some(50)], "fra"),
        ([Some(41), Some(50)], "fra"),
        ([Some(40), Some(50)], "ams"),
        ([Some(2), Some(1)], "ams"),
        ([None, Some(50)], "fra"),
    ] {
        measure(&mut distances, None, to_target);
        assert_eq!(distances.nearest("sin", REGIONS), Ok(expected), "{to_target:?}");
    }
    measure(&mut distances, None, [Some(90), Some(10)]);
    assert_eq!(distances.nearest("sin", &["ams"]), Ok("ams"), "the rule leaves out fra");
}

#[test]
fn remote_parent_cache_is_skipped_if_detour_is_long() {
    let mut distances = Distances::default();
    measure(&mut distances, Some(100), [Some(25), None]);
    assert_eq!(distances.nearest("sin", REGIONS), Ok("ams"));
    measure(&mut distances, Some(100), [Some(26), None]);
    assert_eq!(distances.nearest("sin", REGIONS), Err(NoParent::Detour));
    assert_eq!(distances.nearest("ams", REGIONS), Ok("ams"));
}

#[test]
fn only_local_parent_cache_is_used_until_rtts_are_measured() {
    let mut distances = Distances::default();
    assert_eq!(distances.begin_measuring(REGIONS, at(0)).len(), 2);
    assert!(distances.begin_measuring(REGIONS, at(0)).is_empty());
    assert_eq!(distances.nearest("fra", REGIONS), Ok("fra"));
    assert_eq!(distances.nearest("sin", REGIONS), Err(NoParent::Unmeasured));
    measure(&mut distances, Some(1), [None, None]);
    assert_eq!(distances.nearest("fra", REGIONS), Err(NoParent::Unmeasured));

    measure(&mut distances, Some(1), [None, Some(1)]);
    assert!(distances.begin_measuring(REGIONS, at(14)).is_empty());
    assert_eq!(distances.begin_measuring(REGIONS, at(59)), [Arc::<str>::from("ams")]);
    assert_eq!(distances.begin_measuring(REGIONS, at(60)), [Arc::<str>::from("fra")]);
}

#[test]
fn cache_keys_are_hashed_consistently_across_parents() {
    let parents: Vec<u64> = (0..16).map(|at| identity(format!("fra{at}").as_bytes())).collect();
    let mut counts = BTreeMap::new();
    for key in 0..4_000 {
        let ranked = rank(parents.iter().copied(), |it| *it, key);
        assert_eq!(ranked, rank(parents.iter().rev().copied(), |it| *it, key));
        let others = parents.iter().copied().filter(|parent| *parent != parents[0]);
        let expected = if ranked[0] == parents[0] { ranked[1] } else { ranked[0] };
        assert_eq!(rank(others, |it| *it, key)[0], expected);
        *counts.entry(ranked[0]).or_insert(0) += 1;
    }
    assert!(counts.len() == 16 && counts.values().all(|it| (175..325).contains(it)), "{counts:?}");
}
