//! Operations that an orchestrator offers to other parts of its own process, without credentials.

use rustls::pki_types::CertificateDer;
use tradewind_identity::authority::NODE_HOST;
use tradewind_identity::name::{Identity, Role};
use tradewind_model::ids::{NodeId, RuleId};
use tradewind_model::ledger::certificate::NameOrigin;
use tradewind_model::ledger::commit_note::CommitNote;
use tradewind_model::ledger::key::PublicKey;
use tradewind_replication::commits::write::Write;

use super::certificates::names;
use super::server::Orchestrator;
use super::service::identity::NODE_CERTIFICATE_LIFETIME;

impl Orchestrator {
    /// The first key of the cluster, from which a node can follow every rotation.
    pub fn first_key(&self) -> PublicKey {
        self.shared()
            .cluster
            .trust()
            .anchors()
            .first()
            .copied()
            .unwrap_or_else(|| self.public_key())
    }

    /// Whether the ledger has this record, such as a revocation.
    pub fn has_record(&self, id: &RuleId) -> bool {
        self.shared().records.view().written(id).is_some()
    }

    /// Issues a certificate for the node with this P-256 key. That writes nothing, so it also works while
    /// the orchestrator takes no writes.
    pub fn certify_node(
        &self,
        node: &NodeId,
        region: &str,
        key: &[u8],
    ) -> Result<Vec<CertificateDer<'static>>, String> {
        let shared = self.shared();
        let authority = shared.cluster.authority.as_ref().ok_or("the fleet has no CA")?;

        let identity = Identity {
            cluster: shared.cluster.id,
            role: Role::Node,
            name: node.to_string(),
            region: region.to_owned(),
            writes: Vec::new(),
            hosts: Vec::new(),
            issued: shared.cluster.issue_time(),
            issuers: Vec::new(),
        };

        authority
            .certify(
                &identity,
                key,
                &[NODE_HOST, "127.0.0.1"].map(String::from),
                NODE_CERTIFICATE_LIFETIME,
            )
            .map_err(|error| error.to_string())
    }

    /// Records in the ledger that a node has joined, so that no other node can take its name. Does
    /// nothing if the join is already recorded.
    pub async fn record_join(&self, node: &Identity) -> Result<(), String> {
        let shared = self.shared();
        let written = |id: Option<RuleId>| Some(shared.records.view().ledger.record(&id?)?.created);
        if written(node.joining()) > written(node.revocation()) {
            return Ok(());
        }

        let note = CommitNote::new("", &format!("node {} joined", node.name));
        let write = Write { marks: node.joining().into_iter().collect(), note, ..Write::default() };
        shared.records.write(write).await.map(drop).map_err(|error| error.to_string())
    }

    /// Orders certificates for these hosts of rules now, and renews them while a rule has the host.
    /// A wildcard is renewed until an operator removes it.
    pub async fn order_certificates(&self, hosts: Vec<String>) -> Result<(), String> {
        let (wildcards, exact): (Vec<String>, Vec<String>) =
            hosts.into_iter().partition(|host| host.starts_with('*'));
        for (hosts, origin) in [(exact, NameOrigin::Rule), (wildcards, NameOrigin::Operator)] {
            let added = names::add(&self.shared().records, &hosts, origin, "").await;
            added.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}
