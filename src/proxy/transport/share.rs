//! The rule by which holders divide a budget, such as the connections of a node.
//!
//! A holder may take more only if an eighth of what it holds stays free afterwards. The largest
//! holder therefore stops first, and a holder with nothing is refused only by the budget itself.
//! Nothing is counted until half of the budget is used, so one holder gets 8/9 to 17/18 of it.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// A holder leaves its holding divided by this number for others.
const LEFT_FREE_DIVISOR: usize = 8;

/// What one holder has of one budget.
#[derive(Debug, Default)]
pub(crate) struct Share {
    held: AtomicUsize,
}

/// An amount that counts towards a `Share` until it is dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    share: Arc<Share>,
    amount: usize,
}

impl Share {
    /// How much of a budget of `limit` may be used before shares are counted.
    #[inline]
    pub(crate) fn uncounted(limit: usize) -> usize {
        limit / 2
    }

    /// Whether a budget of `limit` is used enough for shares to be counted.
    #[inline]
    pub(crate) fn is_counted(free: usize, limit: usize) -> bool {
        free < limit - Share::uncounted(limit)
    }

    /// Whether the holder may take more, if `free` is left of the budget afterwards.
    pub(crate) fn allows(&self, free: usize) -> bool {
        self.held.load(Relaxed) / LEFT_FREE_DIVISOR <= free
    }

    pub(crate) fn claim(self: &Arc<Self>, amount: usize) -> Claim {
        self.held.fetch_add(amount, Relaxed);
        Claim { share: self.clone(), amount }
    }
}

impl Claim {
    pub(crate) fn grow(&mut self, amount: usize) {
        self.share.held.fetch_add(amount, Relaxed);
        self.amount += amount;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.share.held.fetch_sub(self.amount, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: usize = 900;

    /// Takes from `free` until the holder is refused.
    fn fill(share: &Arc<Share>, free: &mut usize) -> Vec<Claim> {
        let mut claims = Vec::new();
        while *free > 0 && share.allows(*free - 1) {
            *free -= 1;
            claims.extend(Share::is_counted(*free, LIMIT).then(|| share.claim(1)));
        }
        claims
    }

    #[test]
    fn each_holder_leaves_room_for_the_next() {
        let [first, second] = [(); 2].map(|()| Arc::<Share>::default());
        let mut free = LIMIT;

        let claims = fill(&first, &mut free);
        assert_eq!(free, LIMIT / 18);
        let _more = fill(&second, &mut free);
        assert_eq!(free, 5);

        assert!(!first.allows(free));
        drop(claims);
        assert!(first.allows(0));
    }
}
