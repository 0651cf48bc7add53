//! Pins the released signatures that contain a rule or one of its parts. The product has its own
//! versions of these types, so nothing else would notice a missing wrapper.

#![expect(dead_code, reason = "this module only has to compile")]
#![allow(clippy::type_complexity, reason = "the types are what is checked")]

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;

use tradewind::engine::fleet_traffic::FleetTraffic;
use tradewind::engine::overview::{Overview, Rules};
use tradewind::engine::problems::Problem;
use tradewind::engine::protection::scope::Scope;
use tradewind::engine::relay_regions::RelayRegions;
use tradewind::engine::{level_problems, relay_problems, traffic_problems};
use tradewind::model::balance::{RegionPreference, Sticky};
use tradewind::model::given::GivenRetry;
use tradewind::model::ids::{RuleId, Version};
use tradewind::model::moment::{Moment, WallTime};
use tradewind::model::pool::{Pool, PoolName};
use tradewind::model::rule::{
    Action, ActiveHealth, Alternative, FilterSettings, Health, Redirect, Retry, Rule, Target,
};
use tradewind::routing::captures::{Captured, Capturing};
use tradewind::routing::expression::RegexRefused;
use tradewind::routing::levels::{self, LeftOut, Level, Levels};
use tradewind::routing::matcher::MatchInput;
use tradewind::routing::pools::Pools;
use tradewind::routing::regex_sizes;
use tradewind::routing::rejected::{self, Rejected};
use tradewind::routing::sets::{self, SetName, SetNumber};
use tradewind::routing::shadowing::Shadowing;
use tradewind::routing::table::{Matched, Route, Table};

/// A payload that implements no trait.
struct Payload;
type SharedRoute = Arc<Route<Payload>>;
type TargetLevels = [Result<Level, LeftOut>];

fn items<T>(_: impl Iterator<Item = T>) {}

fn traits() {
    fn is_data<T: Clone + Debug + PartialEq + Send + Sync + 'static>() {}
    is_data::<(Rule, Action, Pool, Target, Retry, Health, ActiveHealth, Redirect)>();

    fn has_default<T: Default>() {}
    has_default::<(Retry, Health, Pools)>();

    fn is_ordered<T: Ord>() {}
    is_ordered::<ActiveHealth>();

    fn is_filter<T: FilterSettings + Eq>() {}
    is_filter::<Redirect>();

    fn is_shareable<T: Debug + Send + Sync>() {}
    is_shareable::<(Table<()>, Route<()>, Matched<'_, ()>, Pools)>();

    fn is_clone<T: Clone>() {}
    is_clone::<(Table<Payload>, Pools)>();
}

fn model(rule: &Rule, target: tradewind::model::target::Target) {
    let _: Target = target;
    let _: fn(&Target) -> bool = Target::is_from_pool;
    let _: fn(&GivenRetry) -> Retry = GivenRetry::complete;

    items::<&Alternative>(rule.conditions());
    items::<&PoolName>(rule.pool_names());
    let _: fn(&Rule) -> &[Target] = Rule::targets;
    let _: fn(&Rule) -> &[Target] = Rule::written_targets;
    let _: fn(&Rule) -> &[RegionPreference] = Rule::region_preferences;
    let _: fn(&Rule, &str, &str) -> bool = Rule::allows_region;
    let _: fn(&Rule) -> Option<&Sticky> = Rule::sticky;
    let _: fn(&Rule) -> bool = Rule::protects;
    let _: fn(&Rule) -> bool = Rule::uses_captures;
    let _: fn(&Rule, usize) -> Option<&(PoolName, RuleId)> = Rule::added_by;
    let _: fn(&Rule, usize) -> u32 = Rule::place_of;
    let _: fn(&Rule, u32) -> Option<&Target> = Rule::target_at;
    let _: fn(&mut Rule, &str) = Rule::locate_home;
    let _: fn(&Rule) -> bool = Rule::is_at_home;
    let _: fn(&Rule) -> bool = Rule::is_away;
}

fn route(route: Route<Payload>) {
    type R = Route<Payload>;
    let Route { payload, id, rule, created, .. } = route;
    let _: (&Payload, &RuleId, &Arc<Rule>, WallTime) = (&payload, &id, &rule, created);
    let _: Result<R, RegexRefused> = R::compile(id, rule, created, move |_: &Rule| payload);

    let _: [fn(&R) -> bool; 3] = [R::is_maintenance, R::is_ready_rule, R::is_site];
    let _: fn(&R, Payload) -> R = R::with_payload;
    let _: fn(&R, Arc<Rule>, Payload) -> R = R::with_targets_of;
    let _: fn(&R, usize, &MatchInput<'_>) -> Option<Captured> = R::captured;
}

fn table<'t>(table: &'t Table<Payload>, request: &MatchInput<'_>) {
    type T = Table<Payload>;
    let _: fn(u64) -> T = T::new;
    let _: fn(&mut T, usize) = T::limit_expressions;
    let _: fn(&mut T, SharedRoute) -> Result<(), RegexRefused> = T::try_insert;
    let _: fn(&mut T, SharedRoute) = T::insert;
    let _: fn(&mut T, &RuleId) -> Option<SharedRoute> = T::remove;
    let _: fn(&'t T, &RuleId) -> Option<&'t SharedRoute> = T::route;
    let _: fn(&'t T, &str) -> Vec<&'t SharedRoute> = T::sites;
    let _: fn(&T, &str) -> bool = T::may_be_readiness_check;
    let _: fn(&T) -> usize = T::len;
    let _: fn(&T) -> bool = T::is_empty;
    let _: fn(&T) -> Vec<(RuleId, RuleId)> = T::conflicts;
    items::<&'t SharedRoute>(table.routes());
    items::<&'t SharedRoute>(table.readiness_rules());

    let header = |_: &str| None;
    let found: [Option<Matched<'t, Payload>>; 3] = [
        table.find(request, &header),
        table.find_where(request, &header, &|_: &Route<Payload>, _: Option<usize>| true),
        table.find_matched(request, &header, &|_: &Matched<'t, Payload>| true),
    ];
    for Matched { route, alternative, prefix } in found.into_iter().flatten() {
        let _: (&'t SharedRoute, usize, Option<usize>) = (route, alternative, prefix);
    }

    let _: Vec<Rejected> = rejected::rejected(table.routes(), request, &header, None, 1);
}

fn routing(pools: &Pools, name: &PoolName) {
    let _: fn(&Rule, &str) -> bool = rejected::is_for_host;
    let _: fn(&Rule) -> Result<usize, RegexRefused> = regex_sizes::of_rule;
    let _: fn(&Rule) -> Result<Capturing, RegexRefused> = Capturing::compile;
    let _: fn(&Capturing, &Rule, usize, &MatchInput<'_>) -> Captured = Capturing::captured;
    let _: fn(&mut Shadowing, &RuleId, &Rule, WallTime) = Shadowing::set;

    let _: fn(&Rule, &str) -> Vec<Result<Level, LeftOut>> = Level::of_targets;
    let _: fn(&Rule, &TargetLevels) -> Option<Levels> = Levels::compile;
    let _: fn(&Rule, &TargetLevels) -> Vec<u32> = levels::weights;
    let _: fn(&Target) -> SetName<'_> = SetName::of;
    let _: fn(&[Target]) -> Vec<Option<SetNumber>> = sets::number;

    let _: fn(&mut Pools, &RuleId, Option<&Pool>) -> Vec<PoolName> = Pools::set;
    let _: fn(&Pools, &Rule, &str) -> Option<Rule> = Pools::join;
    items::<(&RuleId, &[Target])>(pools.sources(name));
}

fn engine(rules: Rules) {
    let _: BTreeMap<RuleId, (Version, Arc<Rule>)> = rules;
    let _: fn(&Rule) -> Scope = Scope::of;
    let _: fn(&FleetTraffic, &Rules, Moment) -> Overview = Overview::new;

    let _: fn(&Overview, &Rules) -> Vec<Problem> = level_problems::level_problems;
    let _: for<'r> fn(&RuleId, &'r Rule, &Overview) -> Vec<&'r Target> =
        level_problems::standbys_in_use;
    let _: fn(&Overview, &FleetTraffic, &Rules, Moment) -> Vec<Problem> =
        traffic_problems::traffic_problems;
    let _: fn(&FleetTraffic, &RelayRegions<'_>, &RuleId, &Rule, Moment) -> Vec<Problem> =
        relay_problems::relay_problems_of_rule;
}
