//! TLS 1.3 between Tenure's parts.
//!
//! The handshake proves only that the other end owns its certificate's key. Tenure checks the
//! certificate right after the handshake, before it sends any data. So a refusal can give its
//! reason, and a key in the state is valid under any CA.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard, RwLock};
use tenure_core::access::Principal;
use tokio::time::Instant;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs, verify_tls13_signature};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use tokio_rustls::rustls::{
    ClientConfig, CommonState, DigitallySignedStruct, DistinguishedName, Error, NamedGroup,
    ServerConfig, SignatureScheme, version::TLS13,
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::Wire;
use tenure_identity::{CredentialsFile, Presented, key_of};

/// A version of HTTP that a TLS handshake can select.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HttpVersion {
    /// HTTP/1.1.
    One,
    /// HTTP/2.
    Two,
}

/// Decides whether the other end is the wanted one. The error is a sentence.
pub type Expect = Arc<dyn Fn(&Presented) -> Result<(), String> + Send + Sync>;

/// An identity that is ready for handshakes. Clones share it, and see [`TlsIdentity::replace`].
#[derive(Clone)]
pub struct TlsIdentity(Arc<RwLock<Arc<Ready>>>);

struct Ready {
    file: CredentialsFile,
    own: Presented,
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    /// The addresses at which another CA has answered: when, and the error.
    foreign: Mutex<BTreeMap<String, (Instant, String)>>,
}

/// A server lets each address fail only a few handshakes a second. If the tasks of an agent with an
/// outdated credentials file used them up, its machine could not join again.
const FOREIGN_FOR: Duration = Duration::from_millis(500);

impl Ready {
    fn new(file: CredentialsFile) -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            own: file.own()?,
            foreign: Mutex::default(),
            client: client_config(Some(&file)).map_err(io::Error::other)?,
            server: server_config(&file).map_err(io::Error::other)?,
            file,
        }))
    }

    fn foreign(&self) -> MutexGuard<'_, BTreeMap<String, (Instant, String)>> {
        let mut all = self.foreign.lock();
        all.retain(|_, (at, _)| at.elapsed() < FOREIGN_FOR);
        all
    }

    /// Two clusters may share a CA by mistake. So `vouched` also requires this cluster's name.
    fn examine(&self, session: &CommonState) -> Option<Presented> {
        let mut presented = Presented::of(&chain_of(session), &self.file.cas)?;
        presented.vouched &= presented.cluster == self.own.cluster;
        Some(presented)
    }
}

impl TlsIdentity {
    /// Prepares an identity.
    ///
    /// # Errors
    /// The parts of the file do not fit together.
    pub fn new(file: CredentialsFile) -> io::Result<Self> {
        Ok(Self(Arc::new(RwLock::new(Ready::new(file)?))))
    }

    /// Uses another key, certificate or CA for new connections. Open connections stay.
    ///
    /// # Errors
    /// As for [`TlsIdentity::new`]. Nothing changes then.
    pub fn replace(&self, file: CredentialsFile) -> io::Result<()> {
        let ready = Ready::new(file)?;
        *self.0.write() = ready;
        Ok(())
    }

    fn ready(&self) -> Arc<Ready> {
        self.0.read().clone()
    }

    /// The current key, certificates and server addresses.
    #[must_use]
    pub fn file(&self) -> CredentialsFile {
        self.ready().file.clone()
    }

    /// The claims of this identity's certificate.
    #[must_use]
    pub fn own(&self) -> Presented {
        self.ready().own.clone()
    }

    /// Connects to any server of the cluster.
    #[must_use]
    pub fn to_servers(&self) -> Security {
        Security::Mutual(self.clone(), Arc::new(is_server))
    }

    pub(super) async fn accept(
        &self,
        wire: Box<dyn Wire>,
        preferred: HttpVersion,
    ) -> io::Result<(Box<dyn Wire>, Option<Presented>)> {
        let ready = self.ready();
        let mut config = ready.server.clone();
        if preferred == HttpVersion::One {
            Arc::make_mut(&mut config).alpn_protocols.reverse();
        }
        let stream = TlsAcceptor::from(config).accept(wire).await?;
        let presented = ready.examine(stream.get_ref().1);
        Ok((Box::new(stream), presented))
    }
}

impl std::fmt::Debug for TlsIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TlsIdentity({})", self.own().principal)
    }
}

fn is_server(other: &Presented) -> Result<(), String> {
    let Presented {
        cluster, principal, ..
    } = other;
    match (other.vouched, principal) {
        (true, Principal::Server(_)) => Ok(()),
        (true, _) => Err(format!(
            "the certificate at that address belongs to {principal}, which is not a server. Check that the address is \
             that of a Tenure server"
        )),
        (false, _) => Err(format!(
            "the other side claims to be {principal} of cluster {cluster}, but has another CA than yours. \
             Check the address, and that your credentials file or join token is for this cluster"
        )),
    }
}

/// How a connection is secured.
#[derive(Clone, Default)]
pub enum Security {
    /// No TLS: for open clusters.
    #[default]
    Plain,
    /// Both ends show a certificate.
    Mutual(TlsIdentity, Expect),
    /// Only the server shows a certificate. The hash of its CA's key must begin with these bytes.
    Pinned([u8; 16]),
}

impl Security {
    /// Secures a connection that this process has opened.
    pub(super) async fn secure(
        &self,
        to: String,
        wire: Box<dyn Wire>,
    ) -> io::Result<Box<dyn Wire>> {
        let (stream, outcome) = match self {
            Self::Plain => return Ok(wire),
            Self::Mutual(tls_identity, expect) => {
                let ready = tls_identity.ready();
                if let Some((_, why)) = ready.foreign().get(&to) {
                    return Err(io::Error::new(io::ErrorKind::PermissionDenied, why.clone()));
                }
                let stream = handshake(ready.client.clone(), wire).await?;
                let other = ready.examine(stream.get_ref().1);
                let outcome = other.as_ref().map(|other| expect(other));
                if let Some(Err(why)) = outcome
                    .as_ref()
                    .filter(|_| other.is_some_and(|other| !other.vouched))
                {
                    ready.foreign().insert(to, (Instant::now(), why.clone()));
                }
                (stream, outcome)
            }
            Self::Pinned(pin) => {
                let stream =
                    handshake(client_config(None).map_err(io::Error::other)?, wire).await?;
                let chain = chain_of(stream.get_ref().1);
                let mut pinned = chain.clone();
                pinned.retain(|certificate| {
                    key_of(certificate).is_some_and(|key| key.0.starts_with(pin))
                });
                (
                    stream,
                    Presented::of(&chain, &pinned).map(|presented| is_server(&presented)),
                )
            }
        };
        let outcome = outcome.unwrap_or_else(|| {
            Err("the other side's certificate was not issued by Tenure".to_owned())
        });
        outcome.map_err(|why| io::Error::new(io::ErrorKind::PermissionDenied, why))?;
        Ok(Box::new(stream))
    }
}

async fn handshake(
    config: Arc<ClientConfig>,
    wire: Box<dyn Wire>,
) -> io::Result<tokio_rustls::client::TlsStream<Box<dyn Wire>>> {
    // Tenure verifies identities, not host names. With an IP address as the name, the client sends
    // no SNI.
    let name = ServerName::from(Ipv4Addr::UNSPECIFIED);
    let connected = TlsConnector::from(config).connect(name, wire).await;
    connected.map_err(|error| {
        let why = format!(
            "the TLS handshake failed ({error}). If the cluster is open (without TLS), connect without a \
             credentials file"
        );
        io::Error::new(error.kind(), why)
    })
}

fn chain_of(session: &CommonState) -> Vec<Vec<u8>> {
    let chain = session.peer_certificates().unwrap_or_default();
    chain.iter().map(|der| der.to_vec()).collect()
}

fn parts(file: &CredentialsFile) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
    let chain = file.chain.iter().cloned().map(Into::into).collect();
    (chain, PrivateKeyDer::Pkcs8(file.key.pkcs8()))
}

/// The cryptography of all TLS connections, also of those to stores and webhooks.
#[must_use]
pub fn crypto_provider() -> CryptoProvider {
    let mut provider = aws_lc_rs::default_provider();
    // Otherwise nobody would choose the exchange that a quantum computer cannot break.
    let groups = &mut provider.kx_groups;
    groups.sort_by_key(|group| group.name() != NamedGroup::X25519MLKEM768);
    provider
}

fn client_config(file: Option<&CredentialsFile>) -> Result<Arc<ClientConfig>, Error> {
    let provider = Arc::new(crypto_provider());
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(KeyOwnership(provider)));
    let mut config = match file.map(parts) {
        Some((chain, key)) => builder.with_client_auth_cert(chain, key)?,
        None => builder.with_no_client_auth(),
    };
    // A resumed session would depend on clocks, and would not prove the key again.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

fn server_config(file: &CredentialsFile) -> Result<Arc<ServerConfig>, Error> {
    let provider = Arc::new(crypto_provider());
    let (chain, key) = parts(file);
    let mut config = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(Arc::new(KeyOwnership(provider)))
        .with_single_cert(chain, key)?;
    config.send_tls13_tickets = 0;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Verifies the signature of the handshake, and leaves the certificate to [`Presented::of`].
#[derive(Debug)]
struct KeyOwnership(Arc<CryptoProvider>);

/// The methods that both verifiers share.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(Error::General("TLS 1.2 is not supported".to_owned()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(
                message,
                certificate,
                signed,
                &self.0.signature_verification_algorithms,
            )
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ECDSA_NISTP256_SHA256]
        }
    };
}

impl ServerCertVerifier for KeyOwnership {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    signatures!();
}

impl ClientCertVerifier for KeyOwnership {
    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    signatures!();
}

#[cfg(test)]
mod tests;
