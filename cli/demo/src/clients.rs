//! The load: one client for each service. They know nothing of Tenure, and connect to its proxies.
//!
//! Each request of a store's client writes a new number, and the client remembers those that have
//! succeeded. At the end it reads all of them back.

use crate::deployment::{DemoService, Deployment};
use crate::line::{Answer, StoreConnection};
use crate::machines::{APP, Port};
use crate::{Error, processes::output};
use std::time::{Duration, Instant};
use std::{cell::RefCell, collections::BTreeSet, fs, io};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};
use tokio::{net::TcpStream, process::Command};

/// Timeout of a request. A proxy holds a connection for 5 s while there is no primary.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// A request that has succeeded.
#[derive(Debug, Clone, Copy)]
struct Success {
    number: u64,
    began: Instant,
    ended: Instant,
}

/// The client of one service.
pub struct Load<'a> {
    deployment: &'a Deployment,
    pub service: DemoService,
    successes: RefCell<Vec<Success>>,
    /// Why the latest request has failed.
    last_error: RefCell<String>,
}

impl<'a> Load<'a> {
    /// Creates what the requests need.
    pub async fn prepare(deployment: &'a Deployment, service: DemoService) -> Result<Self, Error> {
        let load = Self {
            deployment,
            service,
            successes: RefCell::default(),
            last_error: RefCell::default(),
        };
        if service == DemoService::MariaDb {
            load.sql("CREATE DATABASE app; CREATE TABLE app.writes (n INT PRIMARY KEY)")
                .await?;
        }
        if service == DemoService::Postgres {
            load.sql("CREATE SCHEMA app; CREATE TABLE app.writes (n INT PRIMARY KEY)")
                .await?;
        }
        if service == DemoService::Git {
            let ca = deployment.run(APP, "access ca show").await?;
            let settings = format!(
                "[user]\nname = demo\nemail = demo@example.org\n[http]\nsslCAInfo = \"{}\"\nsslCert = \"{}\"\n",
                deployment.processes.write(APP, "ca.pem", &ca)?.display(),
                deployment.credentials().display()
            );
            deployment.processes.write(APP, ".gitconfig", &settings)?;
            output(&mut load.git("init -q -b main work")).await?;
        }
        Ok(load)
    }

    /// Sends one request after the other, until the future is dropped.
    pub async fn run(&self) {
        // Some clients start a program for each request, which costs more.
        let pause = Duration::from_millis(match self.service {
            DemoService::Web | DemoService::Job | DemoService::Redis | DemoService::StandIn => 25,
            DemoService::MariaDb
            | DemoService::Postgres
            | DemoService::Git
            | DemoService::Files => 100,
        });
        for number in 1..=u64::MAX {
            let began = Instant::now();
            match timeout(ANSWER_WITHIN, self.request(number)).await {
                Ok(Ok(())) => {
                    let ended = Instant::now();
                    let success = Success {
                        number,
                        began,
                        ended,
                    };
                    self.successes.borrow_mut().push(success);
                }
                Ok(Err(why)) => drop(self.last_error.replace(why.to_string())),
                Err(why) => drop(self.last_error.replace(why.to_string())),
            }
            sleep(pause).await;
        }
    }

    /// Fails unless this many requests that began after `since` have succeeded.
    pub fn has_worked(&self, requests: usize, since: Instant) -> Result<(), String> {
        let successes = self.successes.borrow();
        match successes
            .iter()
            .filter(|success| success.began > since)
            .count()
            >= requests
        {
            true => Ok(()),
            false => Err(format!(
                "{}: {}",
                self.service.name(),
                self.last_error.borrow()
            )),
        }
    }

    /// The longest time without a success, among those that ended after `since`.
    pub fn longest_gap(&self, since: Instant) -> Duration {
        let successes = self.successes.borrow();
        let pairs = successes.iter().zip(successes.iter().skip(1));
        let later = pairs.filter(|(_, next)| next.ended > since);
        let gaps = later.map(|(before, next)| next.ended - before.ended);
        gaps.max().unwrap_or_default()
    }

    async fn request(&self, number: u64) -> Result<(), Error> {
        let failed = Error::system(format!("use {}", self.service.name()));
        match self.service {
            DemoService::Web => self.get_page().await.map_err(failed),
            DemoService::Job => self.next_tick().await.map_err(failed),
            DemoService::Redis | DemoService::StandIn => self.set_key(number).await.map_err(failed),
            DemoService::MariaDb | DemoService::Postgres => {
                let insert = format!("INSERT INTO app.writes VALUES ({number})");
                self.sql(&insert).await.map(drop)
            }
            DemoService::Git => {
                output(&mut self.git(&format!("-C work commit -q --allow-empty -m {number}")))
                    .await?;
                let push = format!("-C work push -q {} main", self.repository());
                output(&mut self.git(&push)).await.map(drop)
            }
            DemoService::Files => {
                self.deployment.processes.write(
                    APP,
                    &format!("file-{number}"),
                    &number.to_string(),
                )?;
                let put = format!("copies put file-{number} file-{number}");
                self.deployment.run(APP, &put).await.map(drop)
            }
        }
    }

    /// Says what the client finds of its work.
    ///
    /// # Errors
    /// [`Error::Broken`] if a write is lost, or two jobs have run at once.
    pub async fn read_back(&self) -> Result<String, Error> {
        let successes = self.successes.borrow().clone();
        let written = Vec::from_iter(successes.iter().map(|success| success.number));
        let failed = Error::system(format!("read {} back", self.service.name()));
        let (found, unit) = match self.service {
            DemoService::Web => {
                let sent = written.last().copied().unwrap_or_default();
                return Ok(format!("{} of {sent} answered", written.len()));
            }
            DemoService::Job => {
                let ticks = fs::read_to_string(self.deployment.ticks()).map_err(failed)?;
                return one_at_a_time(&numbers(&ticks));
            }
            DemoService::Redis | DemoService::StandIn => {
                (self.get_keys(&written).await.map_err(failed)?, "keys")
            }
            DemoService::MariaDb | DemoService::Postgres => {
                (self.sql("SELECT n FROM app.writes").await?, "rows")
            }
            DemoService::Git => {
                output(&mut self.git(&format!("clone -q {} clone", self.repository()))).await?;
                let log = output(&mut self.git("-C clone log --format=%s")).await?;
                (log, "pushes")
            }
            DemoService::Files => {
                let mut all = String::new();
                for number in &written {
                    let get = format!("copies get file-{number} -");
                    all += &(self.deployment.run(APP, &get).await? + "\n");
                }
                (all, "files")
            }
        };
        all_found(self.service, &written, &numbers(&found))?;
        Ok(format!("all {} {unit}", written.len()))
    }

    async fn get_page(&self) -> io::Result<()> {
        let mut stream = TcpStream::connect(self.deployment.ports.of(APP, Port::Web)).await?;
        stream
            .write_all(b"GET / HTTP/1.1\r\nhost: web\r\n\r\n")
            .await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        match response.starts_with("HTTP/1.1 200") {
            true => Ok(()),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    async fn next_tick(&self) -> io::Result<()> {
        let length = || Ok::<_, io::Error>(fs::metadata(self.deployment.ticks())?.len());
        let before = length()?;
        while length()? == before {
            sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    async fn connect_to_cache(&self) -> io::Result<StoreConnection> {
        let proxy = self.deployment.ports.of(APP, Port::Cache);
        let mut line = StoreConnection::connect(&proxy.to_string()).await?;
        if self.service == DemoService::Redis {
            let login = format!("AUTH {}", self.deployment.password);
            line.ask(&login, ANSWER_WITHIN).await?;
        }
        Ok(line)
    }

    /// The proxy delays the reply of Redis until a replica has the write. It cannot do that for the
    /// stand-in, whose client therefore sends `WAIT`.
    async fn set_key(&self, number: u64) -> io::Result<()> {
        let mut line = self.connect_to_cache().await?;
        let written = line
            .ask(&format!("SET key-{number} {number}"), ANSWER_WITHIN)
            .await?;
        let is_safe = matches!(written, Answer::Done(_))
            && (self.service == DemoService::Redis
                || matches!(
                    line.ask("WAIT 1 1000", ANSWER_WITHIN).await?,
                    Answer::Number(1..)
                ));
        match is_safe {
            true => Ok(()),
            false => Err(io::Error::other("the write is not acknowledged")),
        }
    }

    /// The values of these keys, one on each line.
    async fn get_keys(&self, written: &[u64]) -> io::Result<String> {
        let (mut line, mut values) = (self.connect_to_cache().await?, String::new());
        let gets = Vec::from_iter(written.iter().map(|number| format!("GET key-{number}")));
        line.send(&Vec::from_iter(gets.iter().map(String::as_str)))
            .await?;
        for _ in written {
            let Answer::Value(value) = line.answer(ANSWER_WITHIN).await? else {
                return Err(io::Error::other("the store refuses to read"));
            };
            values += &(value.unwrap_or_default() + "\n");
        }
        Ok(values)
    }

    async fn sql(&self, statements: &str) -> Result<String, Error> {
        let Deployment {
            mariadb,
            postgres,
            processes,
            ports,
            ..
        } = self.deployment;
        let client = match self.service == DemoService::Postgres {
            true => postgres
                .as_ref()
                .map(|postgres| postgres.sql(processes, ports, statements)),
            false => mariadb
                .as_ref()
                .map(|mariadb| mariadb.sql(processes, ports, statements)),
        };
        match client {
            Some(mut client) => output(&mut client).await,
            None => Ok(String::new()),
        }
    }

    fn git(&self, line: &str) -> Command {
        let mut git = self.deployment.processes.command(APP, "git".as_ref());
        git.args(line.split(' ')).env("GIT_CONFIG_NOSYSTEM", "1");
        git
    }

    fn repository(&self) -> String {
        format!(
            "https://{}/app.git",
            self.deployment.ports.of(APP, Port::Copies)
        )
    }
}

fn numbers(text: &str) -> Vec<u64> {
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

fn all_found(service: DemoService, written: &[u64], found: &[u64]) -> Result<(), Error> {
    let found = BTreeSet::from_iter(found);
    match written
        .iter()
        .filter(|number| !found.contains(number))
        .count()
    {
        0 => Ok(()),
        lost => Err(Error::Broken {
            service: service.name(),
            what: format!("{lost} of {} acknowledged writes are lost", written.len()),
        }),
    }
}

/// Judges the epochs of the job's ticks.
fn one_at_a_time(epochs: &[u64]) -> Result<String, Error> {
    match epochs.is_sorted() {
        true => Ok("never two at once".to_owned()),
        false => Err(Error::Broken {
            service: DemoService::Job.name(),
            what: "it has run on two machines at once".to_owned(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_write_and_an_overlap_are_noticed() {
        assert!(all_found(DemoService::Redis, &[1, 3], &[3, 2, 1]).is_ok());
        assert!(all_found(DemoService::Redis, &[1, 3], &[1, 2, 4]).is_err());
        assert!(one_at_a_time(&[1, 1, 2, 2]).is_ok());
        assert!(one_at_a_time(&[1, 2, 1, 2]).is_err());
    }
}
