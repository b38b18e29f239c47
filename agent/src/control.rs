//! The Unix sockets through which the processes of one node talk. Each lies in the directory of its
//! process, which only that process, the agent and root can enter. A request is one line of JSON,
//! and so is its answer.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_host::pinned::Pinned;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const LINE_BYTES_MAX: u64 = 4 << 20;
const REQUEST_WITHIN: Duration = Duration::from_secs(2);
const AGAIN_AFTER: Duration = Duration::from_millis(100);

/// A socket that takes requests.
#[derive(Debug)]
pub struct ControlSocket<Request> {
    listener: UnixListener,
    arriving: JoinSet<Option<(Request, Caller)>>,
    _lock: tenure_host::file_lock::FileLock,
}

impl<Request: DeserializeOwned + Send + 'static> ControlSocket<Request> {
    /// Listens at `path`, in place of a process that has ended.
    ///
    /// # Errors
    /// `WouldBlock` if another process listens there, or the system's error. A retry is safe.
    pub fn bind(path: &Path) -> io::Result<Self> {
        tenure_host::durable::create_private_directory(path.parent().unwrap_or(path))?;
        let lock = Pinned::resolve(&path.with_extension("lock"))?
            .open(File::options().append(true).create(true))?;
        let lock = tenure_host::file_lock::FileLock::acquire(lock)?;
        // The path of a socket may have only 107 bytes, and the pinned one is short.
        let pinned = Pinned::resolve(path)?;
        let _missing = fs::remove_file(pinned.path());
        let listener = UnixListener::bind(pinned.path())?;
        // With the packages, the agent reaches the proxy process through that process's group.
        fs::set_permissions(pinned.path(), fs::Permissions::from_mode(0o660))?;
        Ok(Self {
            listener,
            arriving: JoinSet::new(),
            _lock: lock,
        })
    }

    /// Waits for the next request. You may drop the future and call again.
    pub async fn next(&mut self) -> (Request, Caller) {
        loop {
            tokio::select! {
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, _)) => drop(self.arriving.spawn(async {
                        let mut caller = Caller(BufReader::new(stream));
                        Some((timeout(REQUEST_WITHIN, caller.receive()).await.ok()?.ok()?, caller))
                    })),
                    Err(_) => sleep(AGAIN_AFTER).await,
                },
                Some(arrived) = self.arriving.join_next() => if let Ok(Some(request)) = arrived {
                    return request;
                },
            }
        }
    }
}

/// One end of a connection to such a socket.
#[derive(Debug)]
pub struct Caller(BufReader<UnixStream>);

impl Caller {
    /// Sends the answer. A caller that has gone needs none.
    pub async fn answer(&mut self, answer: &impl Serialize) {
        let _gone = timeout(REQUEST_WITHIN, self.send(answer)).await;
    }

    /// Waits until the other end has closed the connection.
    pub async fn closed(&mut self) {
        let _either_way = self.0.read_u8().await;
    }

    async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        let line = serde_json::to_string(message)? + "\n";
        self.0.write_all(line.as_bytes()).await
    }

    async fn receive<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let mut line = String::new();
        (&mut self.0)
            .take(LINE_BYTES_MAX)
            .read_line(&mut line)
            .await?;
        Ok(serde_json::from_str(&line)?)
    }
}

/// Sends a request, and returns the answer with the connection, which is still open.
///
/// # Errors
/// The system's error; [`is_absent`] says whether nobody listens. After any other, the request may
/// have had its effect.
pub async fn call<Answer: DeserializeOwned>(
    path: &Path,
    request: &impl Serialize,
    within: Duration,
) -> io::Result<(Answer, Caller)> {
    let path = path.to_owned();
    let calling = async {
        // Looking a path up on a disk that hangs must not stop the thread that fences.
        let pinned = tokio::task::spawn_blocking(move || Pinned::resolve(&path)).await??;
        let mut other = Caller(BufReader::new(UnixStream::connect(pinned.path()).await?));
        other.send(request).await?;
        Ok((other.receive().await?, other))
    };
    timeout(within, calling).await?
}

/// Whether an error of [`call`] means that the process is not running.
#[must_use]
pub fn is_absent(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
    )
}
