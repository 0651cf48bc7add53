//! Passes the load balancer's estimates to the new process of a hot restart, in a file in the data
//! directory. Without them, that process learns again, so no error here stops a restart.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tradewind_control::messages::stream::estimates_proto;
use tradewind_model::lock::Locked;
use tradewind_model::reports::estimates::Estimates;
use tradewind_platform::storage::private_file;
use tradewind_proxy::routes::table::RoutesState;
use tradewind_telemetry::clock::Clock;

const FILE: &str = "estimates";
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long estimates are used, both from the file and for targets that appear after the start. An
/// older file was left by a hot restart that failed.
const MAX_AGE: Duration = Duration::from_mins(1);

pub(crate) struct EstimatesFile {
    path: PathBuf,
    routes: Arc<Mutex<RoutesState>>,
    clock: Clock,
}

impl EstimatesFile {
    pub(crate) fn new(data: &Path, routes: Arc<Mutex<RoutesState>>, clock: Clock) -> EstimatesFile {
        EstimatesFile { path: data.join(FILE), routes, clock }
    }

    /// Takes over the estimates of the old process. Call it before the first rule is activated.
    pub(crate) fn inherit(&self) {
        let estimates = match self.take() {
            Ok(estimates) => estimates,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return,
            Err(error) => {
                let path = self.path.display();
                return tracing::warn!(%path, %error, "failed to read the old process's latency estimates");
            }
        };
        if Duration::from_millis(self.clock.wall().0.abs_diff(estimates.time.0)) > MAX_AGE {
            return;
        }

        self.routes.locked().inherit(estimates, self.clock.now());
        let (routes, clock) = (Arc::downgrade(&self.routes), self.clock);
        tokio::spawn(async move {
            tokio::time::sleep(MAX_AGE).await;
            routes.upgrade().inspect(|it| it.locked().inherit(Estimates::default(), clock.now()));
        });
    }

    fn take(&self) -> io::Result<Estimates> {
        let bytes = std::fs::read(&self.path)?;
        std::fs::remove_file(&self.path)?;
        estimates_proto::decode(&bytes).map_err(io::Error::other)
    }

    /// Saves the estimates for the new process.
    pub(crate) async fn save(&self) {
        let (path, routes, clock) = (self.path.clone(), self.routes.clone(), self.clock);
        let write = move || {
            let estimates = routes.locked().estimates(clock.now(), clock.wall());
            let bytes = estimates_proto::encode(&estimates);
            if let Err(error) = private_file::replace(&path, &bytes) {
                let path = path.display();
                tracing::warn!(%path, %error, "failed to save the latency estimates for the new process");
            }
        };

        // A disk that hangs must not hold up a hot restart.
        let _ = tokio::time::timeout(WRITE_TIMEOUT, tokio::task::spawn_blocking(write)).await;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tradewind_model::moment::WallTime;
    use tradewind_proxy::routes::table::RouteChange;
    use tradewind_rules::documents::document::rule_data_from_json;

    use super::*;

    /// Starts a process with one rule, and returns it with the round trip of its first target.
    fn started(data: &Path, measured: Option<Duration>) -> (EstimatesFile, f64) {
        let routes = Arc::new(Mutex::new(RoutesState::new(Arc::default())));
        let file = EstimatesFile::new(data, routes.clone(), Clock::new());
        file.inherit();

        let rule = json!({ "targets": ["http://127.0.0.1:1", "http://127.0.0.1:2"] });
        let rule = rule_data_from_json("shop", &rule).unwrap();
        let (id, rule) = (rule.id, Some(Arc::new(rule.rule)));
        let mut routes = routes.locked();
        routes.apply(vec![RouteChange {
            id: id.clone(),
            version: None,
            rule,
            created: WallTime(0),
        }]);
        routes.publish();

        let published = routes.published().load_full();
        let cell = &published.route(&id).unwrap().payload.upstreams[0].known.cell;
        measured.inspect(|time| cell.observe_connect(*time, file.clock.now()));
        (file, cell.net_ms())
    }

    #[tokio::test]
    async fn new_process_inherits_distances_once() {
        let data = tempfile::tempdir().unwrap();
        started(data.path(), Some(Duration::from_millis(90))).0.save().await;

        assert_eq!(started(data.path(), None).1, 90.0);
        assert_eq!(started(data.path(), None).1, 0.0);
    }

    #[tokio::test]
    async fn corrupt_and_old_files_are_ignored() {
        let data = tempfile::tempdir().unwrap();
        let (old, _) = started(data.path(), Some(Duration::from_millis(90)));
        let encoded = |time| {
            let estimates = old.routes.locked().estimates(old.clock.now(), time);
            estimates_proto::encode(&estimates)
        };
        let whole = encoded(old.clock.wall());

        for bytes in [&whole[..whole.len() - 1], b"\xff\xff", b"", &encoded(WallTime(1))] {
            std::fs::write(&old.path, bytes).unwrap();
            assert_eq!(started(data.path(), None).1, 0.0);
            assert!(!old.path.exists());
        }
    }
}
