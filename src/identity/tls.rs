//! Mutual TLS between the programs of a cluster, with certificates from the cluster's CA.
//!
//! Host names and addresses are not verified: a certificate identifies its holder, and a node may
//! have any address. Invariant: a certificate is only accepted if the cluster key has certified its
//! CA.

use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, TrustAnchor, UnixTime,
};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, ServerConfig,
    SignatureScheme,
};
use tradewind_model::ledger::key::PublicKey;
use tradewind_model::moment::WallTime;
use tradewind_platform::tls::client::ServerTrust;
use tradewind_platform::tls::server::{OfferedGroups, ServerConfigs, TlsPortKind};
use tradewind_platform::tls::x509::X509;
use tradewind_platform::tls::{certified_key, client};

use super::authority::certified;
use super::name::{Identity, Role};

/// A certificate chain with its private key.
#[derive(Clone)]
pub struct ClusterCredentials {
    /// The holder's certificate, followed by the CA certificate.
    pub chain: Vec<CertificateDer<'static>>,
    /// The private key in PKCS #8 format.
    pub key: Vec<u8>,
}

/// The authenticated peer of a control connection.
#[derive(Clone, Debug)]
pub struct CertifiedPeer {
    pub identity: Identity,
    /// When the peer's certificate expires. A connection may last longer.
    pub expires: WallTime,
    /// The expiry time of the peer's certificate, if it had already expired at the handshake.
    pub expired: Option<WallTime>,
    /// The cluster key that certified the peer's CA.
    pub key: PublicKey,
}

/// The TLS configuration for all control connections of a program.
pub struct ControlTls {
    keys: Arc<ArcSwap<Vec<PublicKey>>>,
    current: ArcSwap<ControlTlsConfigs>,
}

struct ControlTlsConfigs {
    credentials: Option<ClusterCredentials>,
    client: Arc<ClientConfig>,
    /// The server configurations, or `None` if there are no credentials.
    server: Option<ServerConfigs>,
}

impl ControlTls {
    /// Creates a configuration that trusts these cluster keys. Without credentials, the program can
    /// only be a client.
    pub fn new(
        keys: Vec<PublicKey>,
        credentials: Option<ClusterCredentials>,
    ) -> Result<Arc<ControlTls>, Error> {
        let keys = Arc::new(ArcSwap::from_pointee(keys));
        let current = ArcSwap::from_pointee(ControlTlsConfigs::new(&keys, credentials)?);
        Ok(Arc::new(ControlTls { keys, current }))
    }

    /// Uses a renewed certificate for new connections.
    pub fn renew(&self, credentials: ClusterCredentials) -> Result<(), Error> {
        self.current.store(Arc::new(ControlTlsConfigs::new(&self.keys, Some(credentials))?));
        Ok(())
    }

    /// Replaces the trusted cluster keys. The newest key comes last.
    pub fn trust(&self, keys: Vec<PublicKey>) {
        if **self.keys.load() != keys {
            self.keys.store(Arc::new(keys));
        }
    }

    /// Whether `key` has certified the CA of this program's certificate.
    pub fn is_certified_by(&self, key: &PublicKey) -> bool {
        let configs = self.current.load();
        let authority = configs.credentials.as_ref().and_then(|own| own.chain.get(1));
        let authority = authority.and_then(|one| webpki::EndEntityCert::try_from(one).ok());
        authority.is_some_and(|one| certified(&one, &[*key]).is_some())
    }

    pub fn client(&self) -> Arc<ClientConfig> {
        self.current.load().client.clone()
    }

    /// The server configuration for the programs of the cluster, none of which prefers P-384.
    pub fn server(&self) -> Option<Arc<ServerConfig>> {
        self.server_offering(OfferedGroups::Usual)
    }

    pub(super) fn server_offering(&self, groups: OfferedGroups) -> Option<Arc<ServerConfig>> {
        Some(self.current.load().server.as_ref()?.offering(groups))
    }

    pub fn has_certificate(&self) -> bool {
        self.current.load().credentials.is_some()
    }

    /// The start and end of the validity of this program's certificate, if it has one.
    pub fn validity(&self) -> Option<(u64, u64)> {
        let configs = self.current.load();
        let chain = &configs.credentials.as_ref()?.chain;
        Some(X509::parse(chain.first()?).ok()?.validity())
    }

    /// The IP addresses in this program's certificate.
    pub fn addresses(&self) -> Vec<IpAddr> {
        let configs = self.current.load();
        let own = configs.credentials.as_ref().and_then(|it| X509::parse(it.chain.first()?).ok());
        own.map(|own| own.addresses()).unwrap_or_default()
    }

    /// Verifies a certificate chain, and returns the peer that it identifies.
    pub fn peer(&self, chain: &[CertificateDer<'_>]) -> Option<CertifiedPeer> {
        verify(chain, &self.keys.load(), UnixTime::now()).ok()
    }
}

impl ControlTlsConfigs {
    fn new(
        keys: &Arc<ArcSwap<Vec<PublicKey>>>,
        credentials: Option<ClusterCredentials>,
    ) -> Result<ControlTlsConfigs, Error> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let authority = credentials.as_ref().and_then(|own| own.chain.get(1));
        let authority = authority.and_then(|one| webpki::anchor_from_trusted_cert(one).ok());
        let authorities = authority
            .iter()
            .map(|anchor| DistinguishedName::in_sequence(&anchor.subject))
            .collect();
        let verifier =
            Arc::new(PeerCertificateVerifier { keys: keys.clone(), provider, authorities });
        let trust = ServerTrust::Cluster(verifier.clone());

        let Some(own) = &credentials else {
            let client = Arc::new(client::config(trust, None)?);
            return Ok(ControlTlsConfigs { credentials, client, server: None });
        };

        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(own.key.clone()));
        let certified = certified_key::from_der(own.chain.clone(), key)?;
        let client = client::config(trust, Some(certified.clone()))?;
        let server =
            ServerConfigs::new(&TlsPortKind::Control(verifier), SingleCertAndKey::from(certified))?;
        Ok(ControlTlsConfigs { credentials, client: Arc::new(client), server: Some(server) })
    }
}

/// Checks that the CA `anchor` issued the certificate, and that the certificate is valid at `time`.
fn valid_at(
    certificate: &webpki::EndEntityCert<'_>,
    anchor: &TrustAnchor<'_>,
    time: UnixTime,
) -> Result<(), webpki::Error> {
    let usage = webpki::KeyUsage::client_auth();
    let all = webpki::ALL_VERIFICATION_ALGS;
    let anchors = std::slice::from_ref(anchor);
    certificate.verify_for_usage(all, anchors, &[], time, usage, None, None).map(|_| ())
}

/// Verifies that the cluster's CA issued a certificate, and returns its holder. An expired
/// certificate is accepted, with `CertifiedPeer::expired` set.
fn verify(
    chain: &[CertificateDer<'_>],
    keys: &[PublicKey],
    now: UnixTime,
) -> Result<CertifiedPeer, CertificateError> {
    // Check that a trusted cluster key has certified the CA.
    let [first, authority, ..] = chain else { return Err(CertificateError::UnknownIssuer) };
    let issuer =
        webpki::EndEntityCert::try_from(authority).map_err(|_| CertificateError::BadEncoding)?;
    let (cluster, key) = certified(&issuer, keys).ok_or(CertificateError::UnknownIssuer)?;

    // Check that this CA has issued the certificate, and whether it has expired.
    let anchor =
        webpki::anchor_from_trusted_cert(authority).map_err(|_| CertificateError::BadEncoding)?;
    let certificate =
        webpki::EndEntityCert::try_from(first).map_err(|_| CertificateError::BadEncoding)?;

    let expired = match valid_at(&certificate, &anchor, now) {
        Ok(()) => None,
        Err(webpki::Error::CertExpired { not_after, .. }) => {
            valid_at(&certificate, &anchor, not_after).map_err(|_| CertificateError::Expired)?;
            Some(WallTime(not_after.as_secs().saturating_mul(1_000)))
        }
        // Accept a certificate that is not valid yet. It only means that the local clock is behind,
        // or that the orchestrator's clock was ahead.
        Err(webpki::Error::CertNotValidYet { not_before, .. }) => {
            valid_at(&certificate, &anchor, not_before)
                .map_err(|_| CertificateError::NotValidYet)?;
            None
        }
        Err(_) => return Err(CertificateError::UnknownIssuer),
    };

    // Read the holder, who must belong to the CA's cluster.
    let identity = certificate.valid_uri_names().find_map(Identity::parse);
    let identity = identity.filter(|identity| identity.cluster == cluster);
    let identity = identity.ok_or(CertificateError::ApplicationVerificationFailure)?;

    let (_, not_after) = X509::parse(first).map_err(|_| CertificateError::BadEncoding)?.validity();
    Ok(CertifiedPeer { identity, expires: WallTime(not_after.saturating_mul(1_000)), expired, key })
}

/// Verifies the cluster certificates of both servers and clients.
#[derive(Debug)]
struct PeerCertificateVerifier {
    keys: Arc<ArcSwap<Vec<PublicKey>>>,
    provider: Arc<CryptoProvider>,
    /// The CA names that are sent to clients, so that browsers and curl do not offer certificates
    /// meant for other servers.
    authorities: Vec<DistinguishedName>,
}

impl PeerCertificateVerifier {
    fn verify(
        &self,
        first: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<CertifiedPeer, Error> {
        let chain: Vec<CertificateDer<'_>> =
            std::iter::once(first).chain(others).cloned().collect();
        verify(&chain, &self.keys.load(), now).map_err(Error::InvalidCertificate)
    }
}

impl ServerCertVerifier for PeerCertificateVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let peer = self.verify(end_entity, intermediates, now)?;
        // Accept only nodes and orchestrators as servers. An expired certificate is accepted,
        // because a node cannot renew it while its orchestrator is unreachable.
        if peer.identity.role < Role::Node {
            return Err(Error::InvalidCertificate(CertificateError::InvalidPurpose));
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signed, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for PeerCertificateVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.authorities
    }

    /// Client certificates are optional, because people and joining nodes authenticate with tokens.
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(end_entity, intermediates, now).map(|_| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls12_signature(self, message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        ServerCertVerifier::verify_tls13_signature(self, message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ServerCertVerifier::supported_verify_schemes(self)
    }
}

impl std::fmt::Debug for ClusterCredentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Credentials(secret)")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tradewind_model::ids::{ClusterId, Epoch};
    use tradewind_model::ledger::key::{KeyLink, PrivateKey};

    use super::super::authority::{ClusterCa, Voucher, begin_renewal};
    use super::*;

    /// Peers that know both keys accept both certificates. All peers accept the new certificate.
    #[test]
    fn rotating_cluster_key_replaces_ca() {
        let home = tempfile::tempdir().unwrap();
        let [old, new] = [7, 8].map(|seed| PrivateKey::from_seed([seed; 32]));
        let cluster = old.public().cluster();
        let certificate = |voucher: Voucher<'_>| {
            let identity = identity(cluster);
            let authority = ClusterCa::open(home.path(), voucher).unwrap();
            authority.credentials(&identity, &[], Duration::from_mins(1)).unwrap()
        };
        let first = Voucher { cluster, key: &old, links: &[], vouched: None };
        let before = certificate(first);

        begin_renewal(home.path(), cluster, &old).unwrap();
        assert!(
            peer(&certificate(first), &[old.public()]).is_some(),
            "after an interrupted rotation"
        );

        let vouched = begin_renewal(home.path(), cluster, &old).unwrap();
        let links = [KeyLink::sign(&old, new.public(), (cluster, 1, Epoch(9)))];
        let after = certificate(Voucher { cluster, key: &new, links: &links, vouched });

        let by =
            |own: &ClusterCredentials, keys: &[PublicKey]| peer(own, keys).map(|peer| peer.key);
        assert_eq!(by(&after, &[old.public()]), Some(new.public()), "by the link");
        assert_eq!(by(&after, &[new.public()]), Some(new.public()));
        assert_eq!(by(&before, &[old.public(), new.public()]), Some(old.public()));
        assert_eq!(by(&before, &[new.public()]), None, "the old key was retired");

        let tls = ControlTls::new(vec![old.public()], Some(before)).unwrap();
        assert!(tls.is_certified_by(&old.public()) && !tls.is_certified_by(&new.public()));
    }

    fn peer(own: &ClusterCredentials, keys: &[PublicKey]) -> Option<CertifiedPeer> {
        verify(&own.chain, keys, UnixTime::now()).ok()
    }

    fn identity(cluster: ClusterId) -> Identity {
        Identity {
            cluster,
            role: Role::Node,
            name: "fra1".to_owned(),
            region: "fra".to_owned(),
            writes: Vec::new(),
            hosts: Vec::new(),
            issued: WallTime(5),
            issuers: Vec::new(),
        }
    }

    #[test]
    fn peer_certificate_verification_checks_fleet_and_expiry() {
        let home = tempfile::tempdir().unwrap();
        let key = PrivateKey::from_seed([7; 32]);
        let cluster = key.public().cluster();
        let voucher = Voucher { cluster, key: &key, links: &[], vouched: None };
        let authority = ClusterCa::open(home.path(), voucher).unwrap();
        let other = PrivateKey::from_seed([8; 32]).public();
        let identity = identity(cluster);
        let peer_at = |valid: u64, keys: &[PublicKey], at: u64| {
            let valid = Duration::from_secs(valid);
            let chain = authority.credentials(&identity, &[], valid).unwrap().chain;
            verify(&chain, keys, UnixTime::since_unix_epoch(Duration::from_secs(at)))
        };
        let now = UnixTime::now().as_secs();
        let peer = |valid: u64, keys: &[PublicKey]| peer_at(valid, keys, now + 2);

        let late = peer_at(60, &[key.public()], now - 86_400).unwrap();
        assert_eq!(
            (&late.identity, late.expired),
            (&identity, None),
            "with a clock that is behind"
        );

        assert!(peer_at(60, &[other], now - 86_400).is_err());
        assert!(peer(60, &[other]).is_err(), "of another fleet");

        let (fresh, old) = (peer(60, &[key.public()]).unwrap(), peer(0, &[key.public()]).unwrap());
        assert_eq!((&fresh.identity, fresh.expired), (&identity, None));
        assert_eq!(old.expired, Some(old.expires));
    }
}
