//! The cluster's CA. It is created once, certified by the cluster key, and stored beside that key.
//!
//! The CA certificate carries two kinds of URI: the cluster key's signature over the CA's public
//! key, and the key rotations that led to this cluster key. A peer that trusts an earlier cluster
//! key can follow the rotations to the current one.
//!
//! Invariant: this program decides the content of every certificate. Only the public key is taken
//! from a certificate request.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use data_encoding::HEXLOWER;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber,
    SignatureAlgorithm,
};
use rustls::pki_types::CertificateDer;
use tradewind_model::ids::{ClusterId, Epoch};
use tradewind_model::ledger::key::{Domain, KeyLink, PrivateKey, PublicKey, Signature};
use tradewind_platform::storage::private_file;
use tradewind_platform::tls::pem::Pem;

use super::name::{Identity, SCHEME};
use super::tls::ClusterCredentials;

/// The cluster's CA, with its private key.
pub struct ClusterCa {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
    /// The CA certificate in PEM format, for programs such as curl.
    pub pem: String,
}

/// The cluster key and its history, with which a cluster certifies its CA.
#[derive(Clone, Copy)]
pub struct Voucher<'k> {
    pub cluster: ClusterId,
    pub key: &'k PrivateKey,
    /// The rotations of the cluster key.
    pub links: &'k [KeyLink],
    /// The previous cluster key's signature over the current CA, made during the last rotation. It
    /// shows `finish_renewal` that the key was replaced. The CA certificate carries it too, so that
    /// the previous key verifies this CA without the rotations.
    pub vouched: Option<Signature>,
}

/// A P-256 public key, as an uncompressed point.
struct Point<'a>(&'a [u8]);

impl PublicKeyData for Point<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

impl ClusterCa {
    /// Loads the CA from a directory, or creates it if the directory has none.
    pub fn open(directory: &Path, voucher: Voucher<'_>) -> io::Result<ClusterCa> {
        let path = directory.join(FILE);
        finish_renewal(directory, voucher)?;

        let pair = match std::fs::read_to_string(&path) {
            Ok(text) => KeyPair::from_pem(&text).map_err(io::Error::other)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
                    .map_err(io::Error::other)?;
                private_file::replace(&path, pair.serialize_pem().as_bytes())?;
                pair
            }
            Err(error) => return Err(error),
        };

        ClusterCa::new(pair, voucher).map_err(io::Error::other)
    }

    fn new(pair: KeyPair, voucher: Voucher<'_>) -> Result<ClusterCa, rcgen::Error> {
        let Voucher { cluster, key, links, vouched } = voucher;
        let statement = statement(cluster, &pair.subject_public_key_info());
        let previous = links.last().zip(vouched);
        let previous =
            previous.filter(|(link, by)| link.old.verifies(Domain::Authority, &statement, by));
        let signatures =
            [Some(key.sign(Domain::Authority, &statement)), previous.map(|(_, by)| by)];

        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, "Tradewind authority");
        parameters.distinguished_name.push(DnType::OrganizationName, cluster.short().to_string());
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];

        // List the rotations before the signatures. `certified` reads the URIs in order, and needs
        // the rotated keys to verify the signatures.
        let links = links.iter().skip(links.len().saturating_sub(LINKS));
        let links = links.map(|link| format!("{SCHEME}{cluster}/link/{}", link_text(link)));
        let proofs = signatures.iter().flatten();
        let proofs = proofs
            .map(|proof| format!("{SCHEME}{cluster}/authority/{}", HEXLOWER.encode(&proof.0)));
        let uris = links.chain(proofs).map(|uri| Ok(SanType::URI(uri.try_into()?)));
        parameters.subject_alt_names = uris.collect::<Result<_, rcgen::Error>>()?;

        let certificate = parameters.self_signed(&pair)?;
        let pem = certificate.pem();
        let certificate = certificate.der().clone();
        Ok(ClusterCa { issuer: Issuer::new(parameters, pair), certificate, pem })
    }

    /// Issues a certificate for the public key `point`. Returns that certificate, followed by the
    /// CA certificate.
    pub fn certify(
        &self,
        identity: &Identity,
        point: &[u8],
        names: &[String],
        valid: Duration,
    ) -> Result<Vec<CertificateDer<'static>>, rcgen::Error> {
        let mut parameters = CertificateParams::new(names.to_vec())?;
        parameters.distinguished_name.push(DnType::CommonName, identity.to_string());
        parameters.subject_alt_names.push(SanType::URI(identity.uri().try_into()?));
        parameters.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        parameters.serial_number = Some(SerialNumber::from(rand::random::<u64>() >> 1));

        let now = SystemTime::now();
        // The certificate is backdated to tolerate clock skew.
        parameters.not_before = (now - SKEW).into();
        parameters.not_after = (now + valid).into();

        let certificate = parameters.signed_by(&Point(point), &self.issuer)?;
        Ok(vec![certificate.der().clone(), self.certificate.clone()])
    }

    /// Generates a key and issues a certificate for it.
    pub fn credentials(
        &self,
        identity: &Identity,
        names: &[String],
        valid: Duration,
    ) -> Result<ClusterCredentials, rcgen::Error> {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let chain = self.certify(identity, pair.public_key_raw(), names, valid)?;
        Ok(ClusterCredentials { chain, key: pair.serialize_der() })
    }
}

/// Creates the CA that takes over with the next cluster key, and returns the current cluster key's
/// signature over it. Returns `None` if the directory has no CA.
pub fn begin_renewal(
    directory: &Path,
    cluster: ClusterId,
    key: &PrivateKey,
) -> io::Result<Option<Signature>> {
    if !directory.join(FILE).exists() {
        return Ok(None);
    }

    let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(io::Error::other)?;
    private_file::replace(&directory.join(NEXT), pair.serialize_pem().as_bytes())?;

    let statement = statement(cluster, &pair.subject_public_key_info());
    Ok(Some(key.sign(Domain::Authority, &statement)))
}

/// Activates the CA from `begin_renewal` if the cluster key has been replaced too. Otherwise the
/// rotation was interrupted, and that CA is deleted.
pub fn finish_renewal(directory: &Path, voucher: Voucher<'_>) -> io::Result<()> {
    let next = directory.join(NEXT);
    let text = match std::fs::read_to_string(&next) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        text => text?,
    };
    let pair = KeyPair::from_pem(&text).map_err(io::Error::other)?;

    let statement = statement(voucher.cluster, &pair.subject_public_key_info());
    let last_rotation = voucher.links.last().zip(voucher.vouched);
    let is_key_replaced = last_rotation.is_some_and(|(link, signature)| {
        link.old.verifies(Domain::Authority, &statement, &signature)
    });

    if is_key_replaced {
        std::fs::rename(next, directory.join(FILE))
    } else {
        std::fs::remove_file(next)
    }
}

/// Whether a PEM file holds one CA that one of these cluster keys has certified, and nothing else.
pub fn is_cluster_ca(file: &[u8], keys: &[PublicKey]) -> bool {
    let Ok(pem) = Pem::read(file) else { return false };
    let [certificate] = &pem.certificates[..] else { return false };
    let is_alone = pem.keys.is_empty() && !pem.has_encrypted_key && pem.others.is_empty();
    let certificate = webpki::EndEntityCert::try_from(certificate);
    is_alone && certificate.is_ok_and(|certificate| certified(&certificate, keys).is_some())
}

/// The bytes that the cluster key signs to certify a CA.
fn statement(cluster: ClusterId, public_key: &[u8]) -> Vec<u8> {
    [&cluster.0, public_key].concat()
}

/// Returns the cluster of a CA certificate, and the cluster key that certified it. Returns `None`
/// unless that key is in `keys`, or follows from one of them by rotations.
pub(super) fn certified(
    certificate: &webpki::EndEntityCert<'_>,
    keys: &[PublicKey],
) -> Option<(ClusterId, PublicKey)> {
    let public_key = certificate.subject_public_key_info();
    let mut keys = keys.to_vec();

    certificate.valid_uri_names().find_map(|uri| {
        let (cluster, rest) = uri.strip_prefix(SCHEME)?.split_once('/')?;
        let cluster = super::name::parse_cluster(cluster)?;

        if let Some(link) = rest.strip_prefix("link/") {
            let link = parse_link(cluster, link)?;
            if keys.contains(&link.old) && !keys.contains(&link.new) && link.holds() {
                keys.push(link.new);
            }
            return None;
        }

        let signature = parse_signature(rest.strip_prefix("authority/")?)?;
        let statement = statement(cluster, &public_key);
        let holds = |key: &&PublicKey| key.verifies(Domain::Authority, &statement, &signature);
        keys.iter().rev().find(holds).map(|key| (cluster, *key))
    })
}

fn link_text(link: &KeyLink) -> String {
    let KeyLink { serial, old, new, first_epoch, signature, .. } = link;
    format!("{serial}.{first_epoch}.{old}.{new}.{}", HEXLOWER.encode(&signature.0))
}

fn parse_link(cluster: ClusterId, text: &str) -> Option<KeyLink> {
    let mut parts = text.split('.');
    let serial = parts.next()?.parse().ok()?;
    let first_epoch = Epoch(parts.next()?.parse().ok()?);
    let old = PublicKey::parse(parts.next()?)?;
    let new = PublicKey::parse(parts.next()?)?;
    let signature = parse_signature(parts.next()?)?;
    Some(KeyLink { cluster, serial, old, new, first_epoch, signature })
}

fn parse_signature(text: &str) -> Option<Signature> {
    let (first, second) = text.split_at_checked(64)?;
    let halves = [PublicKey::parse(first)?.0, PublicKey::parse(second)?.0];
    Some(Signature(halves.concat().try_into().ok()?))
}

/// The host name in every node's certificate, for clients that insist on verifying a host name.
pub const NODE_HOST: &str = "node.tradewind.internal";
const FILE: &str = "authority.key";
/// The maximum number of key rotations in a CA certificate. A node that has missed more must join
/// again.
const LINKS: usize = 16;
/// The file that holds the next CA's key during a rotation.
const NEXT: &str = "authority.key.new";
/// The tolerated difference between the clocks of two machines.
pub const SKEW: Duration = Duration::from_hours(1);
