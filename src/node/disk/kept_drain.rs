//! The marker file of `drain --keep`. While this empty file exists, the node starts drained.

use std::path::{Path, PathBuf};

use tradewind_platform::storage::deferred;

use crate::blocking::run_blocking;

/// Whether the node stays drained across restarts, and the file that records this.
pub(crate) struct KeptDrain {
    path: PathBuf,
    is_set: bool,
}

impl KeptDrain {
    pub(crate) fn read(data: &Path) -> KeptDrain {
        let path = data.join("drained");
        let is_set = path.exists();
        if is_set {
            tracing::warn!(
                "this node is still drained; run `tradewind undrain` to put it back in service"
            );
        }
        KeptDrain { path, is_set }
    }

    pub(crate) fn is_set(&self) -> bool {
        self.is_set
    }

    /// Whether the file exists. This differs from `is_set` while a change waits for a retry.
    pub(crate) fn is_stored(&self) -> bool {
        self.is_set != deferred::is_waiting(&self.path)
    }

    pub(crate) fn set(&mut self, is_set: bool) {
        self.is_set = is_set;
        run_blocking(|| {
            if is_set { deferred::write(&self.path, &[]) } else { deferred::remove(&self.path) }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn drain_counts_as_stored_only_after_write_succeeds() {
        let home = tempfile::tempdir().unwrap();
        let data = home.path().join("unmounted");
        let mut drain = KeptDrain::read(&data);

        drain.set(true);
        assert!(drain.is_set());
        assert!(!drain.is_stored());

        std::fs::create_dir(&data).unwrap();
        deferred::retry(&data);
        assert!(drain.is_stored());
        assert!(KeptDrain::read(&data).is_set());
    }
}
