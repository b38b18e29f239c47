//! Mutual TLS for the bench's clients. Both systems get the same client, and certificates of the
//! same kind.

use std::io;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tenure_core::access::Principal;
use tenure_core::values::{Revision, ServerId};
use tenure_identity::{CredentialsFile, PrivateKey, Signer};
use tokio::net::TcpStream;
use tokio_rustls::rustls::pki_types::{PrivateKeyDer, pem::PemObject};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::codegen::{Service, http::Uri};

/// Opens connections to loopback with a certificate.
#[derive(Clone, Debug)]
pub struct Tls(Arc<ClientConfig>);

impl Tls {
    /// Reads the key, the certificate and the CAs from a Tenure credentials file.
    pub fn of(credentials: &Path) -> io::Result<Self> {
        let file = CredentialsFile::read(credentials)?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(file.cas.into_iter().map(Into::into));
        let key =
            PrivateKeyDer::from_pem_slice(file.key.pem().as_bytes()).map_err(io::Error::other)?;
        let chain = file.chain.into_iter().map(Into::into).collect();
        let config =
            ClientConfig::builder_with_provider(tenure_proto::net::crypto_provider().into())
                .with_safe_default_protocol_versions()
                .map_err(io::Error::other)?
                .with_root_certificates(roots)
                .with_client_auth_cert(chain, key);
        let mut config = config.map_err(io::Error::other)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self(Arc::new(config)))
    }

    /// Makes one certificate in `dir` for all members and clients. Also returns the members'
    /// arguments.
    pub fn for_etcd(dir: &Path) -> io::Result<(Self, Vec<String>)> {
        let signer = Signer {
            cluster: "etcd".to_owned(),
            key: PrivateKey::generate()?,
        };
        let (key, hosts) = (PrivateKey::generate()?, [Ipv4Addr::LOCALHOST.to_string()]);
        let file = CredentialsFile {
            chain: vec![signer.issue(
                &Principal::Server(ServerId(1)),
                &key.public(),
                Revision(0),
                &hosts,
            )?],
            key,
            cas: vec![signer.ca(None)?.certificate],
            servers: Vec::new(),
        };
        let (own, ca) = (dir.join("own.pem"), dir.join("ca.pem"));
        file.write(&own)?;
        std::fs::write(&ca, file.cas_pem())?;
        let arguments = ["", "peer-"].map(|side| {
            [
                format!("--{side}cert-file={}", own.display()),
                format!("--{side}key-file={}", own.display()),
                format!("--{side}trusted-ca-file={}", ca.display()),
                format!("--{side}client-cert-auth"),
            ]
        });
        Ok((Self::of(&own)?, arguments.concat()))
    }
}

impl Service<Uri> for Tls {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let connector = TlsConnector::from(self.0.clone());
        Box::pin(async move {
            let stream =
                TcpStream::connect((Ipv4Addr::LOCALHOST, to.port_u16().unwrap_or(0))).await?;
            stream.set_nodelay(true)?;
            connector
                .connect(Ipv4Addr::LOCALHOST.into(), stream)
                .await
                .map(TokioIo::new)
        })
    }
}
