//! Who wrote an override: a person or a program, by a key of their own that the cluster key certified.
//!
//! The node that was asked to write signs every override. This says in addition for whom it did so, and
//! every node can check it. Only rights on rule ids are checked here: what a rule says is not known.

use super::Ledger;
use super::key::{Domain, PrivateKey, PublicKey, Signature};
use super::marks::{retirement_of_key, revocation_of_person, revocation_of_writer};
use super::overrides::Override;
use super::record::hash_bytes;
use super::trust::Trust;
use crate::ids::{ClusterId, RuleId};
use crate::moment::WallTime;

/// The cluster key's word that somebody may write rules at nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriterCertificate {
    /// The fleet.
    pub cluster: ClusterId,
    /// The person or the program.
    pub name: String,
    /// Beginnings of the ids of rules that they may write; none means any.
    pub writes: Vec<String>,
    /// Hosts that their rules may be for; none means any.
    pub hosts: Vec<String>,
    /// After which record of the ledger this was signed. A revocation is such a record.
    pub issued: WallTime,
    /// Until when they may write.
    pub expires: WallTime,
    /// Their key.
    pub key: PublicKey,
    /// The cluster key that signed.
    pub issuer: PublicKey,
    /// By the issuer.
    pub signature: Signature,
}

/// Signs overrides for a person or a program.
#[derive(Clone, Debug)]
pub struct WriterKey {
    /// What the cluster key says of the holder.
    pub certificate: WriterCertificate,
    /// The private half of the certificate's key.
    pub key: PrivateKey,
}

/// The signature of a person or a program on an override.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriterSignature {
    /// Who it is.
    pub certificate: WriterCertificate,
    /// By the certificate's key, over what the node signed.
    pub signature: Signature,
}

/// Why somebody may not have written an override.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriterFault {
    /// One of the two signatures does not hold.
    Signature,
    /// The certificate does not allow it, or had expired.
    Right,
    /// The person was revoked since.
    Revoked,
}

/// Whether an id begins as one of these prefixes; without any, all do.
pub fn may_write(prefixes: &[String], id: &str) -> bool {
    prefixes.is_empty() || prefixes.iter().any(|start| id.starts_with(start))
}

impl WriterFault {
    /// A stable word for metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            WriterFault::Signature => "bad_writer_signature",
            WriterFault::Right => "writer_not_allowed",
            WriterFault::Revoked => "writer_revoked",
        }
    }

    /// For people.
    pub fn text(self) -> &'static str {
        match self {
            WriterFault::Signature => "the signature of the person who wrote it does not hold",
            WriterFault::Right => "the person who wrote it may not write this rule",
            WriterFault::Revoked => {
                "the token of the person who wrote it was revoked before an orchestrator had the rule"
            }
        }
    }
}

impl WriterCertificate {
    /// Signs what is in the fields; `issuer` and `signature` are filled in.
    pub fn sign(self, issuer: &PrivateKey) -> WriterCertificate {
        let unsigned = WriterCertificate { issuer: issuer.public(), ..self };
        let signature = issuer.sign(Domain::Writer, &unsigned.hash());
        WriterCertificate { signature, ..unsigned }
    }

    /// Whether its issuer really signed it.
    pub fn holds(&self) -> bool {
        self.issuer.verifies(Domain::Writer, &self.hash(), &self.signature)
    }

    fn hash(&self) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.cluster.0);
        hash_bytes(&mut hasher, self.name.as_bytes());
        for list in [&self.writes, &self.hosts] {
            hasher.update(&(list.len() as u64).to_le_bytes());
            list.iter().for_each(|one| hash_bytes(&mut hasher, one.as_bytes()));
        }
        for time in [self.issued, self.expires] {
            hasher.update(&time.0.to_le_bytes());
        }
        hasher.update(&self.key.0);
        *hasher.finalize().as_bytes()
    }

    fn is_revoked(&self, ledger: Option<&Ledger>) -> bool {
        let record = |id: RuleId| ledger?.record(&id).map(|record| record.created);
        let revoked = revocation_of_person(&self.name).and_then(record);
        let retired = retirement_of_key(&self.issuer).and_then(record);
        let with_issuer = revocation_of_writer(&self.key).and_then(record);
        retired.is_some() || with_issuer.is_some() || revoked.is_some_and(|at| at >= self.issued)
    }
}

impl WriterKey {
    /// Signs an override, once its node has.
    pub fn sign(&self, unsigned: Override) -> Override {
        let signature = self.key.sign(Domain::Written, &unsigned.hash());
        let writer = WriterSignature { certificate: self.certificate.clone(), signature };
        Override { writer: Some(writer), ..unsigned }
    }
}

impl Override {
    /// Why the person who wrote it may not have, if so. What a node wrote in its own name has none.
    pub fn writer_fault(&self, trust: &Trust, ledger: Option<&Ledger>) -> Option<WriterFault> {
        let WriterSignature { certificate, signature } = self.writer.as_ref()?;
        let is_signed = certificate.cluster == self.cluster
            && trust.knows(&certificate.issuer)
            && certificate.holds()
            && certificate.key.verifies(Domain::Written, &self.hash(), signature);
        if !is_signed {
            Some(WriterFault::Signature)
        } else if !may_write(&certificate.writes, self.id.as_str())
            || self.written >= certificate.expires
        {
            Some(WriterFault::Right)
        } else {
            certificate.is_revoked(ledger).then_some(WriterFault::Revoked)
        }
    }

    /// Who wrote it: a person or a program, else the node.
    pub fn author(&self) -> &str {
        self.writer.as_ref().map_or(self.node.as_str(), |writer| &writer.certificate.name)
    }
}
