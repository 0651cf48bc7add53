//! How much work it is to check a password against a hash, and the limits on that work.

/// The highest cost of bcrypt, which is also the highest that `htpasswd` writes.
pub(crate) const MAX_BCRYPT_COST: u32 = 17;
/// The most rounds of SHA crypt. They take about as long as the highest cost of bcrypt.
pub(crate) const MAX_SHA_ROUNDS: u32 = 5_000_000;
/// The fewest rounds that SHA crypt allows.
pub const MIN_SHA_ROUNDS: u32 = 1_000;
/// The longest password in bytes, as in libxcrypt. A limit is needed because the work of SHA crypt
/// grows with the square of the length.
pub const MAX_PASSWORD_BYTES: usize = 512;

/// The parameters of a password hash that determine how long a check takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HashCost {
    pub kind: HashKind,
    /// The cost of bcrypt (a logarithm), or the rounds of SHA crypt. It is 0 for apr1, whose work
    /// is fixed.
    pub work: u32,
}

/// A password hash function. `salt` is the salt's length in bytes, for functions that hash the salt
/// in their rounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HashKind {
    Bcrypt,
    Apr1 { salt: usize },
    Sha256 { salt: usize },
    Sha512 { salt: usize },
}

impl HashCost {
    /// Reads the parameters of a hash. Returns `None` for an unknown kind or invalid parameters.
    pub fn of(hash: &str) -> Option<HashCost> {
        let mut fields = hash.strip_prefix('$')?.split('$');
        let id = fields.next()?;
        let second = fields.next()?;

        match id {
            "2a" | "2b" | "2x" | "2y" => {
                let work = second.parse().ok().filter(|cost| *cost >= MIN_BCRYPT_COST)?;
                Some(HashCost { kind: HashKind::Bcrypt, work })
            }
            "apr1" => {
                let salt = second.len().min(MAX_APR1_SALT_BYTES);
                Some(HashCost { kind: HashKind::Apr1 { salt }, work: 0 })
            }
            "5" | "6" => {
                let (work, salt) = match second.strip_prefix("rounds=") {
                    Some(rounds) => (rounds.parse().ok()?, fields.next()?),
                    None => (DEFAULT_SHA_ROUNDS, second),
                };

                let salt = salt.len().min(MAX_SHA_SALT_BYTES);
                let kind =
                    if id == "5" { HashKind::Sha256 { salt } } else { HashKind::Sha512 { salt } };
                (work >= MIN_SHA_ROUNDS).then_some(HashCost { kind, work })
            }
            _ => None,
        }
    }

    /// Whether the cost is low enough for a node to check passwords against such a hash.
    pub fn is_allowed(self) -> bool {
        match self.kind {
            HashKind::Bcrypt => self.work <= MAX_BCRYPT_COST,
            HashKind::Apr1 { .. } => true,
            HashKind::Sha256 { .. } | HashKind::Sha512 { .. } => self.work <= MAX_SHA_ROUNDS,
        }
    }
}

const MIN_BCRYPT_COST: u32 = 4;
const DEFAULT_SHA_ROUNDS: u32 = 5_000;
/// The longest salt of apr1. Like SHA crypt, it ignores the rest of a longer salt.
const MAX_APR1_SALT_BYTES: usize = 8;
const MAX_SHA_SALT_BYTES: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_hash_cost_is_parsed_and_limited() {
        for (hash, kind, work, is_allowed) in [
            ("$2y$17$abc", HashKind::Bcrypt, 17, true),
            ("$2b$18$abc", HashKind::Bcrypt, 18, false),
            ("$apr1$ab$c", HashKind::Apr1 { salt: 2 }, 0, true),
            ("$5$salt$c", HashKind::Sha256 { salt: 4 }, 5_000, true),
            ("$6$rounds=5000000$salt$c", HashKind::Sha512 { salt: 4 }, 5_000_000, true),
            ("$5$rounds=5000001$salt$c", HashKind::Sha256 { salt: 4 }, 5_000_001, false),
        ] {
            let cost = HashCost::of(hash).unwrap();
            assert_eq!(
                (cost.kind, cost.work, cost.is_allowed()),
                (kind, work, is_allowed),
                "{hash}"
            );
        }
    }

    #[test]
    fn malformed_password_hash_has_no_cost() {
        for hash in ["", "…", "$2y$03$a", "$2y$x$a", "$6$rounds=999$a$b", "$6$rounds=", "$1$a$b"]
        {
            assert_eq!(HashCost::of(hash), None, "{hash}");
        }
    }
}
