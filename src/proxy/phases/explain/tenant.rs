//! Explains the `tenant` filter.

use tradewind_rules::documents::explanation::StepResult;

use super::explanation::{Flow, Trace};
use super::identity::{AssumedIdentity, assume};
use super::routed::RoutedRequest;
use crate::phases::tenant::{of_header, of_host};

pub(super) fn identify(request: &RoutedRequest<'_>, trace: &mut Trace) -> Flow {
    let Some(filter) = request.filters().tenant.sourced(&request.input).next() else {
        return Ok(());
    };
    let key = filter.does.header().map(|key| request.filters().effective_key(key));

    let tenant = match &key {
        Some(key) => of_header(key, &AssumedIdentity::of(request, key).received(request)),
        None => of_host(&request.url.authority.host),
    };
    let tenant = tenant.map_err(|failure| {
        request.step(filter.source, failure.detail()).refuses("tenant", failure)
    })?;

    let origin = key.as_ref().map_or("the host".to_owned(), ToString::to_string);
    let text = match &tenant {
        Some(name) => format!("the tenant is `{name}`, from {origin}"),
        None => format!("the request has no tenant, because {origin} is missing"),
    };
    let result = key.map_or(StepResult::Passes, |key| assume(&key, tenant.as_deref(), trace));
    trace.steps.push(request.step(filter.source, text).with_result(result));
    Ok(())
}
