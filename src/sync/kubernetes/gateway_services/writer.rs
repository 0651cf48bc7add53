//! Writes and deletes the Services of Gateways in a task of its own, so that they never delay rules.

use std::collections::BTreeMap;
use std::time::Duration;

use http::StatusCode;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tradewind_import::kubernetes::api::object::ObjectList;

use super::plan::{Removal, ServiceChange, ServicePlan};
use crate::api::{Api, ApiRequestError};
use crate::docker::encoded;
use crate::kubernetes::backoff::ApiBackoff;
use crate::kubernetes::resources::version_path;
use crate::kubernetes::watch::ObjectChange;

/// The pause after applying a plan. It limits the request rate while another controller keeps
/// undoing the changes.
const MIN_PAUSE: Duration = Duration::from_millis(200);

/// Why Services could not be written.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct ServiceFailures {
    /// The error for each Gateway's Service, keyed by the Gateway's `NAMESPACE/NAME`.
    pub(crate) gateways: BTreeMap<String, String>,
    pub(crate) anchor: Option<String>,
}

/// Applies the newest plan, until the sender of `plans` is dropped. Notifies `wake` whenever
/// `failures` changes.
pub(crate) async fn run(
    api: Api,
    mut plans: watch::Receiver<ServicePlan>,
    failures: watch::Sender<ServiceFailures>,
    wake: mpsc::Sender<ObjectChange>,
) {
    let mut backoff = ApiBackoff::default();
    let mut logged = String::new();
    let mut failed_plan = None;
    while plans.changed().await.is_ok() {
        let plan = plans.borrow_and_update().clone();
        let mut found = ServiceFailures::default();
        let written = write(&api, &plan, &mut found).await;

        // Publish the failures. A conflict usually means that a newer plan is on its way, so it is
        // published only if the same plan fails again.
        let is_repeated = failed_plan.take().as_ref() == Some(&plan);
        let is_reported = is_repeated || !written.as_ref().is_err_and(may_be_outdated);
        if is_reported {
            let previous = failures.send_replace(found.clone());
            if previous != found {
                // Ignore a full channel, whose receiver is about to wake anyway.
                let _ = wake.try_send(ObjectChange::DutyDone);
            }
        }

        if !plan.changes_nothing() {
            sleep(MIN_PAUSE).await;
        }

        let Err(refused) = written else {
            backoff = ApiBackoff::default();
            continue;
        };
        if is_reported && refused.why != logged {
            tracing::warn!(why = refused.why, "failed to update a Gateway's Service; will retry");
            logged.clone_from(&refused.why);
        }

        // Retry after the backoff. A new plan ends the wait, so that one team's invalid Gateway
        // does not delay the others.
        if let Ok(Err(_)) = timeout(backoff.after(&refused), plans.wait_for(|it| *it != plan)).await
        {
            return;
        }
        failed_plan = Some(plan);
        plans.mark_changed();
    }
}

/// Tries every change, and returns the first failure.
async fn write(
    api: &Api,
    plan: &ServicePlan,
    failures: &mut ServiceFailures,
) -> Result<(), ApiRequestError> {
    // Store the leases first, because no Service may use a port without one.
    if let Some(change) = &plan.leases
        && let Err(refused) = send(api, change).await
    {
        failures
            .gateways
            .extend(plan.writes.keys().map(|name| (name.clone(), refused.why.clone())));
        return Err(refused);
    }

    // Send the other changes, even if some of them fail.
    let mut result = Ok(());
    for (gateway, change) in &plan.writes {
        if let Err(refused) = send(api, change).await {
            failures.gateways.insert(gateway.clone(), refused.why.clone());
            result = result.and(Err(refused));
        }
    }

    if let Some(change) = &plan.anchor
        && let Err(refused) = send(api, change).await
    {
        failures.anchor = Some(refused.why.clone());
        result = result.and(Err(refused));
    }

    for removal in &plan.removals {
        result = result.and(remove(api, removal).await);
    }
    result
}

async fn send(api: &Api, change: &ServiceChange) -> Result<(), ApiRequestError> {
    match change {
        ServiceChange::Apply { path, manifest } => api.apply(path, manifest).await,
        ServiceChange::Merge { path, patch } => api.patch(path, patch).await.map(drop),
    }
}

/// Whether a write may have failed because the object was changed or deleted meanwhile. This is not
/// certain, because a ResourceQuota causes conflicts too.
fn may_be_outdated(refused: &ApiRequestError) -> bool {
    matches!(refused.status, Some(StatusCode::CONFLICT | StatusCode::NOT_FOUND))
}

async fn remove(
    api: &Api,
    Removal { path, uid, missing }: &Removal,
) -> Result<(), ApiRequestError> {
    if let Some((gateway, uid)) = missing {
        let name = gateway.rsplit('/').next().unwrap_or_default();
        let selector = encoded(&format!("metadata.name={name}")).to_string();
        let list = format!("{}/gateways?fieldSelector={selector}", version_path("Gateway"));
        let namesakes = api.get::<ObjectList>(&list).await?.objects("Gateway");
        if namesakes.iter().any(|it| it.metadata.uid.as_ref() == Some(uid)) {
            return Ok(());
        }
    }

    api.delete(path, uid).await?;
    tracing::info!(path, "deleted a Gateway's Service");
    Ok(())
}
