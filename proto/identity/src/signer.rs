//! A CA with its private key.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyUsagePurpose, NameConstraints,
    SanType, date_time_ymd,
};
use tenure_core::access::{Ca, Fingerprint, Principal};
use tenure_core::values::Revision;

use super::pem::pem_block;
use super::succession::{SUCCESSIONS_MAX, Succession};
use super::{PrivateKey, PublicKey, invalid};

/// Signs the certificates of one cluster.
#[derive(Debug, Clone)]
pub struct Signer {
    /// The cluster's name.
    pub cluster: String,
    /// The CA's key.
    pub key: PrivateKey,
}

impl Signer {
    /// The hash of the CA's key.
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        self.key.public().fingerprint()
    }

    /// The CA's record, endorsed by the CA before it. The first one endorses itself.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn ca(&self, before: Option<&Signer>) -> io::Result<Ca> {
        let (params, key) = (self.params(), self.key.public());
        let certificate = self.sign(&params, &key)?;
        Ok(Ca {
            key: self.fingerprint(),
            endorsement: match before {
                Some(before) => before.sign(&params, &key)?,
                None => certificate.clone(),
            },
            certificate,
            trusted: true,
        })
    }

    /// A certificate of this CA that vouches only for these names and addresses, as PEM.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn ca_limited_to(&self, hosts: &[String]) -> io::Result<String> {
        let mut params = self.params();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.name_constraints = Some(only(hosts));
        // A browser refuses a second certificate with the same issuer and serial number.
        let serial =
            aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, hosts.join(" ").as_bytes());
        params.serial_number = Some([&[2][..], &serial.as_ref()[..16]].concat().into());
        let certificate = self.sign(&params, &self.key.public())?;
        Ok(pem_block("CERTIFICATE", &certificate))
    }

    /// A certificate as DER. The state knows `key` from the revision `since` on.
    ///
    /// `hosts` are the names and addresses of a server or a storage node. Tenure ignores them, but
    /// curl and other programs check them.
    ///
    /// # Errors
    /// A name is not ASCII.
    pub fn issue(
        &self,
        to: &Principal,
        key: &PublicKey,
        since: Revision,
        hosts: &[String],
    ) -> io::Result<Vec<u8>> {
        self.sign(&self.params_of(to, key, since, hosts)?, key)
    }

    /// As [`Self::issue`], for a node or a user. The certificate also carries the first of
    /// `successions`, which begin with the latest renewal.
    ///
    /// # Errors
    /// A name is not ASCII.
    pub fn issue_successor(
        &self,
        to: &Principal,
        key: &PublicKey,
        since: Revision,
        hosts: &[String],
        successions: &[Succession],
    ) -> io::Result<Vec<u8>> {
        let mut params = self.params_of(to, key, since, hosts)?;
        for succession in successions.iter().take(SUCCESSIONS_MAX) {
            let uri = succession.to_uri().try_into().map_err(invalid)?;
            params.subject_alt_names.push(SanType::URI(uri));
        }
        self.sign(&params, key)
    }

    fn params_of(
        &self,
        to: &Principal,
        key: &PublicKey,
        since: Revision,
        hosts: &[String],
    ) -> io::Result<CertificateParams> {
        let mut params = undated(&to.to_string());
        params.subject_alt_names = CertificateParams::new(hosts)
            .map_err(invalid)?
            .subject_alt_names;
        let uri = format!("spiffe://{}/{to}", self.cluster);
        params
            .subject_alt_names
            .push(SanType::URI(uri.try_into().map_err(invalid)?));
        let serial = [&[1][..], &since.0.to_be_bytes(), &key.fingerprint().0[..8]];
        params.serial_number = Some(serial.concat().into());
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        // If every certificate allowed server authentication, a program that checks no host name
        // could take any node or user for a server.
        if matches!(to, Principal::Server(_)) || !hosts.is_empty() {
            params
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        Ok(params)
    }

    fn sign(&self, params: &CertificateParams, key: &PublicKey) -> io::Result<Vec<u8>> {
        let issuer = Issuer::new(self.params(), &*self.key.0);
        Ok(params
            .signed_by(key, &issuer)
            .map_err(invalid)?
            .der()
            .to_vec())
    }

    /// Verifiers find a CA by its name. So the name contains the key's hash.
    fn params(&self) -> CertificateParams {
        let mut params = undated(&format!("Tenure CA {}", self.fingerprint()));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params
    }
}

/// A permitted name covers all names below it, and a kind without any entry is not limited at all.
fn only(hosts: &[String]) -> NameConstraints {
    let subnet = |ip, bits| GeneralSubtree::IpAddress(CidrSubnet::from_addr_prefix(ip, bits));
    let (mut permitted_subtrees, mut excluded_subtrees) = (Vec::new(), Vec::new());
    for host in hosts {
        if let Ok(ip) = host.parse::<IpAddr>() {
            permitted_subtrees.push(subnet(ip, if ip.is_ipv4() { 32 } else { 128 }));
            continue;
        }
        permitted_subtrees.push(GeneralSubtree::DnsName(host.clone()));
        let below = format!(".{host}");
        if !hosts.iter().any(|other| other.ends_with(&below)) {
            excluded_subtrees.push(GeneralSubtree::DnsName(below));
        }
    }
    if hosts.iter().all(|host| host.parse::<IpAddr>().is_err()) {
        let all = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        excluded_subtrees.extend(all.map(|ip| subnet(ip, 0)));
    }
    NameConstraints {
        permitted_subtrees,
        excluded_subtrees,
    }
}

fn undated(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = date_time_ymd(9999, 12, 31);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.use_authority_key_identifier_extension = true;
    params
}
