//! What an operator does on a server's host to restore it.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use tenure_client::{Client, Options};
use tenure_core::health::RecoveryNeeds;
use tenure_core::values::{Era, Note, Revision};
use tenure_server::{Backup, KeySource, RestorePlan, ServerConfig};

use crate::disks;

/// Parts of the only refusals that an operator must expect.
const NOT_NEEDED: [&str; 2] = ["still has a quorum", "still hears a leader"];

/// Where a restored state comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A backup file.
    File,
    /// The server's own data directory.
    Directory,
}

/// A restore that an operator means to run.
#[derive(Clone)]
pub struct Order {
    /// Where the state comes from.
    pub source: Source,
    /// The backup file. It also stands in for a data directory that is too old.
    pub file: PathBuf,
    /// The oldest revision that the operator accepts.
    pub oldest: Revision,
    /// For each attempt that is still to be killed, the number of steps that it completes.
    pub kills: Vec<u64>,
    /// Whether the operator says that the nodes which do not answer are off. That is never true
    /// here.
    pub declares_silent_gone: bool,
}

/// The restores of one host. An order outlives a crash of the host.
#[derive(Default)]
pub struct Restores {
    order: RefCell<Option<Order>>,
    is_interrupted: Cell<bool>,
    /// The attempts that ran to their end.
    pub finished: Cell<u64>,
    /// The attempts that were killed.
    pub killed: Cell<u64>,
}

impl Restores {
    /// Orders a restore for the host's next start. If one was interrupted, that one is run again
    /// instead.
    pub fn order(&self, order: Order) {
        if !self.is_interrupted() {
            self.order.replace(Some(order));
        }
    }

    /// Whether a restore has begun to write and has not finished. Nobody starts the server then.
    pub fn is_interrupted(&self) -> bool {
        self.is_interrupted.get()
    }

    /// Runs the ordered restore, if any, until it has finished or is refused because the cluster
    /// lives.
    ///
    /// # Errors
    /// An attempt failed although it was not killed.
    pub async fn run(&self, config: &ServerConfig) -> io::Result<()> {
        loop {
            let Some(mut order) = self.order.borrow().clone() else {
                return Ok(());
            };
            let backup = self.read(&mut order, config).await?;
            let keys = KeySource::default();
            let mut plan =
                match RestorePlan::plan(config.clone(), backup, &keys, Note::default()).await {
                    Ok(plan) => plan,
                    Err(why) if NOT_NEEDED.iter().any(|part| why.to_string().contains(part)) => {
                        self.order.borrow_mut().take_if(|_| !self.is_interrupted());
                        return Ok(());
                    }
                    Err(why) => return Err(why),
                };
            if order.declares_silent_gone {
                plan.declare_gone(plan.survey.silent())?;
            }
            let kill = order.kills.pop();
            self.order.replace(Some(order));
            self.is_interrupted.set(true);
            if let Some(steps) = kill {
                self.killed.update(|count| count + 1);
                let _unseen = disks::killed_after(steps, plan.carry_out()).await;
            } else {
                plan.carry_out().await?;
                self.finished.update(|count| count + 1);
                self.is_interrupted.set(false);
                self.order.take();
            }
        }
    }

    /// Reads the source, and notes in `order` what a repetition must find.
    async fn read(&self, order: &mut Order, config: &ServerConfig) -> io::Result<Backup> {
        if order.source == Source::Directory {
            let backup = Backup::of_directory(config.data_dir()).await?;
            let (found, oldest) = (backup.state.revision(), order.oldest);
            if found >= oldest {
                order.oldest = found;
                return Ok(backup);
            }
            if self.is_interrupted() {
                let text = format!("the directory went back from revision {oldest} to {found}");
                return Err(io::Error::other(text));
            }
            order.source = Source::File;
        }
        Backup::read(&order.file)
    }
}

/// Does on the servers of `apis` what `tenure recover` does, whenever their findings ask for it.
pub async fn recover(apis: Rc<RefCell<Vec<String>>>) -> turmoil::Result {
    let apis = apis.borrow().clone();
    if apis.is_empty() {
        return std::future::pending().await;
    }
    let client = Client::new(apis, Options::default())?;
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let Ok(status) = client.ops().status().await else {
            continue;
        };
        let mut needs = RecoveryNeeds::in_era(Revision(status.revision).era());
        for finding in &status.findings {
            needs.note(&finding.subject.reason, &finding.what.reason);
        }
        // An agent that has joined a later restore names its era only in a sentence.
        let claimed = status.findings.iter().filter_map(|finding| {
            let (_, rest) = finding
                .what
                .sentence
                .split_once("joined the servers of another restore")?;
            let (_, era) = rest.split_once("--after-era ")?;
            era.split('`').next()?.parse().ok().map(Era)
        });
        if let Some(command) = needs.next_era(claimed.max()) {
            let _asked_for_again = client.admin().execute(command).await;
        }
    }
}
