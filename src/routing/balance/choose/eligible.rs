//! Which targets of a rule may be sent to: checks, ejections and how many of them count, trials.
//!
//! Not which one is taken, that is `pick`'s. Nothing is allocated.

use tradewind_model::moment::Moment;
use tradewind_model::rule::Outlier;

use super::candidate::{Candidate, NoneReady};
use crate::balance::state::cell::Standing;
use crate::balance::state::ejection::KeptOut;
use crate::balance::state::selector::SetNumber;

/// The candidates of one choice, and what rules some of them out.
pub(crate) struct Eligible<'a> {
    pub(crate) candidates: &'a [Candidate<'a>],
    pub(crate) tried: &'a [usize],
    pub(crate) now: Moment,
    /// Those of this set; none means all of the rule's.
    pub(crate) set: Option<SetNumber>,
    /// Which of the ejected ones get no requests.
    pub(crate) kept_out: KeptOut,
    /// No other target is left: those tried before are tried again.
    pub(crate) again: bool,
    /// The choice binds a visitor for long, so it is not used to find out about far targets.
    pub(crate) stays_near: bool,
}

impl<'a> Eligible<'a> {
    /// Of a rule, or of one of its sets while other ones can do without it.
    pub(crate) fn look(
        outlier: &Outlier,
        candidates: &'a [Candidate<'a>],
        set: Option<SetNumber>,
        now: Moment,
        tried: &'a [usize],
    ) -> Result<Eligible<'a>, NoneReady> {
        let (mut all, mut down, mut ejected, mut fresh) = (0usize, 0usize, 0usize, 0usize);
        for (index, candidate) in candidates.iter().enumerate() {
            if !candidate.counts_in(set) {
                continue;
            }
            all += 1;
            match candidate.standing(now) {
                Standing::Down => down += 1,
                Standing::Ejected => ejected += 1,
                _ => fresh += usize::from(!tried.contains(&index)),
            }
        }
        if all == 0 {
            return Err(NoneReady::NoWeight);
        }
        if down == all {
            return Err(NoneReady::AllDown);
        }
        let is_well = |one: &Candidate<'_>| {
            let standing = one.standing(now);
            matches!(standing, Standing::Ready | Standing::Unknown) && one.counts_in(set)
        };
        // Those of a set are used to relieve healthy ones, or where there are no others.
        let of_use =
            || set.is_none() || outlier.max_ejected <= 0.0 || candidates.iter().any(is_well);
        let kept_out = if ejected > 0 && of_use() {
            let counted = candidates.iter().enumerate();
            let pauses = counted.filter(|(_, one)| one.counts_in(set) && !one.down);
            let pauses = pauses.map(|(index, one)| (one.cell.pause(now), index));
            KeptOut::of(outlier, all, ejected, down, pauses)
        } else {
            KeptOut::All
        };
        let again = fresh == 0 && kept_out == KeptOut::All;
        if again && ejected == 0 && all - down != tried.len() {
            return Err(NoneReady::AllTried);
        }
        // With only ejected targets left, one of them is better than none.
        let kept_out = if again { KeptOut::None } else { kept_out };
        Ok(Eligible { candidates, tried, now, set, kept_out, again, stays_near: false })
    }

    pub(crate) fn weight(&self, index: usize) -> f64 {
        f64::from(self.candidates[index].weight)
    }

    pub(crate) fn allows(&self, index: usize) -> bool {
        let candidate = &self.candidates[index];
        if !candidate.counts_in(self.set) || !self.again && self.tried.contains(&index) {
            return false;
        }
        match candidate.standing(self.now) {
            Standing::Down => false,
            Standing::Ejected => !self.kept_out.has(index, candidate.cell.pause(self.now)),
            Standing::HalfOpen => self.ignores_ejection() || candidate.cell.is_free(),
            Standing::Ready | Standing::Unknown => true,
        }
    }

    pub(crate) fn ignores_ejection(&self) -> bool {
        self.kept_out == KeptOut::None
    }

    /// Whether this one is on trial, with a request under way that decides.
    pub(crate) fn is_tried_out(&self, index: usize) -> bool {
        let candidate = &self.candidates[index];
        candidate.counts_in(self.set)
            && candidate.standing(self.now) == Standing::HalfOpen
            && (self.again || !self.tried.contains(&index))
    }

    /// The targets that may get requests. Where there are none, those on trial may get more than
    /// one; where there are none of those either, ejected ones may.
    pub(crate) fn usable(&self) -> impl Iterator<Item = usize> + Clone {
        let all = 0..self.candidates.len();
        let some = all.clone().any(|index| self.allows(index));
        let on_trial = !some && all.clone().any(|index| self.is_tried_out(index));
        all.filter(move |index| {
            if some {
                self.allows(*index)
            } else if on_trial {
                self.is_tried_out(*index)
            } else {
                let candidate = &self.candidates[*index];
                candidate.counts_in(self.set) && candidate.standing(self.now) != Standing::Down
            }
        })
    }
}
