//! Builds the reads, writes, deletions and conditions of etcd transactions.

use bytes::Bytes;
use tradewind_proto::etcd::compare::{CompareResult, CompareTarget, TargetUnion};
use tradewind_proto::etcd::request_op::Request;
use tradewind_proto::etcd::response_op::Response;
use tradewind_proto::etcd::{
    Compare, DeleteRangeRequest, KeyValue, PutRequest, RangeRequest, RequestOp, TxnResponse,
};

/// The prefix of all keys of one log, which ends with a slash.
pub(super) struct KeyPrefix(pub(super) String);

impl KeyPrefix {
    pub(super) fn key(&self, name: &str) -> Vec<u8> {
        format!("{}{name}", self.0).into_bytes()
    }

    pub(super) fn put(&self, key: &str, value: impl Into<Bytes>) -> RequestOp {
        self.put_for(key, value, 0)
    }

    /// Writes a key that etcd deletes when the lease ends.
    pub(super) fn put_for(&self, key: &str, value: impl Into<Bytes>, lease: i64) -> RequestOp {
        let put = PutRequest { key: self.key(key).into(), value: value.into(), lease };
        RequestOp { request: Some(Request::RequestPut(put)) }
    }

    pub(super) fn get(&self, key: &str) -> RequestOp {
        let range = RangeRequest { key: self.key(key).into(), ..RangeRequest::default() };
        RequestOp { request: Some(Request::RequestRange(range)) }
    }

    /// Reads up to `limit` keys, from the key `from` to the end of `folder`.
    pub(super) fn range(&self, from: &str, folder: &str, limit: i64) -> RequestOp {
        let key = self.key(from).into();
        let range_end = prefix_end(self.key(folder)).into();
        let range = RangeRequest { key, range_end, limit, ..RangeRequest::default() };
        RequestOp { request: Some(Request::RequestRange(range)) }
    }

    pub(super) fn delete_key(&self, key: &str) -> RequestOp {
        delete(self.key(key), Vec::new())
    }

    /// Deletes all keys in a folder.
    pub(super) fn delete(&self, folder: &str) -> RequestOp {
        delete(self.key(folder), prefix_end(self.key(folder)))
    }

    /// Deletes the keys in a folder whose number is below `number`.
    pub(super) fn delete_before(&self, folder: &str, number: u64) -> RequestOp {
        delete(self.key(folder), self.key(&format!("{folder}{number:020}")))
    }

    /// Deletes all keys in a folder, except the subfolder `kept`.
    pub(super) fn delete_others(&self, folder: &str, kept: &str) -> [RequestOp; 2] {
        let begin = self.key(folder);
        let end = prefix_end(self.key(folder));
        [delete(begin, self.key(kept)), delete(prefix_end(self.key(kept)), end)]
    }

    /// The condition that a key was last changed at this revision. Revision 0 means that the key
    /// does not exist.
    pub(super) fn unchanged(&self, key: &str, revision: i64) -> Compare {
        self.compare(key, CompareTarget::Mod, TargetUnion::ModRevision(revision))
    }

    pub(super) fn has_value(&self, key: &str, value: Bytes) -> Compare {
        self.compare(key, CompareTarget::Value, TargetUnion::Value(value))
    }

    fn compare(&self, key: &str, target: CompareTarget, expected: TargetUnion) -> Compare {
        Compare {
            result: CompareResult::Equal.into(),
            target: target.into(),
            key: self.key(key).into(),
            target_union: Some(expected),
        }
    }
}

/// The results of the reads of a transaction, in order.
pub(super) struct ReadResults(std::vec::IntoIter<Vec<KeyValue>>);

impl ReadResults {
    pub(super) fn of(answer: TxnResponse) -> ReadResults {
        let responses = answer.responses.into_iter().filter_map(|response| response.response);
        let found = responses.filter_map(|response| match response {
            Response::ResponseRange(range) => Some(range.kvs),
            _ => None,
        });
        ReadResults(found.collect::<Vec<_>>().into_iter())
    }

    pub(super) fn next(&mut self) -> Vec<KeyValue> {
        self.0.next().unwrap_or_default()
    }

    pub(super) fn next_one(&mut self) -> Option<KeyValue> {
        self.next().pop()
    }
}

fn delete(key: Vec<u8>, range_end: Vec<u8>) -> RequestOp {
    let delete = DeleteRangeRequest { key: key.into(), range_end: range_end.into() };
    RequestOp { request: Some(Request::RequestDeleteRange(delete)) }
}

/// Returns the exclusive end of the range of keys with this prefix, which must end with a slash.
pub(super) fn prefix_end(mut prefix: Vec<u8>) -> Vec<u8> {
    if let Some(last) = prefix.last_mut() {
        *last += 1;
    }
    prefix
}
