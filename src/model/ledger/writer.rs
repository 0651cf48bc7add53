//! Signatures of *writers*: the people and programs that request overrides.
//!
//! The node that accepts a write signs the override. The writer adds a second signature, with a key
//! that the cluster key has certified, so every node can verify who made the change. This module
//! checks only permissions on rule ids, because it cannot read a rule's data.

use super::Ledger;
use super::key::{Domain, PrivateKey, PublicKey, Signature};
use super::marks::{retirement_of_key, revocation_of_person, revocation_of_writer};
use super::overrides::Override;
use super::record::hash_bytes;
use super::trust::Trust;
use crate::ids::{ClusterId, RuleId};
use crate::moment::WallTime;

/// A certificate from the orchestrator that permits a person or a program to write rules at nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriterCertificate {
    /// The fleet in which the certificate is valid.
    pub cluster: ClusterId,
    /// The name of the person or program.
    pub name: String,
    /// The prefixes of the rule ids that the holder may write. Empty allows all ids.
    pub writes: Vec<String>,
    /// The hosts for which the holder may write rules. Empty allows all hosts.
    pub hosts: Vec<String>,
    /// The time of issue, derived from the ledger's timestamps and not from a clock. A revocation
    /// at or after this time invalidates the certificate.
    pub issued: WallTime,
    /// When the certificate expires.
    pub expires: WallTime,
    /// The holder's public key.
    pub key: PublicKey,
    /// The cluster key that signed the certificate.
    pub issuer: PublicKey,
    /// The issuer's signature over the certificate.
    pub signature: Signature,
}

/// Signs overrides for a person or a program.
#[derive(Clone, Debug)]
pub struct WriterKey {
    /// The holder's identity and permissions.
    pub certificate: WriterCertificate,
    /// The private half of the certificate's key.
    pub key: PrivateKey,
}

/// The signature of a person or a program on an override.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriterSignature {
    /// The writer's identity and permissions.
    pub certificate: WriterCertificate,
    /// The writer's signature over `Override::hash`, which the node also signs.
    pub signature: Signature,
}

/// Why the writer of an override is not authorised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriterFault {
    /// The signature on the override or on the writer's certificate is invalid.
    Signature,
    /// The certificate does not cover the rule's id, or had expired before the write.
    Right,
    /// The writer's certificate has been revoked.
    Revoked,
}

/// Whether `id` starts with one of `prefixes`. An empty list allows every id.
pub fn may_write(prefixes: &[String], id: &str) -> bool {
    prefixes.is_empty() || prefixes.iter().any(|start| id.starts_with(start))
}

impl WriterFault {
    /// A stable label for metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            WriterFault::Signature => "bad_writer_signature",
            WriterFault::Right => "writer_not_allowed",
            WriterFault::Revoked => "writer_revoked",
        }
    }

    /// A human-readable description of the fault.
    pub fn text(self) -> &'static str {
        match self {
            WriterFault::Signature => "the author's signature is invalid",
            WriterFault::Right => "the author does not have permission to change this rule",
            WriterFault::Revoked => {
                "the author's token was revoked before the rule reached an orchestrator"
            }
        }
    }
}

impl WriterCertificate {
    /// Signs the certificate, filling in `issuer` and `signature`.
    pub fn sign(self, issuer: &PrivateKey) -> WriterCertificate {
        let unsigned = WriterCertificate { issuer: issuer.public(), ..self };
        let signature = issuer.sign(Domain::Writer, &unsigned.hash());
        WriterCertificate { signature, ..unsigned }
    }

    /// Whether the signature is valid. This does not check that `issuer` is trusted.
    pub fn holds(&self) -> bool {
        self.issuer.verifies(Domain::Writer, &self.hash(), &self.signature)
    }

    fn hash(&self) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.cluster.0);
        hash_bytes(&mut hasher, self.name.as_bytes());

        for list in [&self.writes, &self.hosts] {
            hasher.update(&(list.len() as u64).to_le_bytes());
            for entry in list {
                hash_bytes(&mut hasher, entry.as_bytes());
            }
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
    /// Adds the writer's signature to an override that the node has already signed.
    pub fn sign(&self, unsigned: Override) -> Override {
        let signature = self.key.sign(Domain::Written, &unsigned.hash());
        let writer = WriterSignature { certificate: self.certificate.clone(), signature };
        Override { writer: Some(writer), ..unsigned }
    }
}

impl Override {
    /// Checks the writer's signature and permissions. Returns `None` if they are valid, or if the
    /// node wrote the override in its own name.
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

    /// The name of the person or program that wrote the override, or else the name of the node.
    pub fn author(&self) -> &str {
        self.writer.as_ref().map_or(self.node.as_str(), |writer| &writer.certificate.name)
    }
}
