//! The password files, key sets and auth services that the active rules depend on.
//!
//! The policy of a rule owns its sources, and rules that name the same source share it. So loading
//! begins before the rule is published, and ends with the last request of the last such rule. The
//! cost is O(changed rules). `node/auth_loading/` does the loading.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use tokio::sync::mpsc;
use tradewind_model::ids::RuleId;
use tradewind_model::lock::Locked;
use tradewind_model::login::{AuthFault, AuthProblem, KeySource, User};
use tradewind_model::moment::Moment;
use tradewind_model::reports::latency::Availability;
use tradewind_rules::filters::{ActiveFilters, AuthMethod};

use super::active::Upstream;
use super::service_watch::ServiceWatch;
use super::sites::Routes;
use super::source::{AuthSource, Fault, Publisher};
use crate::jwt::key_set::KeySet;
use crate::routes::active::ActiveRule;

/// The password files, key sets and auth services that all rules of a node depend on.
#[derive(Debug, Default)]
pub struct AuthSources(Mutex<Registry>);

/// The password files, key sets and auth services that one rule and its sites depend on.
#[derive(Clone, Debug, Default)]
pub(crate) struct RuleSources(Vec<Arc<Dependency>>);

/// A password file or key set that no earlier rule has used, and that has to be loaded.
pub enum NewSource {
    Users(String, Publisher<Vec<User>>),
    Keys(KeySource, Publisher<KeySet>),
}

#[derive(Debug, Default)]
struct Registry {
    dependencies: BTreeMap<DependencyName, Weak<Dependency>>,
    loader: Option<mpsc::UnboundedSender<NewSource>>,
    has_started: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum DependencyName {
    Users(String),
    Keys(KeySource),
    Service(RuleId),
}

#[derive(Debug)]
enum Dependency {
    Users(String, AuthSource<Vec<User>>),
    Keys(KeySource, AuthSource<KeySet>),
    /// The rule of an auth service. Nothing is loaded, but it is a problem if the rule is missing or
    /// the service is down.
    Service(RuleId, ServiceWatch),
}

impl AuthSources {
    /// Subscribes to the new sources of all rules that are activated from now on. The channel needs
    /// no bound, because the rules limit the number of sources.
    pub fn subscribe(&self) -> mpsc::UnboundedReceiver<NewSource> {
        let (loader, new_sources) = mpsc::unbounded_channel();
        self.lock().loader = Some(loader);
        new_sources
    }

    /// Returns the sources that these filters need, and starts loading the new ones.
    pub(super) fn of_filters(&self, filters: &ActiveFilters) -> RuleSources {
        let names = filters.auth.all().filter_map(|method| match method {
            AuthMethod::Basic(basic) => basic.file.clone().map(DependencyName::Users),
            AuthMethod::Token(token) => Some(DependencyName::Keys(token.keys.clone())),
            AuthMethod::Forward(forward) => Some(DependencyName::Service(forward.rule.clone())),
            AuthMethod::Certificate(_) => None,
        });
        RuleSources(names.map(|name| self.lock().find_or_add(name)).collect())
    }

    /// Waits until the first load of each source has ended or has taken too long.
    pub async fn first_loads(&self) {
        for dependency in self.in_use() {
            match &*dependency {
                Dependency::Users(_, source) => _ = source.content().await,
                Dependency::Keys(_, source) => _ = source.content().await,
                Dependency::Service(..) => {}
            }
        }
    }

    /// Whether the password files and key sets of the node's first rules are loaded.
    ///
    /// Once true, it stays true. Otherwise a new rule with a slow token issuer would take all nodes
    /// out of service.
    pub fn has_started(&self) -> bool {
        if self.lock().has_started {
            return true;
        }

        let is_loading = self.in_use().iter().any(|dependency| match &**dependency {
            Dependency::Users(_, source) => source.is_loading(),
            Dependency::Keys(_, source) => source.is_loading(),
            Dependency::Service(..) => false,
        });

        self.lock().has_started |= !is_loading;
        !is_loading
    }

    /// Lists the problems of the sources, the worst first. `routes` is searched only if a source
    /// has a fault.
    pub fn problems(&self, routes: &Routes, now: Moment) -> Vec<AuthProblem> {
        // Find the sources that have a fault.
        let in_use = self.in_use();
        let faults = in_use.iter().filter_map(|it| Some((Arc::as_ptr(it), it.fault(routes, now)?)));
        let faults: BTreeMap<*const Dependency, Fault> = faults.collect();
        if faults.is_empty() {
            return Vec::new();
        }

        // Make one problem for each, with the rules whose requests fail.
        let mut problems: BTreeMap<*const Dependency, AuthProblem> = BTreeMap::new();
        // Also search the rules as combined with their sites, because only these copies show that a
        // rule depends on a site's sources.
        let copies = routes.copies_within_sites();
        for route in routes.routes().chain(copies.values()) {
            for dependency in &route.payload.policy.auth_sources.0 {
                let key = Arc::as_ptr(dependency);
                let Some((fault, cause)) = faults.get(&key) else { continue };

                let problem = problems.entry(key).or_insert_with(|| AuthProblem {
                    fault: *fault,
                    source: dependency.name().to_owned(),
                    cause: cause.clone(),
                    rule: route.id.clone(),
                    failing_rules: Vec::new(),
                });

                if route.payload.stats.counters.outcomes().answered().failed > 0 {
                    add_failing_rule(&mut problem.failing_rules, &route.id);
                }
            }
        }

        let mut problems: Vec<AuthProblem> = problems.into_values().collect();
        problems.sort();
        problems
    }

    /// The URLs from which active rules take keys.
    pub fn key_urls(&self) -> Vec<String> {
        let url = |dependency: Arc<Dependency>| match &*dependency {
            Dependency::Keys(KeySource::Url(url), _) => Some(url.clone()),
            _ => None,
        };
        self.in_use().into_iter().filter_map(url).collect()
    }

    /// Returns the sources that are still in use, and removes the others from the registry.
    fn in_use(&self) -> Vec<Arc<Dependency>> {
        let mut registry = self.lock();
        registry.dependencies.retain(|_, dependency| dependency.strong_count() > 0);
        registry.dependencies.values().filter_map(Weak::upgrade).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Registry> {
        self.0.locked()
    }
}

impl RuleSources {
    /// Merges the sources of a rule and its sites.
    pub(super) fn combined<'s>(levels: impl Iterator<Item = &'s RuleSources>) -> RuleSources {
        RuleSources(levels.flat_map(|level| &level.0).cloned().collect())
    }

    /// Whether the password file or the keys of a method could not be loaded.
    pub(crate) fn lacks_source_of(&self, method: &AuthMethod) -> bool {
        self.0.iter().any(|dependency| match (&**dependency, method) {
            (Dependency::Users(name, source), AuthMethod::Basic(basic)) => {
                basic.file.as_ref() == Some(name) && source.is_missing()
            }
            (Dependency::Keys(keys, source), AuthMethod::Token(token)) => {
                token.keys == *keys && source.is_missing()
            }
            _ => false,
        })
    }

    /// The watch on the calls to the auth service whose rule is `service`.
    pub(crate) fn service_watch(&self, service: &RuleId) -> Option<&ServiceWatch> {
        self.0.iter().find_map(|dependency| match &**dependency {
            Dependency::Service(rule, watch) if rule == service => Some(watch),
            _ => None,
        })
    }

    /// The users in a password file, or `None` while it cannot be read.
    pub(crate) async fn users(&self, file: &str) -> Option<Arc<Vec<User>>> {
        let source = self.0.iter().find_map(|dependency| match &**dependency {
            Dependency::Users(name, source) if name == file => Some(source),
            _ => None,
        });
        source?.content().await
    }

    /// The keys of an issuer, or `None` while there are none. They are loaded again if they lack
    /// the key that a token names, because the issuer may have added it (OpenID Connect Core, 10.1.1).
    pub(crate) async fn keys(&self, of: &KeySource, key_id: Option<&str>) -> Option<Arc<KeySet>> {
        let source = self.0.iter().find_map(|dependency| match &**dependency {
            Dependency::Keys(name, source) if name == of => Some(source),
            _ => None,
        })?;

        let keys = source.content().await?;
        if key_id.is_none_or(|id| keys.has_key(id)) { Some(keys) } else { source.reload().await }
    }
}

impl Registry {
    fn find_or_add(&mut self, name: DependencyName) -> Arc<Dependency> {
        if let Some(known) = self.dependencies.get(&name).and_then(Weak::upgrade) {
            return known;
        }

        let dependency = Arc::new(match name.clone() {
            DependencyName::Users(file) => {
                let (source, publisher) = AuthSource::new();
                self.load(NewSource::Users(file.clone(), publisher));
                Dependency::Users(file, source)
            }
            DependencyName::Keys(keys) => {
                let (source, publisher) = AuthSource::new();
                self.load(NewSource::Keys(keys.clone(), publisher));
                Dependency::Keys(keys, source)
            }
            DependencyName::Service(rule) => Dependency::Service(rule, ServiceWatch::default()),
        });

        self.dependencies.insert(name, Arc::downgrade(&dependency));
        dependency
    }

    /// Sends a source to the loader. Without a loader, as during shutdown, the source stays empty
    /// and its requests receive a 503.
    fn load(&self, source: NewSource) {
        if let Some(loader) = &self.loader {
            let _ = loader.send(source);
        }
    }
}

impl Dependency {
    fn name(&self) -> &str {
        match self {
            Dependency::Users(name, _)
            | Dependency::Keys(KeySource::File(name) | KeySource::Url(name), _) => name,
            Dependency::Service(rule, _) => rule.as_str(),
        }
    }

    fn fault(&self, routes: &Routes, now: Moment) -> Option<Fault> {
        match self {
            Dependency::Users(_, source) => source.fault(),
            Dependency::Keys(_, source) => source.fault(),
            Dependency::Service(rule, watch) => {
                let cause = match routes.route(rule) {
                    None => "the auth service rule is missing or inactive",
                    Some(route) if route.payload.upstreams.is_empty() => {
                        "the auth service rule has no targets"
                    }
                    Some(route) => {
                        return outage(&route.payload, now).or_else(|| freeze(watch, now));
                    }
                };
                Some((AuthFault::NoService, cause.to_owned()))
            }
        }
    }
}

/// Returns a fault if all targets of an auth service's rule fail.
fn outage(rule: &ActiveRule, now: Moment) -> Option<Fault> {
    let targets = &rule.upstreams;
    let cells = rule.cells();
    let fails = |target: &Upstream| {
        let cell = cells.of(&target.known.cell);
        !matches!(target.availability(&cells, now), Availability::Ready | Availability::Unknown)
            || cell.failures_in_a_row() >= OUTAGE_FAILURES
    };

    let used = || targets.iter().filter(|target| target.weight > 0);
    let first = &used().next()?.known.text;
    if !used().all(fails) {
        return None;
    }

    let cause = match used().count() {
        1 => format!("target {first} is failing"),
        count => format!("all {count} targets are failing, including {first}"),
    };
    Some((AuthFault::ServiceDown, cause))
}

/// Returns a fault if an auth service has stopped answering its calls.
fn freeze(watch: &ServiceWatch, now: Moment) -> Option<Fault> {
    let cause = "the auth service has not responded to any request for several seconds";
    watch.is_frozen(now).then(|| (AuthFault::ServiceDown, cause.to_owned()))
}

/// Adds a rule to the list in a problem, if the list has room for it.
fn add_failing_rule(rules: &mut Vec<RuleId>, rule: &RuleId) {
    let bytes: usize = rules.iter().chain([rule]).map(|id| id.as_str().len() + 3).sum();
    if bytes <= MAX_FAILING_RULES_BYTES && !rules.contains(rule) {
        rules.push(rule.clone());
    }
}

/// The number of consecutive failures after which an auth service's target is considered failing.
/// Fewer failures may be chance, so this applies even to a service with only one target.
const OUTAGE_FAILURES: u32 = 3;
/// The maximum size of one problem's rule ids in a traffic summary, including three bytes of
/// overhead for each id.
const MAX_FAILING_RULES_BYTES: usize = 320;
