//! Writes and deletes the Services of Gateways in a task of its own, so that they never delay rules.

use std::collections::BTreeMap;

use http::StatusCode;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tradewind_import::kubernetes::api::object::Page;

use super::plan::{Plan, Removal};
use crate::sync::api::{Api, Refused};
use crate::sync::docker::encoded;
use crate::sync::kubernetes::backoff::Backoff;
use crate::sync::kubernetes::resources::version_path;
use crate::sync::kubernetes::watch::Change;

/// Why the Service of a Gateway could not be written, by its `NAMESPACE/NAME`.
pub(crate) type Failures = BTreeMap<String, String>;

/// Follows the newest plan until its sender is dropped. A change of the `failures` is also signalled to `wake`.
pub(crate) async fn run(
    api: Api,
    mut plans: watch::Receiver<Plan>,
    failures: watch::Sender<Failures>,
    wake: mpsc::Sender<Change>,
) {
    let mut backoff = Backoff::default();
    let mut logged = String::new();
    while plans.changed().await.is_ok() {
        let plan = plans.borrow_and_update().clone();
        let mut found = Failures::new();
        let written = write(&api, &plan, &mut found).await;
        if failures.send_replace(found.clone()) != found {
            // A full channel wakes its receiver anyway.
            let _ = wake.try_send(Change::DutyDone);
        }
        let Err(refused) = written else {
            backoff = Backoff::default();
            continue;
        };
        if refused.why != logged {
            tracing::warn!(why = refused.why, "the Service of a Gateway cannot be changed yet");
            logged.clone_from(&refused.why);
        }
        // One team's wrong Gateway does not delay the next plan.
        if let Ok(Err(_)) = timeout(backoff.after(&refused), plans.changed()).await {
            return;
        }
        plans.mark_changed();
    }
}

/// Tries every change, and returns the first failure.
async fn write(api: &Api, plan: &Plan, failures: &mut Failures) -> Result<(), Refused> {
    if let Some((path, patch)) = &plan.leases
        && let Err(refused) = api.patch(path, patch).await
    {
        return unless_outdated(refused).inspect_err(|refused| {
            failures.extend(plan.writes.keys().map(|name| (name.clone(), refused.why.clone())));
        });
    }
    let mut result = Ok(());
    for (gateway, (path, service)) in &plan.writes {
        if let Err(refused) = api.apply(path, service).await.or_else(unless_outdated) {
            failures.insert(gateway.clone(), refused.why.clone());
            result = result.and(Err(refused));
        }
    }
    for removal in &plan.removals {
        result = result.and(remove(api, removal).await.or_else(unless_outdated));
    }
    result
}

/// An object that was changed or deleted meanwhile is no failure: its watch event leads to a new plan.
fn unless_outdated(refused: Refused) -> Result<(), Refused> {
    match refused.status {
        Some(StatusCode::CONFLICT | StatusCode::NOT_FOUND) => Ok(()),
        _ => Err(refused),
    }
}

async fn remove(api: &Api, Removal { path, missing }: &Removal) -> Result<(), Refused> {
    if let Some((gateway, uid)) = missing {
        let name = gateway.rsplit('/').next().unwrap_or_default();
        let selector = encoded(&format!("metadata.name={name}")).to_string();
        let list = format!("{}/gateways?fieldSelector={selector}", version_path("Gateway"));
        let namesakes = api.get::<Page>(&list).await?.objects("Gateway");
        if namesakes.iter().any(|it| it.metadata.uid.as_ref() == Some(uid)) {
            return Ok(());
        }
    }
    api.delete(path).await?;
    tracing::info!(path, "the Service of a Gateway was deleted");
    Ok(())
}
