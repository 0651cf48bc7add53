//! Explains which parent would receive a cache miss, or why the miss would go directly to the
//! target.

use tradewind_balancer::parents::NoParent;
use tradewind_model::hash;
use tradewind_model::rule::cache::ParentChoice;

use super::routed::ExplainingNode;
use crate::cache::store::CacheKey;
use crate::forward::paths::parent_choice::TargetParents;
use crate::routes::active::ActiveRoute;

/// The maximum number of distinct paths that are described for a rule.
const MAX_PATHS: usize = 8;

/// Returns one sentence for each path that a cache miss can take. Returns nothing if the fleet has
/// no parents and the filter names no parent region.
pub(super) fn describe(
    route: &ActiveRoute,
    choice: &ParentChoice,
    key: CacheKey,
    node: ExplainingNode<'_>,
) -> Vec<String> {
    if node.parents.is_empty() && !matches!(choice, ParentChoice::Region(_)) {
        return Vec::new();
    }

    let usable = route.payload.upstreams.iter().enumerate().filter(|(_, it)| it.weight > 0);
    // Describe each target's path, and keep each distinct path with the first target that uses it.
    let mut paths: Vec<(String, &str)> = Vec::new();
    for (index, upstream) in usable {
        let of_target = TargetParents::new(node.parents, node.region, route, index, choice);
        let path = match of_target.for_key(hash::identity(&key.0), node.clock.now()) {
            Ok(parents) => {
                let names = parents.iter().map(|it| format!("{} in {}", it.node, it.region));
                format!(
                    "is forwarded to parent cache {}",
                    names.collect::<Vec<_>>().join(", or else to ")
                )
            }
            Err(reason) => format!("does not use a parent cache, because {}", explanation(reason)),
        };

        if paths.len() < MAX_PATHS && !paths.iter().any(|(known, _)| *known == path) {
            paths.push((path, &upstream.known.text));
        }
    }

    // Name the targets only if their paths differ.
    match &paths[..] {
        [(path, _)] => vec![format!("a miss {path}")],
        paths => paths.iter().map(|(path, target)| format!("a miss for {target} {path}")).collect(),
    }
}

fn explanation(reason: NoParent) -> &'static str {
    match reason {
        NoParent::Off => "the filter has `parent: none`",
        NoParent::NoneInRegion => {
            "none is available in the regions allowed by `parent`, `via` and `balance.regions`; \
             start nodes there with --relay-listen"
        }
        NoParent::OtherRegion => "`via` does not allow the `parent` region to reach the target",
        NoParent::Unmeasured => "no parent cache has measured its latency to the target yet",
        NoParent::Detour => "routing through the nearest parent cache would add too much latency",
        NoParent::Unavailable => {
            "the region's parent caches are unreachable, draining or refusing the target; see this \
             node's log"
        }
    }
}
