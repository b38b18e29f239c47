//! What the demo does and says: it starts the deployment, kills the primary, and then reports what
//! a person does to the deployment.

use crate::{
    Error,
    deployment::{Deployment, THREE, on_path},
    say,
    writer::{KEY, WriteGap, Writer},
};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    convert::Infallible,
    io,
    time::{Duration, Instant},
};
use tenure_client::{
    Client, Consistency, Epoch, FailoverOptions, Health, NodeName, Options, Primary,
    PrimaryWatcher, Resolved, ServiceName,
    records::{CopiesPolicy, NodeRef, Policy, PrimaryPolicy},
};
use tenure_core::{InstanceRole, Millis, Phase, controller::BlockerKind, wording::counted};
use tokio::{process::Command, time::timeout};

/// How long each step may take on a busy machine.
const STEP_WITHIN: Duration = Duration::from_secs(60);
/// How many writes are acknowledged before the kill.
const WRITES_BEFORE: u64 = 300;

/// Runs until an error, or until the future is dropped.
pub async fn run(deployment: &mut Deployment) -> Result<Infallible, Error> {
    say(
        "Starting a cluster on this machine, with three Tenure servers, three database nodes (db-1 to db-3),\n\
         three storage nodes for files, and a proxy that routes clients to the primary.",
    );
    say(&match &deployment.redis {
        Some(redis) => format!("Each database node runs a real Redis ({}).", redis.display()),
        None => "Each database node runs a stand-in for Redis, which is a toy store built into this demo.\n\
                 The failovers are real. For a real Redis, put redis-server on PATH and leave out --no-redis."
            .to_owned(),
    });
    deployment.start()?;
    let options = Options::default()
        .with_actor("tenure dev".to_owned())
        .with_deadline(STEP_WITHIN);
    let client = Client::new(deployment.servers(), options)?;
    let show = Show { deployment, client };
    let mut writer = tokio::select! {
        writer = show.set_up() => writer?,
        failed = deployment.processes.first_end() => return Err(failed),
    };
    let mut follow = show.client.follow(&deployment.service).await?;
    let primary = show.fail_over(&mut follow, &mut writer).await?;
    show.store().await?;
    show.invite(&primary).await?;
    show.report(follow, writer, primary.epoch).await
}

struct Show<'a> {
    deployment: &'a Deployment,
    client: Client,
}

impl Show<'_> {
    /// Adds the service, makes db-1 its first primary, and starts the writer. The agents add their
    /// nodes and instances.
    async fn set_up(&self) -> Result<Writer, Error> {
        let (admin, service) = (self.client.admin(), &self.deployment.service);
        let policy = Policy::Primary(PrimaryPolicy {
            replicas: 2,
            // With the usual minute, the leader would block the failover after a person's first
            // kill.
            anti_flap_ms: Millis(0),
            ..PrimaryPolicy::default()
        });
        // An attempt with an unknown outcome may have worked. So each step looks before it acts.
        until("the servers to accept a service", async || {
            if self.resolve().await.is_err() {
                let added = admin.add_service(service, policy).await;
                added?;
            }
            Ok(())
        })
        .await?;
        for name in self
            .deployment
            .storage_nodes
            .iter()
            .flat_map(|name| ServiceName::new(name))
        {
            let policy = Policy::Copies(CopiesPolicy::default());
            until("the servers to accept a service", async || {
                if self
                    .client
                    .discovery()
                    .resolve(&name, Consistency::Linearizable)
                    .await
                    .is_err()
                {
                    admin.add_service(&name, policy).await?;
                }
                Ok(())
            })
            .await?;
        }
        until("the first primary", async || {
            if self.healthy().await?.primary().is_none() {
                let options = FailoverOptions::default()
                    .with_to(NodeName::new("db-1").ok().map(NodeRef::Name));
                let named = admin.failover(service, options).await;
                named?;
            }
            Ok(())
        })
        .await?;
        self.settled().await?;
        let waits = self.deployment.redis.is_none();
        let mut writer = Writer::start(self.deployment.ports.proxy(), waits);
        say("\ndb-1 is the primary, and db-2 and db-3 are its replicas.");
        say(if waits {
            "A client now counts upward through the proxy, with one write for each number.\n\
             A write is acknowledged once a replica has it too, which the client checks with WAIT 1."
        } else {
            "An ordinary Redis client now counts upward through the proxy, with one write for each number.\n\
             A write is acknowledged once a replica has it too, and only then does the proxy pass the reply on."
        });
        let enough = writer
            .acknowledged
            .wait_for(|count| *count >= WRITES_BEFORE);
        within("the first writes", async { enough.await.ok().map(drop) }).await?;
        Ok(writer)
    }

    async fn resolve(&self) -> Result<Resolved, NotYet> {
        let read = self.client.discovery();
        let resolved = read.resolve(&self.deployment.service, Consistency::Linearizable);
        Ok(resolved.await?)
    }

    /// The service, if all its instances are healthy.
    async fn healthy(&self) -> Result<Resolved, NotYet> {
        let now = self.resolve().await?;
        let mut reports = now.instances.iter().map(|instance| &instance.report);
        match reports.find(|report| report.health != Health::Healthy) {
            Some(ill) => Err(NotYet::State(format!(
                "an instance is not healthy: {}",
                ill.note
            ))),
            None if now.instances.len() < THREE.len() => {
                Err(NotYet::State("an agent has not joined".to_owned()))
            }
            None => Ok(now),
        }
    }

    /// Waits until the primary serves, both replicas are in sync, and the leader has nothing left
    /// to do.
    async fn settled(&self) -> Result<(), Error> {
        until("a primary with two replicas in sync", async || {
            let now = self.healthy().await?;
            let assigned = now.primary().zip(now.assignment.as_ref());
            let serves = assigned.is_some_and(|(primary, assignment)| {
                primary.report.role == Some((InstanceRole::Primary, assignment.epoch))
                    && assignment.in_sync.len() == THREE.len()
            });
            let explained = self.client.admin().explain(&self.deployment.service).await;
            let decision = explained?.1.decision;
            match decision {
                Err(blocker) if serves && blocker.kind() == BlockerKind::Nothing => Ok(()),
                Err(_) | Ok(_) => Err(NotYet::State(self.tenure(&["explain"]).await)),
            }
        })
        .await
    }

    /// Kills the primary, and shows what happened. Returns the new primary.
    async fn fail_over(
        &self,
        follow: &mut PrimaryWatcher,
        writer: &mut Writer,
    ) -> Result<Primary, Error> {
        let old = within("the primary", async { follow.serving().await.ok() }).await?;
        let (node, pid) = self.process(&old);
        // A gap from before the kill must not pass for the gap of the failover.
        while let Ok(gap) = writer.gaps.try_recv() {
            say(&checked(gap)?);
        }
        say(&format!("\nKilling the primary, {node}, with SIGKILL."));
        kill(pid).map_err(Error::system(format!("kill the store of {node}")))?;
        let gap = within("the next acknowledged write", writer.gaps.recv()).await?;
        let next = async { next_primary(follow, old.epoch).await.ok() };
        let new = within("a new primary", next).await?;
        // `status` warns until a person has seen a failover.
        let ops = self.client.ops();
        ops.acknowledge(&self.deployment.service, Some(new.epoch))
            .await?;
        say(
            "\nTenure has failed over. For each failover it keeps a receipt, which says what happened and why:",
        );
        self.show_receipt(new.epoch).await;
        let (successor, _) = self.process(&new);
        say(&format!(
            "\nWrites were acknowledged again as soon as a replica had connected to {successor}."
        ));
        say(&checked(gap)?);
        self.settled().await?;
        say(&format!(
            "\n{node} is back as a replica. The demo has cleared the failover's warning with `tenure \
             service ack`."
        ));
        Ok(new)
    }

    /// Stores a file, and pushes a repository, as a person would.
    async fn store(&self) -> Result<(), Error> {
        let deployment = self.deployment;
        deployment.write("hello.txt", "Three nodes have a copy of this.\n")?;
        for driver in &deployment.storage_nodes {
            let name = ServiceName::new(driver).expect("a valid name");
            until("three storage nodes", async || {
                let now = self
                    .client
                    .discovery()
                    .resolve(&name, Consistency::Linearizable)
                    .await;
                let now = now?.instances;
                match now
                    .iter()
                    .filter(|instance| instance.report.health == Health::Healthy)
                    .count()
                {
                    3 => Ok(()),
                    some => Err(NotYet::State(format!(
                        "{name} has {}",
                        counted(some, "healthy storage node")
                    ))),
                }
            })
            .await?;
            let script = match *driver {
                "git" => {
                    "git init -q -b main hello && cp hello.txt hello && cd hello && git add . && git commit -q -m Hello && git push -q \"http://$2/hello.git\" main"
                }
                _ => "\"$0\" --server \"$1\" copies put hello.txt hello.txt --service files",
            };
            let ran = Command::new("/bin/sh")
                .args(["-c", script])
                .arg(&deployment.tenure)
                .args([
                    deployment.servers().join(","),
                    deployment.ports.storage_node(1, driver).to_string(),
                ])
                .current_dir(deployment.processes.directory())
                .env_clear()
                .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
                .envs(["GIT_AUTHOR_NAME", "GIT_COMMITTER_NAME", "EMAIL"].map(|name| (name, "demo")))
                .kill_on_drop(true)
                .output();
            let ran = ran.await.and_then(|output| match output.status.success() {
                true => Ok(()),
                false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr))),
            });
            ran.map_err(Error::system(format!("store an item of {name}")))?;
        }
        say(match deployment.storage_nodes.len() {
            1 => {
                "Tenure can also replicate files. The storage nodes now have three copies of hello.txt."
            }
            _ => {
                "Tenure can also replicate files and Git repositories. The storage nodes now have three copies each\n\
                 of hello.txt and hello.git."
            }
        });
        Ok(())
    }

    /// The node of a primary, and the process of its store.
    fn process(&self, primary: &Primary) -> (String, Option<u32>) {
        let deployment = self.deployment;
        let is_it =
            |node: &u16| deployment.ports.store(*node).to_string() == primary.endpoint.as_str();
        match THREE.into_iter().find(is_it) {
            Some(node) => (
                format!("db-{node}"),
                deployment.processes.pid(&deployment.store_name(node)),
            ),
            None => (primary.endpoint.to_string(), None),
        }
    }

    /// Prints the latest receipt. The last step of its timeline arrives a moment after the new
    /// primary serves.
    async fn show_receipt(&self, epoch: Epoch) {
        let complete = until("the receipt", async || {
            let read = self.client.admin();
            let read = read.receipts(Some(&self.deployment.service), 1).await;
            let (_, latest) = read?;
            // A primary that a person named by hand has no receipt to wait for.
            let mut own = latest.iter().filter(|receipt| receipt.epoch == epoch);
            match own.all(|receipt| receipt.account.timeline.contains_key(&Phase::Confirmed)) {
                true => Ok(()),
                false => Err(NotYet::State("its timeline is not complete".to_owned())),
            }
        });
        if let Err(late) = complete.await {
            say(&late.to_string());
        }
        say(&format!(
            "\n{}",
            self.tenure(&["receipts", "--limit=1"]).await
        ));
    }

    /// Runs a command of `tenure` on the service, and returns all that it prints.
    async fn tenure(&self, words: &[&str]) -> String {
        let ran = Command::new(&self.deployment.tenure)
            .args(words)
            .arg(self.deployment.service.as_str())
            .args(["--server", &self.deployment.servers().join(",")])
            .env_remove("TENURE_CREDENTIALS")
            .kill_on_drop(true)
            .output();
        match ran.await {
            Ok(output) => String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
                .trim_end()
                .to_owned(),
            Err(why) => format!("cannot run {}: {why}", self.deployment.tenure.display()),
        }
    }

    /// Prints the addresses, and the commands to try.
    async fn invite(&self, primary: &Primary) -> Result<(), Error> {
        let Deployment { service, ports, .. } = self.deployment;
        let (api, proxy, sentinel) = (ports.api(1), ports.proxy(), ports.sentinel(1));
        let speaks = match self.deployment.redis {
            Some(_) => "",
            None => " (the stand-in knows only PING, GET, SET and WAIT)",
        };
        say(&format!(
            "\nThe cluster stays up until you press Ctrl-C.\n  \
             web UI    http://{api}\n  \
             proxy     {proxy} routes clients to the primary{speaks}\n  \
             Sentinel  {sentinel} tells Sentinel clients the primary of \"{service}\"\n  \
             logs      {}\n\nTry these in a second terminal:",
            self.deployment.processes.directory().display()
        ));
        // Without `--server`, a command would go to the real cluster if this machine has a
        // credentials file of one.
        let tenure = format!(
            "{} --server {api}",
            quoted(&self.deployment.tenure.to_string_lossy())
        );
        let (node, pid) = self.process(primary);
        let mut lines = vec![
            format!("{tenure} status"),
            format!("{tenure} explain {service}"),
            format!("{tenure} what-if node lost {node}"),
            format!("{tenure} switchover {service}"),
        ];
        lines.push(format!("{tenure} copies status"));
        lines.push(format!("{tenure} copies get hello.txt - --service files"));
        if self.deployment.storage_nodes.contains(&"git") {
            let into = quoted(
                &self
                    .deployment
                    .processes
                    .directory()
                    .join("clone")
                    .to_string_lossy(),
            );
            lines.push(format!(
                "git clone http://{}/hello.git {into}",
                ports.storage_node(2, "git")
            ));
        }
        if on_path("redis-cli").is_some() {
            lines.push(format!("redis-cli -p {} GET {KEY}", proxy.port()));
            lines.push(format!(
                "redis-cli -p {} SENTINEL GET-MASTER-ADDR-BY-NAME {service}",
                sentinel.port()
            ));
        }
        lines.extend(pid.map(|pid| format!("kill -9 {pid}   # crash the primary, {node}")));
        let status = self
            .client
            .admin()
            .status(Consistency::Linearizable)
            .await?;
        lines.extend(status.leader.and_then(|leader| {
            let pid = self
                .deployment
                .processes
                .pid(&format!("server-{}", leader.0))?;
            Some(format!(
                "kill -9 {pid}   # crash Tenure's leader, server {}",
                leader.0
            ))
        }));
        say(&format!("  {}\n", lines.join("\n  ")));
        Ok(())
    }

    /// Reports each later change of primary, and each gap of the writer.
    async fn report(
        &self,
        mut follow: PrimaryWatcher,
        mut writer: Writer,
        mut epoch: Epoch,
    ) -> Result<Infallible, Error> {
        loop {
            tokio::select! {
                primary = next_primary(&mut follow, epoch) => {
                    let primary = primary?;
                    epoch = primary.epoch;
                    self.show_receipt(epoch).await;
                    if let (node, Some(pid)) = self.process(&primary) {
                        say(&format!("\n{node} is the primary now. To crash it, run: kill -9 {pid}"));
                    }
                }
                // A person may allow loss, or kill every store. The deployment stays up then.
                Some(gap) = writer.gaps.recv() => {
                    say(&checked(gap).unwrap_or_else(|lost| format!("LOST: {lost}")));
                }
            }
        }
    }
}

/// Describes a gap in which no acknowledged write was lost.
fn checked(gap: WriteGap) -> Result<String, Error> {
    let WriteGap {
        lasted,
        acknowledged,
        found,
    } = gap;
    let lasted = Millis::from(lasted);
    if found < acknowledged {
        return Err(Error::Lost {
            acknowledged,
            found,
        });
    }
    Ok(format!(
        "The client waited {lasted} from one acknowledged write to the next.\n\
         It read its counter back: all {acknowledged} acknowledged writes are there."
    ))
}

/// Waits for a primary that serves in a later epoch. You may drop the future and call again.
async fn next_primary(follow: &mut PrimaryWatcher, after: Epoch) -> Result<Primary, Error> {
    loop {
        match follow.current() {
            Some(primary) if primary.epoch > after => return Ok(primary),
            Some(_) | None => follow.changed().await?,
        }
    }
}

fn kill(pid: Option<u32>) -> io::Result<()> {
    let pid = pid.and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
    let pid = pid.ok_or_else(|| io::Error::other("it is not running"))?;
    Ok(kill_process(pid, Signal::KILL)?)
}

/// Why a check has not passed yet.
#[derive(Debug, thiserror::Error)]
enum NotYet {
    /// A call to the servers failed.
    #[error(transparent)]
    Call(#[from] tenure_client::Error),
    /// The cluster is not in the wanted state. The text says what the check has seen.
    #[error("{0}")]
    State(String),
}

/// Repeats a check until it passes. Its error says what it has seen.
async fn until(
    what: &'static str,
    mut check: impl AsyncFnMut() -> Result<(), NotYet>,
) -> Result<(), Error> {
    let began = Instant::now();
    while let Err(last) = check().await {
        if began.elapsed() > STEP_WITHIN {
            return Err(late(what, last.to_string()));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

async fn within<T>(what: &'static str, step: impl Future<Output = Option<T>>) -> Result<T, Error> {
    let done = timeout(STEP_WITHIN, step).await.ok().flatten();
    done.ok_or_else(|| late(what, "nothing arrived".to_owned()))
}

fn late(what: &'static str, last: String) -> Error {
    let within = STEP_WITHIN;
    Error::Late { what, within, last }
}

/// Quotes a text as one word of a shell.
fn quoted(text: &str) -> String {
    match text
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c))
    {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_with_a_missing_write_is_a_loss() {
        let gap = |found| WriteGap {
            lasted: Duration::ZERO,
            acknowledged: 7,
            found,
        };
        assert!(matches!(checked(gap(6)), Err(Error::Lost { .. })));
        assert!(checked(gap(7)).is_ok() && checked(gap(8)).is_ok());
    }

    #[test]
    fn a_path_is_one_word_of_a_shell() {
        assert_eq!(quoted("/usr/bin/tenure"), "/usr/bin/tenure");
        assert_eq!(quoted("/it's mine/tenure"), r"'/it'\''s mine/tenure'");
    }
}
