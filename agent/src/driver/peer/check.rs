//! One check of a peer.

use hyper::{HeaderMap, Request};
use tenure_core::failover::Presence;
use tenure_core::values::Endpoint;
use tenure_proto::net::Wire;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::super::StoreError;
use super::super::process::program::{CommandSpec, run};
use super::super::settings::Tls;
use super::grpc;
use super::settings::{Check, Settings};

const OUTPUT_MAX: usize = 64 * 1024;

/// A successful check.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Checked {
    /// The load, if the peer has reported it.
    pub(super) load: Option<u64>,
}

/// A failed check.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Failed {
    pub(super) presence: Presence,
    pub(super) why: String,
}

impl Failed {
    fn new(presence: Presence, why: impl std::fmt::Display) -> Self {
        let why = why.to_string();
        Self { presence, why }
    }
}

pub(super) async fn check(settings: &Settings) -> Result<Checked, Failed> {
    let checking = async {
        match &settings.check {
            Check::Tcp(endpoint) => connect(endpoint).await.map(|_| Checked { load: None }),
            Check::Http {
                endpoint,
                path,
                host,
                load_header,
                tls,
            } => {
                let wire = open(endpoint, tls.as_ref(), b"http/1.1").await?;
                get(wire, endpoint, path, host, load_header.as_deref()).await
            }
            Check::Grpc {
                endpoint,
                service,
                tls,
            } => {
                let wire = open(endpoint, tls.as_ref(), b"h2").await?;
                let asked = grpc::check(wire, endpoint, service, tls.is_some()).await;
                let failed = |why| Failed::new(Presence::Running, format!("{endpoint}: {why}"));
                asked.map(|()| Checked { load: None }).map_err(failed)
            }
            Check::Command(program) => command(program, settings).await,
        }
    };
    let within = settings.within;
    timeout(within, checking).await.unwrap_or_else(|_| {
        let why = format!(
            "the health check timed out after {}",
            tenure_core::values::Millis::from(within)
        );
        Err(Failed::new(Presence::Unknown, why))
    })
}

async fn connect(endpoint: &Endpoint) -> Result<TcpStream, Failed> {
    TcpStream::connect(endpoint.as_str())
        .await
        .map_err(|error| {
            let refused = error.kind() == std::io::ErrorKind::ConnectionRefused;
            let presence = if refused {
                Presence::Exited
            } else {
                Presence::Unknown
            };
            Failed::new(presence, format!("{endpoint}: {error}"))
        })
}

/// Connects, and with `tls` agrees on this protocol.
async fn open(
    endpoint: &Endpoint,
    tls: Option<&Tls>,
    protocol: &[u8],
) -> Result<Box<dyn Wire>, Failed> {
    let stream = connect(endpoint).await?;
    let Some(tls) = tls else {
        return Ok(Box::new(stream));
    };
    let failed = |why: &dyn std::fmt::Display| {
        Failed::new(
            Presence::Running,
            format!("TLS to {endpoint} failed: {why}"),
        )
    };
    let host = endpoint.host().trim_matches(['[', ']']).to_owned();
    let name = match &tls.server_name {
        Some(name) => name.clone(),
        None => host.try_into().map_err(|why| failed(&why))?,
    };
    // The check goes on for months, and its certificates are renewed meanwhile.
    tls.has_changed();
    let connector = tls.connector();
    let secured = connector
        .with_alpn(vec![protocol.to_vec()])
        .connect(name, stream);
    Ok(Box::new(secured.await.map_err(|why| failed(&why))?))
}

async fn get(
    wire: Box<dyn Wire>,
    endpoint: &Endpoint,
    path: &str,
    host: &str,
    load_header: Option<&str>,
) -> Result<Checked, Failed> {
    let failed =
        |error: hyper::Error| Failed::new(Presence::Running, format!("{endpoint}: {error}"));
    let request = Request::get(path)
        .header("host", host)
        .header("connection", "close")
        .header("user-agent", "tenure")
        .body(String::new())
        .map_err(|error| Failed::new(Presence::Running, error))?;
    let answer = tenure_proto::net::request(wire, request)
        .await
        .map_err(failed)?;
    let status = answer.status;
    if !status.is_success() && !status.is_redirection() {
        return Err(Failed::new(
            Presence::Running,
            format!("the health check {path} returned {status}"),
        ));
    }
    Ok(Checked {
        load: load_header.and_then(|name| load_in(&answer.headers, name)),
    })
}

fn load_in(headers: &HeaderMap, name: &str) -> Option<u64> {
    whole_part(headers.get(name)?.to_str().ok()?)
}

/// The whole part of a decimal number.
fn whole_part(text: &str) -> Option<u64> {
    text.trim().split('.').next()?.parse().ok()
}

async fn command(program: &[String], settings: &Settings) -> Result<Checked, Failed> {
    let ran = run(CommandSpec {
        argv: program,
        verb: None,
        environment: &[],
        within: settings.within,
        output_max: OUTPUT_MAX,
    });
    let ran = ran
        .await
        .map_err(|error: StoreError| Failed::new(Presence::Unknown, error))?;
    if !ran.status.success() {
        let why = format!("{}: {} {}", program[0], ran.status, ran.complaint);
        return Err(Failed::new(Presence::Unknown, why.trim_end()));
    }
    let mut lines = ran.output.lines();
    Ok(Checked {
        load: lines.find_map(|line| whole_part(line.trim().strip_prefix("load=")?)),
    })
}
