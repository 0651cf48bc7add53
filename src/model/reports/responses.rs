//! Counts of the targets' responses, by status and body size.
//!
//! Each response belongs to one category, so a request increments only one counter. The categories
//! are fixed, so the counts of different nodes can be added. Requests that the client abandoned are
//! not counted.

use std::ops::AddAssign;

/// The number of responses in each category (see `Responses::place`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Responses(pub [u64; PLACES]);

/// The number of response categories. The last eight divide successful responses by body size:
/// below 8 bytes, 64, 512, 4 KiB, 32 KiB, 256 KiB and 2 MiB, and larger.
pub const PLACES: usize = 14;
/// The category of responses whose body broke off.
const BROKEN: usize = 0;
/// The category of statuses of 500 or above.
const FAILED: usize = 1;
/// The category of 4xx statuses.
const REFUSED: usize = 2;
const REDIRECTED: usize = 3;
/// The category of 304 responses and tunnels, for which the body size has no meaning.
const OTHER: usize = 4;
/// The category of successful responses without a body.
const EMPTY: usize = 5;

impl Responses {
    /// The index of the category to which a response belongs.
    pub fn place(status: u16, body_bytes: u64, is_complete: bool) -> usize {
        match status {
            _ if !is_complete => BROKEN,
            500.. => FAILED,
            400..=499 => REFUSED,
            304 | ..=199 => OTHER,
            300..=399 => REDIRECTED,
            200..=299 => match body_bytes.checked_ilog2() {
                None => EMPTY,
                Some(power) => (EMPTY + 1 + power as usize / 3).min(PLACES - 1),
            },
        }
    }

    /// Adds `more` responses to the category with the given index.
    pub fn add(&mut self, index: usize, more: u64) {
        self.0[index.min(PLACES - 1)] += more;
    }

    /// The total number of responses.
    pub fn count(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The number of responses whose body broke off.
    pub fn broken(&self) -> u64 {
        self.0[BROKEN]
    }

    /// The number of 4xx responses.
    pub fn refused(&self) -> u64 {
        self.0[REFUSED]
    }

    /// The number of redirects.
    pub fn redirected(&self) -> u64 {
        self.0[REDIRECTED]
    }

    /// The number of successful responses without a body.
    pub fn empty(&self) -> u64 {
        self.0[EMPTY]
    }

    /// The number of successful responses that are much smaller than the median of `usual`.
    ///
    /// A response is small if it has no body although most have one, or if it is at least two size
    /// categories below the median. That threshold is between 1/8 and 1/64 of the median size.
    pub fn small(&self, usual: &Responses) -> u64 {
        let successful: u64 = usual.0[EMPTY..].iter().sum();
        let mut below = 0;
        let is_lower_half = |count: &&u64| {
            below += **count;
            below * 2 < successful
        };
        let median = EMPTY + usual.0[EMPTY..].iter().take_while(is_lower_half).count();

        let end = if median == EMPTY { EMPTY } else { (median - 1).max(EMPTY + 1) };
        self.0[EMPTY..end].iter().sum()
    }

    /// The increase since an earlier reading of the same counters.
    pub fn since(&self, earlier: &Responses) -> Responses {
        Responses(std::array::from_fn(|at| self.0[at].saturating_sub(earlier.0[at])))
    }
}

impl AddAssign<&Responses> for Responses {
    fn add_assign(&mut self, other: &Responses) {
        for (sum, count) in self.0.iter_mut().zip(other.0) {
            *sum += count;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(responses: &[(u16, u64, bool, u64)]) -> Responses {
        let mut outcomes = Responses::default();
        for (status, bytes, is_complete, count) in responses {
            outcomes.add(Responses::place(*status, *bytes, *is_complete), *count);
        }
        outcomes
    }

    #[test]
    fn each_response_is_counted_in_one_category() {
        let seen = of(&[
            (200, 5, false, 1),
            (200, 0, true, 2),
            (204, 0, true, 3),
            (404, 9, true, 4),
            (307, 0, true, 5),
            (304, 0, true, 6),
            (101, 900, true, 7),
            (502, 9, true, 8),
            (200, u64::MAX, true, 9),
        ]);
        let parts = [seen.broken(), seen.empty(), seen.refused(), seen.redirected()];
        assert_eq!(parts, [1, 5, 4, 5]);
        assert_eq!(seen.count(), 45);
        assert_eq!(seen.0[PLACES - 1], 9);
    }

    #[test]
    fn detects_unusually_small_responses_against_baseline() {
        let empty = of(&[(200, 0, true, 10)]);
        let [words, page] = [500, 40_000].map(|bytes| of(&[(200, bytes, true, 10)]));
        let login = of(&[(200, 3_000, true, 10)]);
        assert_eq!(empty.small(&words), 10);
        assert_eq!(empty.small(&of(&[(200, 2, true, 1)])), 10, "also where usual ones are short");
        assert_eq!(login.small(&page), 10);
        assert_eq!(words.small(&words), 0);
        assert_eq!(of(&[(200, 5_000, true, 10)]).small(&page), 0, "it may be compressed now");
        assert_eq!(page.small(&empty), 0);
        assert_eq!(empty.small(&empty), 0, "where nothing has a body, none is missing");
        assert_eq!(empty.small(&Responses::default()), 0);
    }
}
