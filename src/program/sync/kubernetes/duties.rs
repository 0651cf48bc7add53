//! What an ingress controller does besides routing: it publishes addresses and serves TLS Secrets.
//!
//! Each duty has a task of its own, so that it never delays rules. Invariant: neither acts before the
//! rules were written, which shows that the prefix belongs to this cluster.

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tradewind_import::kubernetes::{Cluster, SecretName, Served, TlsReference};
use tradewind_model::moment::WallTime;

use super::addresses::{self, Publish};
use super::certificates::SecretFaults;
use super::secrets::{References, SecretSync};
use super::status::{Outcome, Patch};
use super::status_writer::StatusWriter;
use super::warnings::closed_objects;
use super::watch::Change;
use crate::console::failure::Failure;
use crate::sync::api::Api;
use crate::sync::prefix::{Prefix, SharedPrefix};

/// The duties that the flags ask for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Duties {
    pub(crate) publish: Option<Publish>,
    pub(crate) serves_secrets: bool,
    pub(crate) default_certificate: Option<SecretName>,
}

/// The channels to and from their tasks.
pub(super) struct RunningDuties {
    duties: Duties,
    patches: watch::Sender<Vec<Patch>>,
    /// None until the objects are known.
    references: watch::Sender<Option<References>>,
    faults: watch::Receiver<SecretFaults>,
    /// Why there is no address, as it was last logged.
    logged: String,
}

impl Duties {
    /// Refuses `--secrets` if private keys would travel in clear text.
    pub(crate) fn check(&self, prefix: &Prefix) -> Result<(), Failure> {
        if self.serves_secrets { prefix.shared().client.check_encrypted() } else { Ok(()) }
    }

    /// Starts the tasks. They send to `changes` when a status has to be computed again.
    pub(super) fn start(
        &self,
        api: &Api,
        prefix: &SharedPrefix,
        changes: &mpsc::Sender<Change>,
        now: fn() -> WallTime,
        tasks: &mut JoinSet<()>,
    ) -> RunningDuties {
        let (patches, newest_patches) = watch::channel(Vec::new());
        let (references, newest_references) = watch::channel(None);
        let (newest_faults, faults) = watch::channel(SecretFaults::new());
        if self.publish.is_some() {
            let writer = StatusWriter::new(api.clone()).reporting_to(prefix.health.clone());
            tasks.spawn(writer.run(newest_patches));
        }
        if self.serves_secrets {
            let secrets = SecretSync::new(api.clone(), prefix.clone(), now);
            tasks.spawn(secrets.run(newest_references, newest_faults, changes.clone()));
        }
        RunningDuties { duties: self.clone(), patches, references, faults, logged: String::new() }
    }
}

impl RunningDuties {
    /// Passes the present objects to the tasks, and records the unusable Secrets in the outcome.
    pub(super) fn update(&mut self, cluster: &Cluster, outcome: &mut Outcome) {
        if self.duties.publish.is_none() && !self.duties.serves_secrets {
            return;
        }
        let served = Served::of(cluster, &outcome.gateways.choices);
        self.publish(cluster, &served, outcome);
        if !self.duties.serves_secrets {
            return;
        }
        let mut all = served.tls_references();
        all.extend(self.duties.default_certificate.clone().map(TlsReference::of_default));
        outcome.tls_references.clone_from(&all);
        outcome.secret_faults = Some(self.faults.borrow().clone());
        let wants_placeholder =
            outcome.import.input.has_nginx_class && self.duties.default_certificate.is_none();
        let references =
            Some(References { all, wants_placeholder, are_incomplete: cluster.hides_entrances() });
        if *self.references.borrow() != references {
            self.references.send_replace(references);
        }
    }

    fn publish(&mut self, cluster: &Cluster, served: &Served<'_>, outcome: &Outcome) {
        let Some(publish) = &self.duties.publish else { return };
        let found = publish.addresses(cluster);
        let why = match &found {
            None => "there is no such Service, so the statuses stay as they are",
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
        let patches =
            found.map(|addresses| addresses::patches(cluster, served, &closed, &addresses));
        self.patches.send_replace(patches.unwrap_or_default());
    }
}
