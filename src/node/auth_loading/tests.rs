//! Tests of following files and issuers, in virtual time.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::StatusCode;
use tokio::time::{Instant, sleep};
use tradewind_model::login::AuthFault;
use tradewind_proxy::jwt::key_set::KeySet;
use tradewind_proxy::routes::source::AuthSource;

use super::key_client::{FetchError, KeySetResponse};
use super::stored_keys::StoredKeys;
use super::{files, issuer};

const URL: &str = "https://id.example/keys";
const SECOND: Duration = Duration::from_secs(1);

/// An issuer whose responses the test chooses.
#[derive(Clone)]
struct Issuer {
    response: Arc<Mutex<Response>>,
    fetches: Arc<AtomicUsize>,
}

#[derive(Clone)]
enum Response {
    Body(String, Option<Duration>),
    Error,
    Silence,
}

impl Issuer {
    fn new(response: Response) -> Issuer {
        Issuer { response: Arc::new(Mutex::new(response)), fetches: Arc::default() }
    }

    fn respond(&self, response: Response) {
        *self.response.lock().unwrap() = response;
    }

    /// Follows the issuer as a node with this data directory does after its start.
    fn follow(&self, directory: &Path) -> AuthSource<KeySet> {
        let (source, publisher) = AuthSource::new();
        let stored = StoredKeys::in_directory(directory.join("keys")).of_url(URL);
        let issuer = self.clone();
        let fetch = move || issuer.clone().fetch();
        tokio::spawn(issuer::follow(URL.to_owned(), fetch, stored, publisher));
        source
    }

    async fn fetch(self) -> Result<KeySetResponse, FetchError> {
        self.fetches.fetch_add(1, Ordering::Relaxed);
        let response = self.response.lock().unwrap().clone();
        match response {
            Response::Body(body, lifetime) => Ok(KeySetResponse { body: body.into(), lifetime }),
            Response::Error => Err(FetchError::Status(StatusCode::BAD_GATEWAY)),
            Response::Silence => std::future::pending().await,
        }
    }
}

fn key_set(id: &str) -> String {
    let x = "A".repeat(43);
    format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","kid":"{id}","x":"{x}"}}]}}"#)
}

fn keys(id: &str) -> Response {
    Response::Body(key_set(id), None)
}

async fn has_key(source: &AuthSource<KeySet>, id: &str) -> bool {
    source.content().await.is_some_and(|keys| keys.has_key(id))
}

fn fault<T>(source: &AuthSource<T>) -> Option<AuthFault> {
    source.fault().map(|(fault, _)| fault)
}

#[tokio::test(start_paused = true)]
async fn key_refresh_follows_cache_control_within_bounds() {
    for (lifetime, interval) in [(None, 300), (Some(60), 60), (Some(0), 10), (Some(86_400), 3_600)]
    {
        let directory = tempfile::tempdir().unwrap();
        let issuer = Issuer::new(Response::Body(key_set("a"), lifetime.map(Duration::from_secs)));
        let source = issuer.follow(directory.path());
        sleep(SECOND * interval * 7 / 2).await;
        assert_eq!(issuer.fetches.load(Ordering::Relaxed), 4, "{lifetime:?}");
        drop(source);
        sleep(SECOND * interval * 2).await;
        assert_eq!(issuer.fetches.load(Ordering::Relaxed), 4, "no rule uses the keys");
    }
}

#[tokio::test(start_paused = true)]
async fn keys_survive_issuer_outage_and_restart() {
    let directory = tempfile::tempdir().unwrap();
    let issuer = Issuer::new(keys("a"));
    let source = issuer.follow(directory.path());
    assert!(has_key(&source, "a").await);
    let page = Response::Body("<html>maintenance".to_owned(), None);
    for failure in [Response::Error, page] {
        issuer.respond(failure);
        sleep(SECOND * 600).await;
        assert!(has_key(&source, "a").await);
        assert_eq!(fault(&source), Some(AuthFault::StaleKeys));
        assert!(has_key(&issuer.follow(directory.path()), "a").await);
    }
    issuer.respond(Response::Silence);
    let started = Instant::now();
    assert!(has_key(&issuer.follow(directory.path()), "a").await);
    assert_eq!(started.elapsed(), issuer::STORED_KEYS_DELAY);
}

#[tokio::test(start_paused = true)]
async fn withdrawn_key_is_not_restored_from_disk() {
    for withdrawal in [keys("b"), Response::Body(r#"{"keys":[]}"#.to_owned(), None)] {
        let directory = tempfile::tempdir().unwrap();
        let issuer = Issuer::new(keys("a"));
        assert!(has_key(&issuer.follow(directory.path()), "a").await);
        issuer.respond(withdrawal);
        assert!(!has_key(&issuer.follow(directory.path()), "a").await, "the issuer responds");
        issuer.respond(Response::Error);
        assert!(!has_key(&issuer.follow(directory.path()), "a").await, "the issuer is down");
    }
}

#[tokio::test(start_paused = true)]
async fn retries_issuer_that_was_down_at_startup() {
    let directory = tempfile::tempdir().unwrap();
    let issuer = Issuer::new(Response::Error);
    let source = issuer.follow(directory.path());
    assert!(source.content().await.is_none());
    assert_eq!(fault(&source), Some(AuthFault::NoKeys));
    sleep(SECOND * 600).await;
    assert!((60..75).contains(&issuer.fetches.load(Ordering::Relaxed)));
    issuer.respond(keys("a"));
    sleep(SECOND * 11).await;
    assert!(has_key(&source, "a").await);
    assert_eq!(fault(&source), None);
}

#[tokio::test]
async fn deletes_stored_keys_only_for_unused_urls() {
    let directory = tempfile::tempdir().unwrap();
    let stored = StoredKeys::in_directory(directory.path().join("keys"));
    let [used, unused] = [URL, "https://old.example/keys"].map(|url| stored.of_url(url));
    used.write("used".into()).await;
    unused.write("unused".into()).await;
    stored.keep_only(&[URL.to_owned()]);
    assert_eq!((used.read().await, unused.read().await), (Some(b"used".to_vec()), None));
}

#[tokio::test(start_paused = true)]
async fn ignores_briefly_empty_users_file_during_rewrite() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("staff");
    let line = |name: &str| format!("{name}:$apr1$b8x0aGYf$cF76lu4eTlli2lgyZBsEi.\n");
    std::fs::write(&path, line("anna")).unwrap();
    let (source, publisher) = AuthSource::new();
    tokio::spawn(files::follow(path.clone(), publisher, files::users));
    let users = async || source.content().await.unwrap().len();
    assert_eq!(users().await, 1);

    // The writes begin at each point of the polling interval.
    for count in 1..40 {
        std::fs::write(&path, "").unwrap();
        for _ in 0..5 {
            sleep(SECOND / 100).await;
            assert_eq!(users().await, count);
        }
        let content: String = (0..=count).map(|number| line(&format!("user{number}"))).collect();
        std::fs::write(&path, content).unwrap();
        sleep(SECOND * 2 + SECOND / 37).await;
    }

    std::fs::write(&path, "").unwrap();
    sleep(SECOND * 2).await;
    assert_eq!(users().await, 0, "a file that stays empty has no users");
}

#[tokio::test(start_paused = true)]
async fn unusable_key_file_is_reloaded_on_demand() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("keys.json");
    std::fs::create_dir(&path).unwrap();
    let (source, publisher) = AuthSource::new();
    tokio::spawn(files::follow(path.clone(), publisher, files::keys));
    assert!(source.content().await.is_none());
    let not_a_file = (AuthFault::UnusableFile, "not a regular file".to_owned());
    assert_eq!(source.fault(), Some(not_a_file));
    std::fs::remove_dir(&path).unwrap();
    std::fs::write(&path, format!("\u{feff}{}", key_set("a"))).unwrap();
    let started = Instant::now();
    assert!(source.reload().await.unwrap().has_key("a"));
    assert!(started.elapsed() < SECOND / 2);
}
