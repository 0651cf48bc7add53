//! What an ingress controller does besides routing: it publishes addresses, keeps the Services of Gateways,
//! and serves TLS Secrets.
//!
//! Each duty has a task of its own, so that it never delays rules. Invariant: no duty acts before
//! the rules have been written, because that write proves that the prefix belongs to this cluster.

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tradewind_client::failure::CommandFailure;
use tradewind_import::choices::Choices;
use tradewind_import::kubernetes::api::object::Key;
use tradewind_import::kubernetes::{
    Cluster, RouteCondition, SecretName, ServedObjects, TlsReference,
};
use tradewind_import::missing::Note;
use tradewind_model::moment::WallTime;

use super::addresses::{self, Publish};
use super::certificates::CheckedSecrets;
use super::gateway_addresses::{self, NOT_ASSIGNED};
use super::gateway_services::plan::ServicePlan;
use super::gateway_services::{GatewayServices, writer};
use super::gateway_verdicts;
use super::outcome::SyncOutcome;
use super::patch::Patch;
use super::secrets::{References, SecretSync};
use super::status_writer::StatusWriter;
use super::warnings::closed_objects;
use super::watch::ObjectChange;
use crate::api::Api;
use crate::prefix::{PrefixWriter, SharedPrefix};

/// The work besides routing that the flags ask for: addresses, Services of Gateways and TLS
/// Secrets.
#[derive(Clone, Debug, Default)]
pub struct SyncTasks {
    pub publish: Option<Publish>,
    pub gateway_services: Option<GatewayServices>,
    pub serves_secrets: bool,
    pub default_certificate: Option<SecretName>,
}

/// The channels to and from the tasks that run the duties.
pub(super) struct RunningDuties {
    duties: SyncTasks,
    pub(super) patches: watch::Sender<Vec<Patch>>,
    /// The TLS Secrets that served objects refer to. `None` until the objects are known.
    references: watch::Sender<Option<References>>,
    checked: watch::Receiver<CheckedSecrets>,
    plans: watch::Sender<ServicePlan>,
    failures: watch::Receiver<writer::ServiceFailures>,
    /// The reason for a missing address that was logged last.
    logged: String,
}

impl SyncTasks {
    /// Refuses `--secrets` if private keys would travel in clear text.
    pub fn check(&self, prefix: &PrefixWriter) -> Result<(), CommandFailure> {
        if self.serves_secrets { prefix.shared().client.check_encrypted() } else { Ok(()) }
    }

    /// Starts the tasks. They send to `changes` when a status has to be computed again.
    pub(super) fn start(
        &self,
        api: &Api,
        prefix: &SharedPrefix,
        changes: &mpsc::Sender<ObjectChange>,
        now: fn() -> WallTime,
        tasks: &mut JoinSet<()>,
    ) -> RunningDuties {
        let (patches, newest_patches) = watch::channel(Vec::new());
        let (references, newest_references) = watch::channel(None);
        let (newest_checked, checked) = watch::channel(CheckedSecrets::default());
        let (plans, newest_plans) = watch::channel(ServicePlan::default());
        let (newest_failures, failures) = watch::channel(writer::ServiceFailures::default());

        if self.gateway_services.is_some() {
            tasks.spawn(writer::run(api.clone(), newest_plans, newest_failures, changes.clone()));
        }
        if self.publish.is_some() || self.gateway_services.is_some() {
            let writer = StatusWriter::new(api.clone()).reporting_to(prefix.health.clone());
            tasks.spawn(writer.run(newest_patches));
        }
        if self.serves_secrets {
            let secrets = SecretSync::new(api.clone(), prefix.clone(), now);
            tasks.spawn(secrets.run(newest_references, newest_checked, changes.clone()));
        }

        RunningDuties {
            duties: self.clone(),
            patches,
            references,
            checked,
            plans,
            failures,
            logged: String::new(),
        }
    }
}

impl RunningDuties {
    /// Whether the duties depend on an object, because it may be the Service of a Gateway or an
    /// EndpointSlice of such a Service.
    pub(super) fn depend_on(&self, (kind, namespace, _): &Key) -> bool {
        let Some(services) = &self.duties.gateway_services else { return false };
        matches!(kind.as_str(), "Service" | "EndpointSlice")
            && services.template.namespace == *namespace
    }

    /// Adds the verdict of each Gateway to the choices.
    pub(super) fn add_verdicts(&self, cluster: &Cluster, choices: &mut Choices) {
        let SyncTasks { publish, gateway_services, .. } = &self.duties;
        let shared = publish.as_ref().and_then(|it| it.addresses(cluster)).unwrap_or_default();
        gateway_verdicts::decide(choices, cluster, gateway_services.as_ref(), &shared);
    }

    /// Returns the Secrets that have been checked so far, or `None` without `--secrets`.
    pub(super) fn checked_secrets(&self) -> Option<CheckedSecrets> {
        self.duties.serves_secrets.then(|| self.checked.borrow().clone())
    }

    /// Sends the current objects to the tasks, and records the problems of the Gateways' Services
    /// and the TLS references in `outcome`.
    pub(super) fn update(&mut self, cluster: &Cluster, outcome: &mut SyncOutcome, now: WallTime) {
        if let SyncTasks { publish: None, gateway_services: None, serves_secrets: false, .. } =
            self.duties
        {
            return;
        }

        let served = ServedObjects::of(cluster, &outcome.gateways.choices);
        let mut patches = self.reconcile_services(cluster, outcome, now);
        patches.extend(self.publish(cluster, &served, outcome));
        self.patches.send_replace(patches);

        if !self.duties.serves_secrets {
            return;
        }

        let mut all = served.tls_references();
        all.extend(self.duties.default_certificate.clone().map(TlsReference::of_default));
        outcome.tls_references.clone_from(&all);

        let wants_placeholder =
            outcome.import.input.has_nginx_class && self.duties.default_certificate.is_none();
        let references =
            Some(References { all, wants_placeholder, are_incomplete: cluster.hides_entrances() });
        if *self.references.borrow() != references {
            self.references.send_replace(references);
        }
    }

    /// Sends the plan for the Services of Gateways to its writer. Returns the status patches for
    /// the Gateways whose address works.
    fn reconcile_services(
        &self,
        cluster: &Cluster,
        outcome: &mut SyncOutcome,
        now: WallTime,
    ) -> Vec<Patch> {
        let Some(services) = &self.duties.gateway_services else { return Vec::new() };
        let plan = services.plan(cluster, &outcome.gateways.choices, now);
        outcome.unreachable.clone_from(&plan.obstacles);
        outcome.service_notes.clone_from(&plan.notes);

        // Report the writes that have failed and are still needed.
        let failures = self.failures.borrow().clone();
        for (name, why) in failures.gateways.iter().filter(|it| plan.writes.contains_key(it.0)) {
            let message = format!("failed to write the Gateway's Service: {why}");
            outcome.unreachable.insert(name.clone(), RouteCondition::fails(NOT_ASSIGNED, message));
        }
        if let Some(why) = failures.anchor
            && plan.anchor.is_some()
        {
            let note = Note::fault(
                format!(
                    "failed to write the anchor Service that protects the Gateway's Service \
                    from deletion: {why}"
                ),
                "grant sync write access to the anchor Service before replacing the nodes' Service",
            );
            let affected =
                cluster.gateways().filter(|it| services.service_of(it, cluster).is_some());
            outcome.service_notes.extend(affected.map(|it| (it.full_name(), note.clone())));
        }

        // Send the plan even if it is the same as before. Any changes that it still lists have not
        // taken effect yet.
        self.plans.send_replace(plan);

        // Publish each Gateway's address if it works, or else record why it does not.
        let mut patches = Vec::new();
        for gateway in cluster.gateways() {
            if !outcome.gateways.choices.verdict(&gateway.full_name()).updates_service() {
                continue;
            }

            let service = services.service_of(gateway, cluster);
            match gateway_addresses::working_addresses(gateway, service, cluster, outcome) {
                Ok(own) => patches.extend(addresses::own_patch(gateway, &own)),
                Err(condition) => drop(outcome.unreachable.insert(gateway.full_name(), condition)),
            }
        }
        patches
    }

    /// The patches for the objects at the shared address.
    fn publish(
        &mut self,
        cluster: &Cluster,
        served: &ServedObjects<'_>,
        outcome: &SyncOutcome,
    ) -> Vec<Patch> {
        let Some(publish) = &self.duties.publish else { return Vec::new() };
        let found = publish.addresses(cluster);

        let why = match &found {
            None => "Service not found; leaving statuses unchanged",
            Some(addresses) if addresses.is_empty() => "the Service has no address yet",
            Some(_) => "",
        };
        if why != self.logged {
            why.clone_into(&mut self.logged);
            if !why.is_empty() {
                tracing::warn!("--publish-service: {why}");
            }
        }

        let closed = closed_objects(outcome);
        found.map(|it| addresses::patches(cluster, served, &closed, &it)).unwrap_or_default()
    }
}
