//! Resolves the host names of configured peers, periodically and in the background.
//!
//! A node never waits for a resolver at its start. Instead, the engine receives `Input::Resolved`
//! whenever the addresses change. A name without an address is retried, because the peers of a new
//! fleet start in any order. Addresses stay in use until a lookup returns others. Peers exchange
//! only IP addresses with each other, never names.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tradewind_model::backoff::Backoff;
use tradewind_model::ids::PeerAddr;
use tradewind_platform::dns;
use tradewind_replication::effects::Input;

use crate::message::DriverMessage;
use crate::net::address_policy::PeerPolicy;

/// The wait after the first failed lookup. It doubles with each failure, up to `LONGEST_WAIT`.
const FIRST_WAIT: Duration = Duration::from_millis(500);
const LONGEST_WAIT: Duration = Duration::from_secs(10);
/// The interval between lookups of a resolved name, whose addresses may change.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// How long a name fails before it is logged.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ADDRESSES_PER_NAME: usize = 8;

/// The error of each URL whose last lookup failed.
pub(crate) type Unresolved = Arc<ArcSwap<BTreeMap<String, String>>>;

type Lookup = io::Result<Vec<SocketAddr>>;

/// The URLs of the configured seeds and fixed neighbours.
pub(crate) struct Names {
    pub(crate) seeds: Vec<String>,
    pub(crate) fixed: Vec<String>,
}

/// The receivers of resolved addresses and of lookup failures.
pub(crate) struct Outputs {
    pub(crate) policy: Arc<PeerPolicy>,
    pub(crate) unresolved: Unresolved,
    pub(crate) messages: mpsc::Sender<DriverMessage>,
}

/// Returns the `HOST:PORT` of a peer's URL, or `None` if the URL is invalid.
pub(crate) fn authority(url: &str) -> Option<&str> {
    let authority = url.strip_prefix("http://")?.trim_end_matches('/');
    let (host, port) = authority.rsplit_once(':')?;
    let host_like = !host.is_empty() && !host.contains(['/', '@', '?', '#', ' ']);
    (host_like && port.parse::<u16>().is_ok_and(|port| port > 0)).then_some(authority)
}

/// Returns the addresses of the URLs whose host is an IP literal.
pub(crate) fn literals(urls: &[String]) -> Vec<PeerAddr> {
    urls.iter().filter_map(|url| PeerAddr::parse(url)).collect()
}

/// Resolves `HOST:PORT` with the system's resolver.
pub(crate) async fn look_up(authority: String) -> Lookup {
    let (host, port) = authority.rsplit_once(':').ok_or(io::ErrorKind::InvalidInput)?;
    dns::system::look_up(host, port.parse().map_err(io::Error::other)?).await
}

impl Names {
    /// Resolves the names until the node ends. Returns at once if there are only literals.
    pub(crate) async fn run<F: Future<Output = Lookup> + Send + 'static>(
        self,
        look_up: impl Fn(String) -> F + Clone + Send + 'static,
        outputs: Outputs,
        mut ended: watch::Receiver<bool>,
    ) {
        let urls = self.seeds.iter().chain(&self.fixed);
        let (tx, mut results) = mpsc::channel(1);
        // Each name has its own task, so that a slow lookup does not delay the others.
        let mut tasks = JoinSet::new();
        for url in urls.filter(|url| PeerAddr::parse(url).is_none()) {
            tasks.spawn(keep_resolving(url.clone(), look_up.clone(), tx.clone()));
        }
        drop(tx);

        // Collect the results. Report failures, and send changed addresses to the driver.
        let mut known = BTreeMap::new();
        let mut problems = BTreeMap::new();
        let mut failing = BTreeMap::new();
        loop {
            let result = tokio::select! {
                result = results.recv() => result,
                _ = ended.wait_for(|ended| *ended) => return,
            };
            let Some((url, found)) = result else { return };

            let has_changed = match found {
                Ok(addresses) => {
                    problems.remove(&url);
                    known.insert(url, addresses.clone()) != Some(addresses)
                }
                Err(why) => {
                    problems.insert(url, why);
                    false
                }
            };

            outputs.report_failures(problems.clone(), &mut failing);
            if has_changed && outputs.send(self.resolved(&known)).await.is_err() {
                return;
            }
        }
    }

    fn resolved(&self, known: &BTreeMap<String, Vec<PeerAddr>>) -> Input {
        let addresses_of = |urls: &[String]| -> Vec<PeerAddr> {
            let each = urls.iter().map(|url| match PeerAddr::parse(url) {
                Some(literal) => vec![literal],
                None => known.get(url).cloned().unwrap_or_default(),
            });
            each.flatten().collect()
        };
        Input::Resolved { seeds: addresses_of(&self.seeds), fixed: addresses_of(&self.fixed) }
    }
}

impl Outputs {
    /// Publishes the failed lookups, and logs each name once it has failed for `GRACE_PERIOD`.
    /// Shorter failures are normal in a starting fleet, where a peer's name may not exist yet.
    ///
    /// `failing` holds the time of each name's first failure, or `None` once it has been logged.
    fn report_failures(
        &self,
        problems: BTreeMap<String, String>,
        failing: &mut BTreeMap<String, Option<Instant>>,
    ) {
        let now = Instant::now();
        failing.retain(|url, _| problems.contains_key(url));

        for (url, why) in &problems {
            let since = failing.entry(url.clone()).or_insert(Some(now));
            if since.is_some_and(|since| now - since >= GRACE_PERIOD) {
                tracing::warn!(%url, %why, "failed to resolve a peer's host name; retrying");
                *since = None;
            }
        }

        self.unresolved.store(Arc::new(problems));
    }

    async fn send(&self, resolved: Input) -> Result<(), mpsc::error::SendError<DriverMessage>> {
        if let Input::Resolved { seeds, fixed } = &resolved {
            tracing::info!(?seeds, neighbours = ?fixed, "resolved peer host names");
            self.policy.set_configured(seeds.iter().chain(fixed).copied().collect());
        }
        self.messages.send(DriverMessage::input(resolved)).await
    }
}

/// Resolves the host of `url` repeatedly, and sends each result together with the URL.
async fn keep_resolving<F: Future<Output = Lookup>>(
    url: String,
    look_up: impl Fn(String) -> F,
    results: mpsc::Sender<(String, Result<Vec<PeerAddr>, String>)>,
) {
    let mut backoff = Backoff::new(FIRST_WAIT, LONGEST_WAIT);
    let mut is_known = false;

    loop {
        let lookup = look_up(authority(&url).unwrap_or_default().to_string());
        let found = match tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await {
            Ok(found) => found.map_err(|error| error.to_string()).and_then(addresses),
            Err(_) => Err("DNS lookup timed out".to_string()),
        };
        is_known |= found.is_ok();
        if results.send((url.clone(), found)).await.is_err() {
            return;
        }

        let wait = if is_known { REFRESH_INTERVAL } else { backoff.next_pause() };
        let jittered = wait.mul_f64(rand::random_range(0.8..1.2));
        tokio::time::sleep(jittered).await;
    }
}

/// Keeps only the IPv4 addresses, or else the IPv6 addresses. Otherwise a dual-stack host would
/// appear as two peers.
fn addresses(found: Vec<SocketAddr>) -> Result<Vec<PeerAddr>, String> {
    let has_ipv4 = found.iter().any(SocketAddr::is_ipv4);
    let mut kept: Vec<PeerAddr> =
        found.into_iter().filter(|at| at.is_ipv4() == has_ipv4).map(PeerAddr).collect();
    if kept.is_empty() {
        return Err("no addresses found for the host name".to_string());
    }

    kept.sort();
    kept.dedup();
    kept.truncate(MAX_ADDRESSES_PER_NAME);
    Ok(kept)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use tradewind_control::port::own_address::OwnAddress;

    use super::*;

    type Zone = Arc<Mutex<BTreeMap<String, Vec<&'static str>>>>;

    struct TestResolver {
        zone: Zone,
        unresolved: Unresolved,
        policy: Arc<PeerPolicy>,
        mailbox: mpsc::Receiver<DriverMessage>,
        ended: watch::Sender<bool>,
    }

    fn start(seeds: &[&str]) -> TestResolver {
        let (messages, mailbox) = mpsc::channel(8);
        let (ended, over) = watch::channel(false);
        let own = OwnAddress::new(None, "10.0.0.1:7500".parse().unwrap(), false);
        let policy = Arc::new(PeerPolicy::new(own, Vec::new()));
        let (zone, unresolved) = (Zone::default(), Unresolved::default());
        let names =
            Names { seeds: seeds.iter().map(ToString::to_string).collect(), fixed: Vec::new() };
        let outputs = Outputs { policy: policy.clone(), unresolved: unresolved.clone(), messages };
        let asked = zone.clone();
        let look_up = move |name: String| {
            let found = asked.lock().unwrap().get(&name).cloned();
            async move {
                match found {
                    Some(list) => Ok(list.iter().map(|at| at.parse().unwrap()).collect()),
                    None => std::future::pending().await,
                }
            }
        };
        tokio::spawn(names.run(look_up, outputs, over));
        TestResolver { zone, unresolved, policy, mailbox, ended }
    }

    impl TestResolver {
        async fn seeds(&mut self) -> Vec<String> {
            match self.mailbox.recv().await {
                Some(DriverMessage::Input(input)) => match *input {
                    Input::Resolved { seeds, .. } => {
                        seeds.iter().map(ToString::to_string).collect()
                    }
                    other => panic!("{other:?}"),
                },
                _ => panic!("no message"),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn seed_hostname_is_resolved_periodically() {
        let mut resolver = start(&["http://a.example:7500", "http://10.0.0.9:7500"]);
        tokio::time::sleep(Duration::from_mins(1)).await;
        let failures = resolver.unresolved.load_full();
        assert!(failures["http://a.example:7500"].contains("timed out"), "{failures:?}");
        assert!(resolver.mailbox.try_recv().is_err(), "no message without a result");

        let name = "a.example:7500".to_string();
        let list = vec!["10.0.0.3:7500", "10.0.0.2:7500", "[fd00::1]:7500"];
        resolver.zone.lock().unwrap().insert(name.clone(), list);
        let both = ["http://10.0.0.2:7500", "http://10.0.0.3:7500", "http://10.0.0.9:7500"];
        assert_eq!(resolver.seeds().await, both);
        assert!(resolver.unresolved.load().is_empty());
        assert!(resolver.policy.allows(PeerAddr::parse(both[0]).unwrap()));

        resolver.zone.lock().unwrap().insert(name.clone(), vec!["10.0.0.7:7500"]);
        assert_eq!(resolver.seeds().await, ["http://10.0.0.7:7500", "http://10.0.0.9:7500"]);
        resolver.zone.lock().unwrap().insert(name, Vec::new());
        tokio::time::sleep(Duration::from_mins(2)).await;
        assert!(resolver.mailbox.try_recv().is_err(), "known addresses stay in use");
        assert_eq!(resolver.unresolved.load().len(), 1, "the failure is reported");
        resolver.ended.send_replace(true);
        assert!(resolver.mailbox.recv().await.is_none(), "the task ends with the node");
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_dns_name_does_not_delay_other_peers() {
        let begun = Instant::now();
        let mut resolver = start(&["http://silent.example:7500", "http://a.example:7500"]);
        resolver.zone.lock().unwrap().insert("a.example:7500".into(), vec!["10.0.0.2:7500"]);
        assert_eq!(resolver.seeds().await, ["http://10.0.0.2:7500"]);
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }

    #[test]
    fn accepts_only_valid_peer_urls() {
        for good in ["http://a:7500", "http://a.b-c.example:1/", "http://[::1]:7500"] {
            assert!(authority(good).is_some(), "{good}");
        }
        for bad in [
            "a:7500",
            "https://a:7500",
            "http://a",
            "http://a:0",
            "http://a:7500/x",
            "http://u@a:7500",
            "http://:7500",
            "http://a:99999",
        ] {
            assert!(authority(bad).is_none(), "{bad}");
        }
    }
}
