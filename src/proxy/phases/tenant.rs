//! Runs the `tenant` filter, which gives the request's record the name of its tenant.

use std::sync::Arc;

use tradewind_model::limits::TENANT_BYTES;
use tradewind_model::reports::refusal::RefusalCause;
use tradewind_rules::filters::request_key::{HeaderKey, TenantKey};
use tradewind_rules::filters::{ActiveFilters, ReceivedRequest};
use tradewind_telemetry::refusals::LoggedRefusal;

use super::refusal;
use crate::exchange::Exchange;
use crate::transport::failure::{DelegationFault, RequestFailure};

const INVALID_IDENTITY: RequestFailure = RequestFailure::NotDelegated(
    DelegationFault::Forbidden,
    "the client's identity does not name exactly one valid tenant",
);
const INVALID_NAME: RequestFailure =
    RequestFailure::BadRequest("the tenant's name is repeated, too long or not valid text");

/// Records a tenant that is known without authentication, so that early refusals have it too.
#[inline]
pub(crate) fn note(exchange: &Exchange) {
    if let Some(filters) = exchange.filters().filter(|it| !it.tenant.is_empty()) {
        // `identify` refuses an invalid name, once the client has passed the rule's protection.
        let _ = record(exchange, filters);
    }
}

/// Records the tenant of an authenticated request, and refuses an invalid one.
#[inline]
pub(crate) fn identify(exchange: &Exchange) -> Result<(), RequestFailure> {
    match exchange.filters().filter(|it| !it.tenant.is_empty()) {
        Some(filters) if exchange.recorder.tenant().is_none() => {
            record(exchange, filters).inspect_err(|failure| record_refusal(exchange, *failure))
        }
        _ => Ok(()),
    }
}

fn record(exchange: &Exchange, filters: &ActiveFilters) -> Result<(), RequestFailure> {
    let tenant = match filters.tenant.all().next() {
        Some(TenantKey::Header(key)) => {
            of_header(&filters.effective_key(key), &exchange.received())
        }
        Some(TenantKey::Host) => of_host(&exchange.url().authority.host),
        None => Ok(None),
    };

    if let Some(tenant) = tenant? {
        exchange.recorder.set_tenant(tenant);
    }
    Ok(())
}

/// The tenant that an effective key names. `None` if the request has no value for it.
pub(super) fn of_header(
    key: &HeaderKey,
    request: &ReceivedRequest<'_>,
) -> Result<Option<Arc<str>>, RequestFailure> {
    let invalid = if let HeaderKey::Identity(_) = key { INVALID_IDENTITY } else { INVALID_NAME };
    let value = key.value(request).or(Err(invalid))?;
    value.map(|value| valid_name(&value).ok_or(invalid)).transpose()
}

/// The tenant of a request for this host. `None` if the request names no host.
pub(super) fn of_host(host: &str) -> Result<Option<Arc<str>>, RequestFailure> {
    (!host.is_empty()).then(|| valid_name(host.as_bytes()).ok_or(INVALID_NAME)).transpose()
}

fn valid_name(value: &[u8]) -> Option<Arc<str>> {
    let name = str::from_utf8(value).ok()?;
    (name.len() <= TENANT_BYTES && !name.contains(char::is_control)).then(|| name.into())
}

#[cold]
fn record_refusal(exchange: &Exchange, failure: RequestFailure) {
    let cause =
        if failure == INVALID_NAME { RefusalCause::BadRequest } else { RefusalCause::Access };
    let by = refusal::owner(exchange, |filters| !filters.tenant.is_empty());
    let by = by.filter(|_| cause.needs_rule());
    refusal::record(exchange, LoggedRefusal { cause, filter: Some("tenant") }, by);
}
