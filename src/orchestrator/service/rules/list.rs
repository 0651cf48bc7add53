//! One page of `ListRules`. A page token is the last id of the page before.

use std::collections::BTreeSet;
use std::sync::Arc;

use tonic::Status;
use tradewind_control::messages::admin_proto::position_in;
use tradewind_model::ids::RuleId;
use tradewind_model::ledger::record::Record;
use tradewind_proto::v1::{ListRulesRequest, ListRulesResponse};
use tradewind_rules::syntax::text::host_pattern;

use super::{MAX_PAGE_SIZE, PAGE_BYTES, visible_rule};
use crate::rules_by_host::RuleCategory;
use crate::service::permissions::CallerPermissions;
use crate::view::LedgerView;

pub(super) fn page(
    view: &LedgerView,
    request: &ListRulesRequest,
    reader: &CallerPermissions,
) -> Result<ListRulesResponse, Status> {
    let ListRulesRequest { page_size, page_token, prefix, host } = request;
    if !page_token.is_empty() && RuleId::parse(page_token).is_none() {
        return Err(Status::invalid_argument(
            "invalid page_token: expected a token from a previous response; omit it for the first page",
        ));
    }
    let size = match *page_size as usize {
        0 => MAX_PAGE_SIZE,
        size => size.min(MAX_PAGE_SIZE),
    };

    let ledger = &view.ledger;
    let mut page = if host.is_empty() {
        fill(ledger.records_from(page_token, prefix), size, reader)
    } else {
        let ids = rules_naming_host(view, host)?.into_iter();
        let rest =
            ids.filter(|id| id.as_str() > page_token.as_str() && id.as_str().starts_with(prefix));
        fill(rest.filter_map(|id| ledger.record(&id)), size, reader)
    };
    page.position = Some(position_in(ledger.head().cluster, ledger.position()));
    Ok(page)
}

fn rules_naming_host(view: &LedgerView, host: &str) -> Result<BTreeSet<RuleId>, Status> {
    let Ok(pattern) = host_pattern(host) else {
        return Err(Status::invalid_argument(
            "invalid host: expected a name such as shop.example.com or *.example.com",
        ));
    };
    Ok(view.hosts.naming(RuleCategory::All, Some(&pattern)).map(|(_, id)| id.clone()).collect())
}

fn fill<'r>(
    records: impl Iterator<Item = &'r Arc<Record>>,
    size: usize,
    reader: &CallerPermissions,
) -> ListRulesResponse {
    let mut live = records.filter(|record| record.is_live_rule()).peekable();
    let mut page = ListRulesResponse::default();
    let mut bytes = 0;

    while let Some(record) = live.next() {
        bytes += record.size();
        page.rules.push(visible_rule(record, reader));
        if (page.rules.len() >= size || bytes >= PAGE_BYTES) && live.peek().is_some() {
            page.next_page_token = record.id.to_string();
            break;
        }
    }
    page
}
