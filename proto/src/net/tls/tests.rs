use std::net::IpAddr;
use std::sync::Arc;

use tenure_core::access::Principal;
use tenure_core::values::{Revision, ServerId};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::*;
use crate::net::{Connection, Connections};
use tenure_identity::{PrivateKey, Signer};

fn file() -> CredentialsFile {
    let [ca, key] = [(); 2].map(|()| PrivateKey::generate().unwrap());
    let signer = Signer {
        cluster: "x".to_owned(),
        key: ca,
    };
    let own = signer.issue(
        &Principal::Server(ServerId(1)),
        &key.public(),
        Revision(0),
        &[],
    );
    let cas = vec![signer.ca(None).unwrap().certificate];
    CredentialsFile {
        key,
        chain: vec![own.unwrap()],
        cas,
        servers: Vec::new(),
    }
}

/// Every anonymous client can get a server's certificate from a handshake.
#[tokio::test]
async fn a_certificate_is_worth_nothing_without_its_key() {
    let real = file();
    let honest = TlsIdentity::new(real.clone()).unwrap();
    for (key, counts) in [(parts(&real).1, true), (parts(&file()).1, false)] {
        let key = super::crypto_provider()
            .key_provider
            .load_private_key(key)
            .unwrap();
        let shown = Arc::new(SingleCertAndKey::from(CertifiedKey::new(
            parts(&real).0,
            key,
        )));

        let mut client = (*client_config(None).unwrap()).clone();
        client.client_auth_cert_resolver = shown.clone();
        let (here, there) = duplex(1 << 16);
        let (accepted, _) = tokio::join!(
            honest.accept(Box::new(here), HttpVersion::Two),
            handshake(client.into(), Box::new(there))
        );
        assert_eq!(accepted.is_ok(), counts);

        let mut server = (*server_config(&real).unwrap()).clone();
        server.cert_resolver = shown;
        let ((here, there), security) = (duplex(1 << 16), honest.to_servers());
        let (opened, _) = tokio::join!(
            security.secure(String::new(), Box::new(here)),
            TlsAcceptor::from(Arc::new(server)).accept(there)
        );
        assert_eq!(opened.is_ok(), counts);
    }
}

#[test]
fn a_flood_pushes_out_only_its_own_connections() {
    let (connections, own) = (Connections::new(4, 2), file().own().unwrap());
    let arrive = |last| connections.arrive(IpAddr::from([10, 0, 0, last]));
    let known = || {
        let entry = arrive(66);
        entry.remote.presented.set(own.clone()).unwrap();
        entry.remote.welcome();
        entry
    };
    let mut all = vec![arrive(1), known(), known(), known()];
    all.extend((0..5).map(|_| arrive(66)));
    let open = all
        .iter_mut()
        .map(|entry| entry.cut.try_recv() == Err(tokio::sync::oneshot::error::TryRecvError::Empty));
    assert_eq!(
        open.map(u8::from).collect::<Vec<_>>(),
        [1, 0, 1, 1, 0, 0, 1, 1, 1]
    );
    drop(all);
    assert!(connections.known().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_port_reads_few_bytes_of_a_anonymous_client_until_it_is_welcomed() {
    let (connections, second) = (Connections::new(4, 2), std::time::Duration::from_secs(1));
    for stays in [true, false] {
        let (here, mut there) = duplex(1 << 10);
        let entry = connections.arrive([10, 0, 0, 1].into());
        let remote = entry.remote.clone();
        let sent = tokio::spawn(async move { there.write_all(&vec![0; 1 << 16]).await });
        let mut connection = Connection::admitted(Box::new(here), entry);
        let read = tokio::spawn(async move { connection.read_to_end(&mut Vec::new()).await });
        // The paused clock advances only when all tasks wait.
        tokio::time::sleep(second).await;
        assert!(!sent.is_finished());
        if stays {
            remote.let_stay();
        }
        tokio::time::sleep(second).await;
        assert_eq!(read.is_finished(), stays);
        assert_eq!(read.await.unwrap().is_ok(), stays);
    }
}
