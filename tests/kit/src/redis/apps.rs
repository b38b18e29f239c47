//! Applications that write through an unmodified client library in its Sentinel mode.
//! `tests/kit/apps` has their code.
//!
//! The arguments of each are the primary's name, the library's name, and the Sentinels' ports on
//! loopback. Every 10 ms it sets `LIBRARY:NUMBER` and sends `WAIT 1 100`. Then it prints the Unix
//! time in ms, the number, and `ok` or an error.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::time::{Duration, UNIX_EPOCH};

use redis::RedisResult;
use redis::aio::MultiplexedConnection;
use redis::sentinel::{SentinelClient, SentinelServerType};
use tokio::task::JoinSet;

use super::link;
use crate::launcher::Launcher;
use crate::process::Process;
use crate::wait::Wait;
use crate::{Error, tools};

/// The service's name, as the applications know it.
pub const NAME: &str = "mymaster";

/// A library, its interpreter, and its file in the repository.
pub type Library = (&'static str, &'static str, &'static str);

const REDIS_RS: Library = ("redis-rs", "", "");

/// The libraries of the full tier.
pub const USUAL: [Library; 4] = [
    ("redis-py", "python3", "tests/kit/apps/redis_py.py"),
    ("ioredis", "node", "tests/kit/apps/node.js"),
    ("node-redis", "node", "tests/kit/apps/node.js"),
    REDIS_RS,
];

/// The libraries that `cargo xtask verify clients` adds.
pub const MORE: [Library; 3] = [
    ("go-redis", "env", "target/tools/go-redis"),
    ("redis-client", "ruby", "tests/kit/apps/redis_client.rb"),
    ("predis", "php", "tests/kit/apps/predis.php"),
];

/// The table `[sentinel]` for each of the servers that listen at `addresses`.
#[must_use]
pub fn sentinel_tables(addresses: &[SocketAddr], service: &str) -> Vec<String> {
    let all = (1..)
        .zip(addresses)
        .map(|(id, at)| format!("addresses.{id} = \"{at}\"\n"));
    let all = all.collect::<Vec<_>>().concat();
    let table =
        |own| format!("\n[sentinel]\nlisten = \"{own}\"\nnames.{NAME} = \"{service}\"\n{all}");
    addresses.iter().map(table).collect()
}

/// What an application saw since the last call of [`App::settle`].
#[derive(Debug)]
pub struct Seen {
    /// The longest time between two acknowledged writes.
    pub gap_ms: u64,
    /// The number of acknowledged writes.
    pub acknowledged: usize,
    /// The number of acknowledged writes that the primary lacks.
    pub lost: usize,
    /// The start of each error.
    pub errors: Vec<String>,
}

/// A running application. Dropping it stops it.
pub struct App {
    /// The library's name.
    pub library: &'static str,
    process: Process,
    _task: JoinSet<Option<()>>,
    log: File,
    /// The unfinished last line of the log.
    unread: String,
    /// The time and the number of each acknowledged write.
    acks: Vec<(u64, u64)>,
    errors: Vec<String>,
}

impl App {
    /// Starts the application of a library.
    pub fn start(
        launcher: &Launcher,
        kind: Library,
        sentinels: &[SocketAddr],
    ) -> Result<Self, Error> {
        let (library, program, file) = kind;
        let log = launcher.dir.join(format!("{library}.log"));
        let output = File::create(&log).map_err(Error::file("create", &log))?;
        let file = tools::in_repository(file).display().to_string();
        let ports: Vec<String> = sentinels
            .iter()
            .map(|sentinel| sentinel.port().to_string())
            .collect();
        let mut arguments = vec![file.as_str(), NAME, library];
        arguments.extend(ports.iter().map(String::as_str));
        let (mut process, mut task) = (
            tools::process(program, &arguments, log.clone()),
            JoinSet::new(),
        );
        if let Some(group) = launcher.group {
            process = process.in_group(group);
        }
        if kind == REDIS_RS {
            task.spawn(redis_rs(sentinels.to_vec(), output));
        } else {
            process.start()?;
        }
        Ok(Self {
            library,
            process,
            _task: task,
            log: File::open(&log).map_err(Error::file("open", &log))?,
            unread: String::new(),
            acks: Vec::new(),
            errors: Vec::new(),
        })
    }

    fn read(&mut self) -> Result<(), Error> {
        self.process.check()?;
        self.log
            .read_to_string(&mut self.unread)
            .map_err(Error::failed("reading a log"))?;
        let end = self.unread.rfind('\n').map_or(0, |at| at + 1);
        for line in self.unread.drain(..end).as_str().lines() {
            let mut words = line.splitn(3, ' ');
            let mut number = || words.next()?.parse::<u64>().ok();
            match (number().zip(number()), words.next()) {
                (Some(ack), Some("ok")) => self.acks.push(ack),
                (Some(_), Some(error)) => self.errors.push(format!("{error:.28}")),
                // A library may log lines of its own.
                (None, _) | (_, None) => {}
            }
        }
        Ok(())
    }

    /// Waits until `primary` has a write that the application made after this call.
    pub async fn writes_to(&mut self, primary: SocketAddr, wait: Wait) -> Result<(), Error> {
        self.read()?;
        let (enough, what) = (
            self.acks.len() + 5,
            format!("writes of {} at {primary}", self.library),
        );
        let check = async || {
            if let Err(ended) = self.read() {
                return Ok(Err(ended));
            }
            if self.acks.len() >= enough
                && matches!(self.lost(primary, self.acks.len() - 1).await, Ok(0))
            {
                return Ok(Ok(()));
            }
            Err(format!("the error {:?}", self.errors.last()))
        };
        wait.until(what, check).await?
    }

    /// Waits for writes at `primary`, and reads every acknowledged write since the last call back.
    pub async fn settle(&mut self, primary: SocketAddr, wait: Wait) -> Result<Seen, Error> {
        self.writes_to(primary, wait).await?;
        let gaps = self
            .acks
            .windows(2)
            .map(|pair| pair[1].0.saturating_sub(pair[0].0));
        let gap_ms = gaps.max().unwrap_or(0);
        let lost = wait.until("reading back", async || {
            self.lost(primary, 0)
                .await
                .map_err(|error| error.to_string())
        });
        let (lost, acknowledged) = (lost.await?, self.acks.len() - 1);
        // The next gap begins with the last write.
        self.acks.drain(..acknowledged);
        Ok(Seen {
            gap_ms,
            acknowledged,
            lost,
            errors: std::mem::take(&mut self.errors),
        })
    }

    async fn lost(&self, primary: SocketAddr, from: usize) -> RedisResult<usize> {
        let keys = self.acks[from..]
            .iter()
            .map(|&(_, number)| (format!("{}:{number}", self.library), number));
        Ok(link::missing(primary, &keys.collect::<Vec<_>>())
            .await?
            .len())
    }
}

async fn redis_rs(sentinels: Vec<SocketAddr>, mut output: File) -> Option<()> {
    let sentinels: Vec<String> = sentinels
        .iter()
        .map(|address| format!("redis://{address}"))
        .collect();
    let name = NAME.to_owned();
    let mut client =
        SentinelClient::build(sentinels, name, None, SentinelServerType::Master).ok()?;
    let mut connection = None;
    for number in 0..u64::MAX {
        let outcome = match write(&mut client, &mut connection, number).await {
            Ok(0) => "unreplicated".to_owned(),
            Ok(_) => "ok".to_owned(),
            Err(error) => format!("{:?}", error.kind()),
        };
        let line = format!(
            "{} {number} {outcome}\n",
            UNIX_EPOCH.elapsed().ok()?.as_millis()
        );
        output.write_all(line.as_bytes()).ok()?;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    None
}

/// redis-rs leaves reconnecting to the application. This one reconnects after each error.
async fn write(
    client: &mut SentinelClient,
    kept: &mut Option<MultiplexedConnection>,
    number: u64,
) -> RedisResult<u64> {
    let mut connection = match kept.take() {
        Some(connection) => connection,
        None => client.get_async_connection().await?,
    };
    let mut write = redis::pipe();
    write
        .cmd("SET")
        .arg(format!("{}:{number}", REDIS_RS.0))
        .arg(number);
    write.cmd("WAIT").arg(1).arg(100);
    let (_, replicas): (String, u64) = write.query_async(&mut connection).await?;
    *kept = Some(connection);
    Ok(replicas)
}
