//! Writes certificate records on the condition that they have not changed since they were read.

use tradewind_control::messages::certificate_proto::encode;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::certificate::CertificateRecord;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::record::Body;
use tradewind_replication::commits::write::{Intent, Write};
use tradewind_replication::commits::write_error::{FaultKind, WriteError};

use crate::command::DriverError;
use crate::records::LedgerRecords;

/// Returns an intent to replace the record that has this version. Version 0 creates a new record.
pub(crate) fn put(record: &CertificateRecord, version: u64) -> Intent {
    let body = Body::Live(encode(record));
    Intent { id: record.id(), body, expected: Some(version), version: None }
}

/// Returns an intent to remove the record that has this version.
pub(crate) fn remove(id: RuleId, version: u64) -> Intent {
    Intent { id, body: Body::Retired, expected: Some(version), version: None }
}

/// Commits all intents together. Returns `false` if one of the records has changed since it was
/// read.
pub(crate) async fn write(
    records: &LedgerRecords,
    intents: Vec<Intent>,
    note: CommitNote,
) -> Result<bool, DriverError> {
    match records.write(Write { intents, note, ..Write::default() }).await {
        Ok(_) => Ok(true),
        Err(DriverError::Write(WriteError::Faults(faults)))
            if matches!(faults.first().kind, FaultKind::Mismatch { .. } | FaultKind::NotFound) =>
        {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}
