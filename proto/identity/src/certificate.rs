//! Reads and verifies certificates.

use std::time::Duration;

use tenure_core::access::{CAS_MAX, Fingerprint, Principal};
use tenure_core::values::{NodeName, Revision};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use super::fingerprint;
use super::succession::{SUCCESSIONS_MAX, Succession};

/// The date at which every certificate is verified, in seconds since 1970.
const ALWAYS: Duration = Duration::from_secs(1_000_000_000);

/// The claims of a certificate. Trust them only if `vouched` is set, or if the state has `key` for
/// `principal`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Presented {
    /// The cluster's name.
    pub cluster: String,
    /// The owner's name.
    pub principal: Principal,
    /// The hash of the certificate's key. A handshake proves that the other end owns the key.
    pub key: Fingerprint,
    /// The revision at which the key entered the state. A server behind that revision cannot check
    /// the key.
    pub since: Revision,
    /// Whether a trusted CA signed the certificate, itself or through endorsements.
    pub vouched: bool,
    /// The latest renewals that have led to this key, unchecked: see [`Self::predecessors`].
    pub successions: Vec<Succession>,
}

impl Presented {
    /// Reads the first certificate of a chain. None if it is not a certificate of Tenure.
    #[must_use]
    pub fn of(chain: &[Vec<u8>], cas: &[Vec<u8>]) -> Option<Self> {
        let (chain, cas) = (certificates(chain), certificates(cas));
        let (own, endorsements) = chain.split_first()?;
        let own = EndEntityCert::try_from(own).ok()?;
        let uri = own.valid_uri_names().next()?;
        let (cluster, principal) = uri.strip_prefix("spiffe://")?.split_once('/')?;
        let anchors = cas
            .iter()
            .filter_map(|ca| anchor_from_trusted_cert(ca).ok());
        let anchors: Vec<_> = anchors.collect();
        let algorithms = [webpki::aws_lc_rs::ECDSA_P256_SHA256];
        let (at, usage) = (UnixTime::since_unix_epoch(ALWAYS), KeyUsage::client_auth());
        let path = own.verify_for_usage(&algorithms, &anchors, endorsements, at, usage, None, None);
        Some(Self {
            cluster: NodeName::new(cluster).ok()?.into(),
            principal: Principal::parse(principal)?,
            key: fingerprint(&own.subject_public_key_info()),
            since: Revision(u64::from_be_bytes(*own.serial().get(1..)?.first_chunk()?)),
            vouched: path.is_ok(),
            successions: own
                .valid_uri_names()
                .filter_map(Succession::from_uri)
                .take(SUCCESSIONS_MAX)
                .collect(),
        })
    }
}

impl Presented {
    /// The earlier keys from which an unbroken chain of signatures leads to this one, the latest
    /// first.
    pub fn predecessors(&self) -> impl Iterator<Item = Fingerprint> {
        self.successions.iter().scan(self.key, |next, succession| {
            *next = succession.predecessor(&self.principal, *next)?;
            Some(*next)
        })
    }
}

/// An anonymous client could send a long chain that is slow to verify. So this truncates the chain.
fn certificates(all: &[Vec<u8>]) -> Vec<CertificateDer<'_>> {
    let first = all.iter().take(CAS_MAX + 1);
    first.map(|der| der.as_slice().into()).collect()
}

/// A host name or an address in the one spelling by which certificates are compared. None if no
/// certificate can have it, as with a wildcard.
#[must_use]
pub fn canonical_host(host: &str) -> Option<String> {
    // Go takes `::ffff:10.0.0.1` for `10.0.0.1`.
    if let Ok(address) = host.trim_end_matches('.').parse::<std::net::IpAddr>() {
        return Some(address.to_canonical().to_string());
    }
    let name = ServerName::try_from(host.trim_end_matches('.')).ok()?;
    Some(name.to_str().to_ascii_lowercase())
}

/// Whether a client such as curl accepts a certificate, which is DER, at this host.
#[must_use]
pub fn names_host(certificate: &[u8], host: &str) -> bool {
    let der = CertificateDer::from(certificate);
    match (EndEntityCert::try_from(&der), ServerName::try_from(host)) {
        (Ok(parsed), Ok(host)) => parsed.verify_is_valid_for_subject_name(&host).is_ok(),
        (Err(_), _) | (_, Err(_)) => false,
    }
}

/// The hash of the key in a certificate, which is DER. None if the certificate cannot be read.
#[must_use]
pub fn key_of(certificate: &[u8]) -> Option<Fingerprint> {
    let der = CertificateDer::from(certificate);
    let parsed = EndEntityCert::try_from(&der).ok()?;
    Some(fingerprint(&parsed.subject_public_key_info()))
}
