//! The cluster's certificate authority: created once, certified by the cluster key, kept beside it.
//!
//! Its certificate has the cluster key's signature over its public key, as a URI, and the rotations that
//! lead to this key: who trusts an earlier one can follow them. Invariant: a
//! certificate says what this program decided, never what its holder asked for: of a request only the
//! public key is used.

use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SerialNumber,
    SignatureAlgorithm,
};
use rustls::pki_types::CertificateDer;
use tradewind_model::ids::{ClusterId, Epoch};
use tradewind_model::ledger::key::{Domain, KeyLink, PrivateKey, PublicKey, Signature};
use tradewind_model::text::hex::hex;

use super::name::{Identity, SCHEME};
use super::tls::Credentials;
use crate::storage::private_file;
use crate::tls::pem::Pem;

/// The authority with its private key.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
    /// Its certificate, for programs such as curl.
    pub pem: String,
}

/// With what a cluster certifies its authority.
#[derive(Clone, Copy)]
pub struct Voucher<'k> {
    pub cluster: ClusterId,
    pub key: &'k PrivateKey,
    /// The rotations of the cluster key.
    pub links: &'k [KeyLink],
    /// The former key's signature over the authority that came with the last one: releases that do not
    /// know of rotations accept it.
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

impl Authority {
    /// Reads the authority from this directory; creates it where there is none.
    pub fn open(directory: &Path, voucher: Voucher<'_>) -> io::Result<Authority> {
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
        Authority::new(pair, voucher).map_err(io::Error::other)
    }

    fn new(pair: KeyPair, voucher: Voucher<'_>) -> Result<Authority, rcgen::Error> {
        let Voucher { cluster, key, links, vouched } = voucher;
        let statement = statement(cluster, &pair.subject_public_key_info());
        let former = links.last().zip(vouched);
        let former =
            former.filter(|(link, by)| link.old.verifies(Domain::Authority, &statement, by));
        let signatures = [Some(key.sign(Domain::Authority, &statement)), former.map(|(_, by)| by)];
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, "Tradewind authority");
        parameters.distinguished_name.push(DnType::OrganizationName, cluster.short().to_string());
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let links = links.iter().skip(links.len().saturating_sub(LINKS));
        let links = links.map(|link| format!("{SCHEME}{cluster}/link/{}", link_text(link)));
        let proofs = signatures.iter().flatten();
        let proofs = proofs.map(|proof| format!("{SCHEME}{cluster}/authority/{}", hex(&proof.0)));
        let uris = links.chain(proofs).map(|uri| Ok(SanType::URI(uri.try_into()?)));
        parameters.subject_alt_names = uris.collect::<Result<_, rcgen::Error>>()?;
        let certificate = parameters.self_signed(&pair)?;
        let pem = certificate.pem();
        let certificate = certificate.der().clone();
        Ok(Authority { issuer: Issuer::new(parameters, pair), certificate, pem })
    }

    /// A certificate for the holder of this public key, with that of the authority behind it.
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
        // Clocks differ.
        parameters.not_before = (now - SKEW).into();
        parameters.not_after = (now + valid).into();
        let certificate = parameters.signed_by(&Point(point), &self.issuer)?;
        Ok(vec![certificate.der().clone(), self.certificate.clone()])
    }

    /// A new key with its certificate.
    pub fn credentials(
        &self,
        identity: &Identity,
        names: &[String],
        valid: Duration,
    ) -> Result<Credentials, rcgen::Error> {
        let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let chain = self.certify(identity, pair.public_key_raw(), names, valid)?;
        Ok(Credentials { chain, key: pair.serialize_der() })
    }
}

/// Makes the authority that takes over with the next cluster key, and gives the present key's signature
/// over it; none where there is no authority.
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

/// The next authority takes over if the cluster key was replaced, too; else the rotation was cut short.
pub fn finish_renewal(directory: &Path, voucher: Voucher<'_>) -> io::Result<()> {
    let next = directory.join(NEXT);
    let text = match std::fs::read_to_string(&next) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        text => text?,
    };
    let pair = KeyPair::from_pem(&text).map_err(io::Error::other)?;
    let statement = statement(voucher.cluster, &pair.subject_public_key_info());
    let of_last = voucher.links.last().zip(voucher.vouched);
    match of_last.is_some_and(|(link, by)| link.old.verifies(Domain::Authority, &statement, &by)) {
        true => std::fs::rename(next, directory.join(FILE)),
        false => std::fs::remove_file(next),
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

/// What the cluster key signs of an authority.
fn statement(cluster: ClusterId, public_key: &[u8]) -> Vec<u8> {
    [&cluster.0, public_key].concat()
}

/// The cluster that an authority belongs to, and the key that certified it, if that is one of these or
/// replaced one of them.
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
    format!("{serial}.{first_epoch}.{old}.{new}.{}", hex(&signature.0))
}

fn parse_link(cluster: ClusterId, text: &str) -> Option<KeyLink> {
    let mut parts = text.split('.');
    let serial = parts.next()?.parse().ok()?;
    let first_epoch = Epoch(parts.next()?.parse().ok()?);
    let (old, new) = (PublicKey::parse(parts.next()?)?, PublicKey::parse(parts.next()?)?);
    let signature = parse_signature(parts.next()?)?;
    Some(KeyLink { cluster, serial, old, new, first_epoch, signature })
}

fn parse_signature(text: &str) -> Option<Signature> {
    let (first, second) = text.split_at_checked(64)?;
    let halves = [PublicKey::parse(first)?.0, PublicKey::parse(second)?.0];
    Some(Signature(halves.concat().try_into().ok()?))
}

/// The host name in the certificate of every node, for clients that insist on comparing one.
pub const NODE_HOST: &str = "node.tradewind.internal";
const FILE: &str = "authority.key";
/// Rotations that a certificate names: who missed more joins again.
const LINKS: usize = 16;
/// During a rotation.
const NEXT: &str = "authority.key.new";
/// By how much clocks may differ.
pub const SKEW: Duration = Duration::from_secs(3_600);
