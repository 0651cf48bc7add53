//! Sets of targets whose latency this node does not know yet.

use std::collections::HashSet;
use std::sync::{Arc, Weak};

use tradewind_model::moment::Moment;
use tradewind_model::rule::TargetAddress;

use crate::routes::active::KnownTarget;
use crate::routes::whole_targets::WholeTargets;

/// A set of targets with unknown latency. Its references are weak, so it keeps no removed target
/// alive.
#[derive(Default)]
pub struct Unmeasured(pub(super) Vec<Weak<KnownTarget>>);

impl Unmeasured {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Removes the targets that are in any of the `others`.
    pub fn exclude<'a>(&mut self, others: impl Iterator<Item = &'a Unmeasured>) {
        let known: HashSet<_> = others.flat_map(|it| &it.0).map(Weak::as_ptr).collect();
        self.0.retain(|target| !known.contains(&target.as_ptr()));
    }

    /// Removes the targets that have been measured or deleted, and returns the addresses of the
    /// rest. A DNS name is returned only if all its replicas remain.
    pub fn remaining(&mut self, now: Moment) -> Vec<Arc<TargetAddress>> {
        let mut addresses = Vec::new();
        let mut names = WholeTargets::default();

        self.0.retain(|target| {
            let Some(target) = target.upgrade().filter(|it| !it.cell.is_sampled(now)) else {
                return false;
            };

            match target.endpoint.replica {
                Some(_) => names.add(&target.endpoint, ()),
                None => addresses.push(target.endpoint.address.clone()),
            }
            true
        });

        addresses.extend(names.found.into_keys());
        addresses
    }
}
