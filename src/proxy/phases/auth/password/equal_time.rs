//! Verifies a password in such a way that the time of a refusal does not reveal who is in the list.
//!
//! A list may mix hash kinds and costs. For each kind in the list, every refusal does the work of
//! the most expensive hash of that kind. The user's own hash is a part of that work, and decoy
//! hashes make up the rest. A correct password costs only its own hash.

use std::collections::BTreeMap;

use tradewind_rules::filters::kinds::passwords;
use tradewind_rules::filters::kinds::passwords::hash_cost::{HashCost, HashKind, MIN_SHA_ROUNDS};

/// Whether this is the password for `hash`, which is `None` for an unknown user. `list` has the
/// hashes of all users.
pub(super) fn verify<'h>(
    password: &str,
    hash: Option<&str>,
    list: impl Iterator<Item = &'h str>,
) -> bool {
    let spent = match hash.and_then(|hash| passwords::verify(password, hash)) {
        Some(true) => return true,
        Some(false) => hash.and_then(HashCost::of),
        None => None,
    };

    for cost in padding(spent, list.filter_map(HashCost::of)) {
        passwords::compute_decoy(password, cost);
    }
    false
}

/// Lists the decoy hashes that make a refusal take as long as any other refusal. `spent` is the
/// cost of the hash that has already been computed.
fn padding(spent: Option<HashCost>, list: impl Iterator<Item = HashCost>) -> Vec<HashCost> {
    let mut highest: BTreeMap<HashKind, u32> = BTreeMap::new();
    for cost in list.filter(|cost| cost.is_allowed()) {
        let work = highest.entry(cost.kind).or_default();
        *work = cost.work.max(*work);
    }

    let mut padding = Vec::new();
    for (kind, most) in highest {
        let done = match spent {
            Some(spent) if spent.kind == kind => spent.work,
            _ => {
                padding.push(HashCost { kind, work: most });
                most
            }
        };

        match kind {
            // Add one hash for each missing cost step. Each step doubles the work, so the total is
            // 2^done + (2^done + … + 2^(most - 1)) = 2^most.
            HashKind::Bcrypt => padding.extend((done..most).map(|work| HashCost { kind, work })),
            HashKind::Apr1 { .. } => {}
            // Add the missing rounds. They may be fewer than a hash must have, so every refusal
            // also adds that minimum.
            HashKind::Sha256 { .. } | HashKind::Sha512 { .. } => {
                padding.push(HashCost { kind, work: most.saturating_sub(done) + MIN_SHA_ROUNDS });
            }
        }
    }

    padding
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rounds that a refusal of this user computes, by kind.
    fn rounds(own: Option<&str>, list: &[&str]) -> BTreeMap<HashKind, u64> {
        let spent = own.and_then(HashCost::of);
        let padding = padding(spent, list.iter().copied().filter_map(HashCost::of));
        let mut rounds = BTreeMap::new();
        for HashCost { kind, work } in spent.into_iter().chain(padding) {
            *rounds.entry(kind).or_default() += match kind {
                HashKind::Bcrypt => 1 << work,
                HashKind::Apr1 { .. } => 1_000,
                HashKind::Sha256 { .. } | HashKind::Sha512 { .. } => u64::from(work),
            };
        }
        rounds
    }

    #[test]
    fn failed_login_does_equal_work_for_every_user() {
        let list = [
            "$2y$05$a",
            "$2b$12$a",
            "$2y$10$a",
            "$apr1$saltsalt$a",
            "$5$salt$a",
            "$6$salt$a",
            "$6$rounds=5001$salt$a",
            "$6$rounds=656000$salt$a",
            "$6$a-longer-salt$a",
        ];
        let unknown = rounds(None, &list);
        assert_eq!((unknown.len(), unknown[&HashKind::Bcrypt]), (5, 1 << 12));
        for own in list {
            assert_eq!(rounds(Some(own), &list), unknown, "{own}");
        }
    }

    #[test]
    fn failed_login_costs_no_more_than_listed_hashes() {
        let cheap = BTreeMap::from([(HashKind::Apr1 { salt: 1 }, 1_000)]);
        assert_eq!(rounds(None, &["$apr1$a$b", "$apr1$c$d", "$2y$31$a", "…"]), cheap);
    }

    #[test]
    fn password_verifies_only_against_own_hash() {
        let anna = "$apr1$b8x0aGYf$cF76lu4eTlli2lgyZBsEi.";
        let ben = bcrypt::hash("other", 4).unwrap();
        let list = || [anna, &ben, "$5$rounds=1000$a$b", "$6$rounds=1000$$b"].into_iter();
        assert!(verify("secret", Some(anna), list()));
        assert!(!verify("secret", Some(&ben), list()));
        assert!(!verify("secret", None, list()));
    }
}
