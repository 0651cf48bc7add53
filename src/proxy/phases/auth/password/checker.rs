//! Decides whether a name and a password belong to a list of users, and remembers the results.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use tradewind_model::login::User;
use tradewind_model::moment::Moment;
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_rules::filters::kinds::passwords::hash_cost::MAX_PASSWORD_BYTES;

use super::equal_time;
use super::pool::{HashPool, PasswordCheck, Requester};
use crate::exchange::Exchange;
use crate::phases::auth::results::{AuthCache, AuthCacheKey, KeyDigest};

/// How long a correct password is remembered after its last use, so that active users never wait
/// for hashing again. A changed password takes effect at once, because its hash is part of the
/// cache key.
const RIGHT_LIFETIME: Duration = Duration::from_mins(1);
/// How long a wrong password is refused without a new check.
const WRONG_LIFETIME: Duration = Duration::from_secs(5);

/// Checks passwords for all traffic threads of a node.
#[derive(Debug)]
pub(crate) struct PasswordChecker {
    /// The random key with which credentials are hashed into cache keys. It keeps passwords from
    /// being recovered from the remembered results.
    secret: [u8; 32],
    right: Arc<AuthCache<()>>,
    /// The wrong passwords. They are stored separately, so that guesses cannot evict the correct
    /// ones.
    wrong: Arc<AuthCache<()>>,
    pool: HashPool,
}

/// The users of one `basicAuth` filter.
pub(crate) struct UserList {
    pub(crate) in_rule: Arc<Vec<User>>,
    pub(crate) in_file: Option<Arc<Vec<User>>>,
}

impl Default for PasswordChecker {
    fn default() -> PasswordChecker {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        PasswordChecker {
            secret: rand::random(),
            right: Arc::default(),
            wrong: Arc::default(),
            pool: HashPool::new((processors / 2).max(1)),
        }
    }
}

impl PasswordChecker {
    /// Succeeds if the list has a user with this name and password.
    pub(crate) async fn check(
        &self,
        users: UserList,
        name: &str,
        password: String,
        exchange: &Exchange,
    ) -> Result<(), AuthFailure> {
        if password.len() > MAX_PASSWORD_BYTES {
            return Err(AuthFailure::PasswordTooLong);
        }

        // Accept a password that was correct recently.
        let clock = exchange.worker.clock;
        let hash = users.hash_of(name);
        let failure = hash.map_or(AuthFailure::UnknownUser, |_| AuthFailure::WrongPassword);
        let credentials = self.key(&(hash, name, &password));
        if self.right.renew(&credentials, clock.now(), RIGHT_LIFETIME) {
            return Ok(());
        }

        // Refuse a password that was wrong recently for this user list. If lists shared their
        // refusals, a quick refusal would reveal that a name is unknown in both lists.
        let key = self.key(&(credentials, Arc::as_ptr(&users.in_rule).addr()));
        if self.wrong.get(&key, clock.now()).is_some() {
            return Err(failure);
        }

        // Otherwise hash the password on a thread of the pool, and remember the result.
        let hash = hash.map(str::to_owned);
        let right = self.right.clone();
        let wrong = self.wrong.clone();
        let work = Box::new(move || {
            // An identical check may have finished since the lookup above.
            let is_right = right.get(&credentials, clock.now()).is_some()
                || equal_time::verify(&password, hash.as_deref(), users.all().map(|it| &*it.hash));
            if is_right {
                right.insert(credentials, (), clock.now(), RIGHT_LIFETIME);
            } else {
                wrong.insert(key, (), clock.now(), WRONG_LIFETIME);
            }
            is_right
        });

        let requester = self.requester(exchange, name);
        match self.pool.submit(PasswordCheck { key, requester, work }).result().await {
            Some(true) => Ok(()),
            Some(false) => Err(failure),
            None => Err(AuthFailure::TooManyChecks),
        }
    }

    /// Frees the results that have expired.
    pub(crate) fn sweep(&self, now: Moment) {
        self.right.sweep(now);
        self.wrong.sweep(now);
    }

    fn requester(&self, exchange: &Exchange, name: &str) -> Requester {
        Requester {
            rule: self.key(&exchange.route.as_ref().map(|route| route.id.as_str())),
            host: self.key(&exchange.url().authority.host),
            client: self.key(&client_network(exchange.client_address())),
            user: self.key(&name),
        }
    }

    fn key(&self, value: &impl std::hash::Hash) -> AuthCacheKey {
        let mut digest = KeyDigest::new(&self.secret);
        digest.add(value);
        digest.finish()
    }
}

impl UserList {
    fn all(&self) -> impl Iterator<Item = &User> {
        self.in_rule.iter().chain(self.in_file.iter().flat_map(|users| users.iter()))
    }

    /// Returns the password hash of the first user with this name. All users are compared, so that
    /// the search takes as long for a known name as for an unknown one.
    fn hash_of(&self, name: &str) -> Option<&str> {
        let lines = self.all().filter(|user| user.name == name);
        lines.reduce(|first, _| first).map(|user| user.hash.as_str())
    }
}

/// The network that is treated as one client: an IPv4 address, or the /64 that an IPv6 subscriber
/// usually has.
fn client_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        v4 => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_entry_wins_for_duplicate_user_name() {
        let users = |lines: &[(&str, &str)]| {
            let user = |(name, hash): &(&str, &str)| User {
                name: (*name).to_owned(),
                hash: (*hash).to_owned(),
            };
            Arc::new(lines.iter().map(user).collect::<Vec<User>>())
        };
        let in_file = Some(users(&[("anna", "2"), ("ben", "3"), ("ben", "4")]));
        let list = UserList { in_rule: users(&[("anna", "1")]), in_file };
        let found = ["anna", "ben", "cleo"].map(|name| list.hash_of(name));
        assert_eq!(found, [Some("1"), Some("3"), None]);
    }

    #[test]
    fn ipv6_addresses_in_same_subnet_are_one_client() {
        let client = |text: &str| client_network(text.parse().unwrap());
        assert_eq!(client("2001:db8:0:1::1"), client("2001:db8:0:1:ffff::2"));
        assert_ne!(client("2001:db8:0:1::1"), client("2001:db8:0:2::1"));
        assert_ne!(client("::ffff:192.0.2.1"), client("::ffff:192.0.2.2"));
    }
}
