//! Sends one HTTP POST. Each attempt reads its files again, so a new token or certificate needs no
//! restart.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use hyper::Request;
use hyper::header::{self, HeaderName, HeaderValue};
use tenure_proto::net::{self, Wire};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::config::hooks::Post;

/// Where Debian, Red Hat and SUSE keep the authorities that the system trusts.
const SYSTEM_AUTHORITIES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

type Failure = Box<dyn Error + Send + Sync>;

/// Succeeds if the answer has a status from 200 to 299. An error shows neither the path nor a
/// header.
pub(super) async fn send(target: &Post, body: String) -> Result<(), String> {
    let host = target.url.host().unwrap_or_default();
    let sent = exchange(target.clone(), host.trim_matches(['[', ']']), body).await;
    sent.map_err(|why| format!("the POST to {host} failed ({why})"))
}

async fn exchange(target: Post, host: &str, body: String) -> Result<(), Failure> {
    let secure = target.url.scheme_str() == Some("https");
    let port = target
        .url
        .port_u16()
        .unwrap_or(if secure { 443 } else { 80 });
    let prepared = tokio::task::spawn_blocking(move || {
        let tls = secure.then(|| connector(&target)).transpose()?;
        Ok::<_, Failure>((request(&target, body)?, tls))
    });
    let (request, tls) = prepared.await??;
    let plain = net::open_outside(host, port).await?;
    let stream: Box<dyn Wire> = match tls {
        Some(tls) => Box::new(
            tls.connect(ServerName::try_from(host.to_owned())?, plain)
                .await?,
        ),
        None => plain,
    };
    match net::request(stream, request).await?.status {
        status if status.is_success() => Ok(()),
        status => Err(format!("the response was {status}").into()),
    }
}

fn request(target: &Post, body: String) -> Result<Request<String>, Failure> {
    let url = &target.url;
    let query = url
        .query()
        .map(|query| format!("?{query}"))
        .unwrap_or_default();
    let mut request = Request::post(format!("{}{query}", url.path()))
        .header(
            header::HOST,
            url.authority().map_or("", |host| host.as_str()),
        )
        .header(header::CONTENT_TYPE, "application/json")
        .header(
            header::USER_AGENT,
            concat!("tenure/", env!("CARGO_PKG_VERSION")),
        )
        .body(body)?;
    let Some(path) = &target.headers_file else {
        return Ok(request);
    };
    let parse = |line: &str| -> Option<(HeaderName, HeaderValue)> {
        let (name, value) = line.split_once(':')?;
        Some((name.trim().parse().ok()?, value.trim().parse().ok()?))
    };
    let text = tenure_host::secret::read(path).map_err(|why| unreadable(path, &why))?;
    for line in String::from_utf8_lossy(&text)
        .lines()
        .filter(|line| !line.trim().is_empty())
    {
        let wrong = || format!("each line of {} must be `Name: value`", path.display());
        let (name, value) = parse(line).ok_or_else(wrong)?;
        request.headers_mut().insert(name, value);
    }
    Ok(request)
}

fn connector(target: &Post) -> Result<TlsConnector, Failure> {
    let system = SYSTEM_AUTHORITIES
        .iter()
        .map(Path::new)
        .find(|path| path.exists());
    let path = target.ca_file.as_deref().or(system);
    let path = path.ok_or("this system has no bundle of CA certificates; set ca_file")?;
    let text = std::fs::read(path).map_err(|why| unreadable(path, &why))?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&text).flatten());
    let config =
        ClientConfig::builder_with_provider(Arc::new(tenure_proto::net::crypto_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
    Ok(Arc::new(config).into())
}

fn unreadable(path: &Path, why: &std::io::Error) -> String {
    format!("cannot read {}: {why}", path.display())
}
