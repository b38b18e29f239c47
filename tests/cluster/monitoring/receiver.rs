//! An HTTP server that keeps what hooks post to it.

use std::path::Path;
use std::sync::{Arc, Mutex};

use futures::StreamExt;
use serde_json::Value;
use tenure_proto::net::Listener;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer};

use super::scrape::WAIT;

/// In place of a status: the receiver reads the request, and never answers.
pub const SILENT: u16 = 0;

#[derive(Debug, Clone)]
pub struct Posted {
    pub head: String,
    pub body: Value,
    pub status: u16,
}

#[derive(Clone)]
pub struct Receiver {
    pub port: u16,
    /// The status of the next answers, and all requests so far.
    shared: Arc<Mutex<(u16, Vec<Posted>)>>,
}

/// Makes a certificate for `localhost`, and writes it to `file`.
pub fn certified(file: &Path) -> TlsAcceptor {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    std::fs::write(file, made.cert.pem()).expect("written");
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
    let builder =
        ServerConfig::builder_with_provider(Arc::new(tenure_proto::net::crypto_provider()));
    let config = builder
        .with_safe_default_protocol_versions()
        .expect("TLS")
        .with_no_client_auth();
    let config = config.with_single_cert(vec![made.cert.der().clone()], key.into());
    Arc::new(config.expect("a fitting key")).into()
}

impl Receiver {
    /// The receiver ends with the test's runtime.
    pub async fn start(tls: Option<TlsAcceptor>) -> Receiver {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into())
            .await
            .expect("a port");
        let receiver = Receiver {
            port: listener.local_addr().expect("an address").port(),
            shared: Arc::new(Mutex::new((200, Vec::new()))),
        };
        let serving = receiver.clone();
        tokio::spawn(async move {
            let mut incoming = listener.incoming();
            while let Some(Ok(stream)) = incoming.next().await {
                let (serving, tls) = (serving.clone(), tls.clone());
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => serving.serve(tls.accept(stream).await.ok()?).await,
                        None => serving.serve(stream).await,
                    }
                });
            }
        });
        receiver
    }

    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin) -> Option<()> {
        let (mut stream, mut head) = (BufReader::new(stream), String::new());
        while stream.read_line(&mut head).await.ok()? > "\r\n".len() {}
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "))?;
        let mut body = vec![0; length.parse().ok()?];
        stream.read_exact(&mut body).await.ok()?;
        let status = {
            let mut shared = self.shared.lock().expect("a lock");
            let (status, body) = (shared.0, serde_json::from_slice(&body).ok()?);
            shared.1.push(Posted { head, body, status });
            status
        };
        if status == SILENT {
            std::future::pending::<()>().await;
        }
        let answer = format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n");
        stream.write_all(answer.as_bytes()).await.ok()?;
        stream.flush().await.ok()
    }

    /// A table for a server's file.
    pub fn hook(&self, name: &str, event: &str) -> String {
        let url = format!("http://127.0.0.1:{}", self.port);
        format!("[[hooks]]\nname = {name:?}\nevents = [{event:?}]\nurl = {url:?}\n")
    }

    pub fn answer(&self, status: u16) {
        self.shared.lock().expect("a lock").0 = status;
    }

    pub fn all(&self) -> Vec<Posted> {
        self.shared.lock().expect("a lock").1.clone()
    }

    /// Waits for a request that contains `text`, and was answered with `status`.
    pub async fn got(&self, text: &str, status: u16) -> Posted {
        let fits =
            |request: &Posted| request.status == status && request.body.to_string().contains(text);
        WAIT.eventually(text, async || self.all().into_iter().find(fits))
            .await
    }
}
