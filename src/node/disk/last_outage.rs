//! Remembers the last long orchestrator outage, in which nodes could not renew their certificates.
//!
//! An outage shows as a gap between beacons, the orchestrator's periodic signs of life.
//! Certificates that expired during the outage stay valid for a day after it. Otherwise the first
//! beacon would cut off every peer that has not renewed yet. Renewal can take time, because a node
//! group whose token has expired needs an operator first.

use std::path::{Path, PathBuf};

use tradewind_model::moment::WallTime;
use tradewind_platform::storage::deferred;

use crate::blocking::run_blocking;

/// Detects orchestrator outages from gaps between the ticks of beacons. A tick is a wall time in
/// milliseconds.
pub(crate) struct LastOutage {
    path: PathBuf,
    tick: Option<u64>,
    /// The wall times of the last beacon before the outage and of the first one after it.
    gap: Option<(u64, u64)>,
}

impl LastOutage {
    /// Reads the stored outage. A missing or corrupt file means that there was none.
    pub(crate) fn read(data: &Path) -> LastOutage {
        let path = data.join("outage.json");
        let gap = std::fs::read(&path).ok().and_then(|text| serde_json::from_slice(&text).ok());
        LastOutage { path, tick: None, gap }
    }

    /// Records the time of the newest beacon. If an outage ended less than `GRACE_MS` ago, returns
    /// when it began.
    pub(crate) fn observe(&mut self, tick: u64) -> Option<WallTime> {
        let previous = self.tick.replace(tick);
        if let Some(last) = previous
            && tick.saturating_sub(last) > MIN_GAP_MS
        {
            let began = self.began(last).unwrap_or(last);
            self.gap = Some((began, tick));
            run_blocking(|| deferred::write(&self.path, format!("[{began},{tick}]").as_bytes()));
        }

        self.began(tick).map(WallTime)
    }

    fn began(&self, tick: u64) -> Option<u64> {
        self.gap.filter(|(_, ended)| tick.saturating_sub(*ended) < GRACE_MS).map(|(began, _)| began)
    }
}

const DAY_MS: u64 = 86_400_000;
/// The shortest gap that is treated as an outage. Nodes renew their certificates more than two days
/// before the expiry, so a shorter gap is harmless.
const MIN_GAP_MS: u64 = 2 * DAY_MS;
const GRACE_MS: u64 = DAY_MS;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn outage_grace_period_survives_restart_and_repeated_outage() {
        let data = tempfile::tempdir().unwrap();
        let run = |days: &[u64]| {
            let mut outage = LastOutage::read(data.path());
            days.iter()
                .map(|day| Some(outage.observe(day * DAY_MS)?.0 / DAY_MS))
                .collect::<Vec<_>>()
        };
        assert_eq!(run(&[5, 7, 100]), [None, None, Some(7)]);
        assert_eq!(run(&[100, 110, 111, 120]), [Some(7), Some(7), None, Some(111)]);
    }
}
