//! Carries a backup from the primary's helper to a replica's, over the agents'
//! `copy_port`.
//!
//! Any node of the cluster passes the TLS handshake. So the receiver must also show a secret that
//! only the agents of this service can derive.

use std::io;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use tenure_client::store::StoreError;
use tenure_core::values::Endpoint;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::sync::oneshot;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::client::{ANSWER_WITHIN, Helper};
use super::frames::{CHUNK_BYTES, Task, line, read_line, receive, send_outcome};
use crate::driver::datadir::{Aside, RateLimit, pour};
use crate::driver::net::{self, Address, NodeListener, endpoint_of, host_and_port};
use crate::driver::settings::{Secret, StoreLogin};
use crate::driver::{InspectionFinding, StepProgress};

const AGAIN_AFTER: Duration = Duration::from_millis(250);
const KNOCK_WITHIN: Duration = Duration::from_secs(2);
/// A backup blocks the primary's commits near its end. So a receiver that has stopped reading must
/// not hold it up for long.
const TAKEN_WITHIN: Duration = Duration::from_secs(20);

/// The passwords of a copy from one node to another.
#[derive(Debug, Clone)]
pub struct CopyLogin {
    /// How the backup program logs in at the primary.
    pub store: StoreLogin<String>,
    /// A secret that all agents of the service have. Only one that is derived from it travels.
    pub shared: Secret,
}

impl CopyLogin {
    fn secret(&self) -> String {
        self.shared.of_account("tenure-copy").text()
    }
}

fn copy_endpoint(helper: &Helper, instance: &Endpoint) -> Option<Endpoint> {
    endpoint_of(&host_and_port(instance).0, helper.copy_port?)
}

/// Answers at the `copy_port` until it is dropped. It has its own thread, so that a backup never
/// delays a fence.
#[derive(Debug)]
pub struct Donor {
    _stop: oneshot::Sender<()>,
}

impl Donor {
    /// None without a `copy_port`. The other agents report a port that does not answer.
    pub fn start(helper: Helper, login: CopyLogin, instance: &Endpoint) -> Option<Self> {
        let at = copy_endpoint(&helper, instance)?;
        let (stop, stopped) = oneshot::channel();
        let body = move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .ok()?;
            runtime.spawn(async move {
                // After a reload, the previous thread may still have the port.
                while let Err(why) = listen(&at, &helper, &login).await {
                    tracing::debug!(%why, "cannot listen at the copy port");
                    sleep(AGAIN_AFTER).await;
                }
            });
            runtime.block_on(stopped).ok()
        };
        std::thread::Builder::new()
            .name("tenure-donor".to_owned())
            .spawn(body)
            .ok()?;
        Some(Self { _stop: stop })
    }
}

async fn listen(at: &Endpoint, helper: &Helper, login: &CopyLogin) -> io::Result<()> {
    let address = Address::of(at);
    let found = address
        .addresses(Instant::now() + ANSWER_WITHIN)
        .await
        .map_err(io::Error::other)?;
    let ip = *found.first().ok_or(io::ErrorKind::AddrNotAvailable)?;
    let mut listener = NodeListener::bind((ip, address.port).into(), &helper.credentials).await?;
    loop {
        match listener.accept().await {
            Some(receiver) => drop(tokio::spawn(donate(
                receiver,
                helper.clone(),
                login.clone(),
            ))),
            None => sleep(AGAIN_AFTER).await,
        }
    }
}

async fn donate(
    receiver: impl AsyncRead + AsyncWrite + Unpin,
    helper: Helper,
    login: CopyLogin,
) -> io::Result<()> {
    use tokio::io::AsyncBufReadExt as _;

    let mut receiver = BufReader::new(receiver);
    let shown: String = timeout(ANSWER_WITHIN, read_line(&mut receiver)).await??;
    // The time of a direct comparison would give the secret away.
    let [shown, own] = [shown, login.secret()].map(|secret| digest(&SHA256, secret.as_bytes()));
    if shown.as_ref() != own.as_ref() {
        let why = "the primary's agent refuses the backup, because the two agents have different passwords";
        return send_outcome(&Err(why.to_owned()), receiver).await;
    }
    let task = Task::Backup {
        user: login.store.username.clone(),
        password: login.store.secret().unwrap_or_default(),
    };
    let mut backup = match helper.begin(&task).await {
        Ok(backup) => BufReader::with_capacity(CHUNK_BYTES, backup),
        Err(why) => {
            return send_outcome(&Err(format!("on the primary's node, {why}")), receiver).await;
        }
    };
    loop {
        let bytes = backup.fill_buf().await?;
        let count = bytes.len();
        if count == 0 {
            return receiver.shutdown().await;
        }
        timeout(TAKEN_WITHIN, receiver.write_all(bytes)).await??;
        backup.consume(count);
    }
}

impl Helper {
    /// Gets a backup of the primary, and has the helper prepare it beside the data directory.
    ///
    /// # Errors
    /// Why no backup is ready. The data are untouched, and a retry is safe.
    pub async fn fetch(
        &self,
        login: &CopyLogin,
        primary: &Endpoint,
        aside: Aside,
        limit: watch::Receiver<Option<RateLimit>>,
        progress: &StepProgress,
    ) -> Result<(), StoreError> {
        let unset = || StoreError::Blocked("the setting helper.copy_port is missing".to_owned());
        let at = copy_endpoint(self, primary).ok_or_else(unset)?;
        // The helper comes first: its empty directory shows that the data are untouched, whatever
        // fails later.
        let (answer, input) = self.begin(&Task::Receive(aside)).await?.into_split();
        let feeding = async {
            let opening = async {
                let mut donor =
                    timeout(ANSWER_WITHIN, net::connect_to_node(&at, &self.credentials)).await??;
                donor.write_all(&line(&login.secret())?).await?;
                donor.flush().await.map(|()| donor)
            };
            let donor = opening.await.map_err(|why| StoreError::Unreachable {
                endpoint: at.to_string(),
                why: why.to_string(),
            })?;
            pour(donor, input, limit, progress).await
        };
        match tokio::join!(feeding, receive(answer, tokio::io::sink())) {
            (_, Ok(())) => Ok(()),
            (fed, Err(why)) => fed.and(Err(why.into())),
        }
    }

    /// What would keep the helper from copying the instance at `other`.
    pub async fn lacks(&self, other: &Endpoint) -> Option<InspectionFinding> {
        let at = copy_endpoint(self, other)?;
        let why = net::knock(&at, Instant::now() + KNOCK_WITHIN).await.err()?;
        Some(InspectionFinding::warning(format!(
            "the agent at {at} cannot be reached ({why}), so this instance could not be rebuilt from there. Start that \
             agent, and open the port"
        )))
    }
}
