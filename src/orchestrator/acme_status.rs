//! The state of this orchestrator's certificate orders that the ledger does not record.
//!
//! The tasks that order certificates write it; `check` and `certificate list` read it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use tradewind_model::ledger::certificate::AcmeAccount;
use tradewind_model::lock::Locked;
use tradewind_model::moment::WallTime;

use super::acme_settings::AcmeSettings;

/// The ACME state that an orchestrator keeps only in memory. It includes failures that cannot be
/// recorded on a managed name, such as those of the account.
#[derive(Debug, Default)]
pub(crate) struct AcmeStatus {
    /// Whether the fleet has used the CA in this orchestrator's settings at any time since this
    /// orchestrator started.
    has_used_own_directory: AtomicBool,
    account_failure: Mutex<Option<String>>,
    skipped_hosts: Mutex<BTreeMap<String, SkippedHost>>,
}

/// A host of a rule for which `--acme-rules` orders no certificate.
#[derive(Clone, Debug)]
pub(crate) struct SkippedHost {
    pub(crate) why: String,
    pub(crate) failures: u32,
    /// When the host is checked again.
    pub(crate) retry: WallTime,
}

impl AcmeStatus {
    /// Whether another orchestrator has moved the fleet away from the CA in `own`.
    ///
    /// A superseded orchestrator orders nothing. Otherwise the two would replace each other's
    /// accounts and certificates forever.
    pub(crate) fn is_superseded(&self, own: &AcmeSettings, account: &AcmeAccount) -> bool {
        if own.directory == account.directory {
            self.has_used_own_directory.store(true, Ordering::Relaxed);
            return false;
        }
        self.has_used_own_directory.load(Ordering::Relaxed)
    }

    /// The directory of the CA that the fleet's certificates should come from.
    pub(crate) fn directory<'a>(
        &self,
        own: Option<&'a AcmeSettings>,
        account: &'a AcmeAccount,
    ) -> &'a str {
        match own {
            Some(own) if !self.is_superseded(own, account) => &own.directory,
            _ => &account.directory,
        }
    }

    /// Why the account has not moved to another CA or to a new key yet.
    pub(crate) fn account_failure(&self) -> MutexGuard<'_, Option<String>> {
        self.account_failure.locked()
    }

    pub(crate) fn skipped_hosts(&self) -> MutexGuard<'_, BTreeMap<String, SkippedHost>> {
        self.skipped_hosts.locked()
    }
}
