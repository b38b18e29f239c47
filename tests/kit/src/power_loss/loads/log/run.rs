//! Makes the calls of a plan on a real log.

use std::{collections::VecDeque, io, path::Path, sync::Arc};

use openraft::{
    storage::{IOFlushed, RaftLogStorage},
    type_config::{TypeConfigExt, alias::OneshotReceiverOf},
};
use tenure_storage::LogStore;
use tenure_storage::types::{Entry, TypeConfig};

use super::{
    lying::{Lie, LyingDisk},
    plan::Call,
    store::Store,
};
use crate::power_loss::marks::{Mark, Marks};

/// Runs `calls` on the log in `directory`, on a disk with the given `lie`. Writes the progress to
/// `marks`.
///
/// # Errors
/// With the first error of the store.
pub async fn run(directory: &Path, marks: &Path, lie: Lie, calls: &[Call]) -> io::Result<()> {
    let open = || Store::open_on(Arc::new(LyingDisk(lie)), directory).map_err(io::Error::other);
    let mut user = User::new(marks)?;
    let mut store = open()?;
    for call in calls {
        user.make(&mut store.log, call).await?;
        if matches!(call, Call::Reopen) {
            // The old store holds the directory's lock until it is closed.
            drop(store);
            store = open()?;
        }
    }
    user.wait().await
}

/// The user of a log. Tracks which steps were acknowledged.
#[derive(Debug)]
pub struct User {
    marks: Marks,
    begun: u64,
    /// Appends that are not known to be durable, with the last step of each.
    waiting: VecDeque<(u64, OneshotReceiverOf<TypeConfig, io::Result<()>>)>,
}

impl User {
    /// A user that writes its progress to the file `marks`.
    ///
    /// # Errors
    /// When that file cannot be opened.
    pub fn new(marks: &Path) -> io::Result<Self> {
        Ok(Self {
            marks: Marks::open(marks)?,
            begun: 0,
            waiting: VecDeque::new(),
        })
    }

    /// Makes one call. For [`Call::Reopen`], the caller closes and opens the store.
    ///
    /// # Errors
    /// The errors of the store.
    pub async fn make(&mut self, log: &mut LogStore, call: &Call) -> io::Result<()> {
        self.begin(call.steps())?;
        match call {
            Call::Append(entries) => self.append(log, entries).await,
            Call::Vote(vote) => {
                log.save_vote(vote).await?;
                // The appends came before the vote, so acknowledge them first.
                self.wait().await?;
                self.acknowledge()
            }
            // These calls are not acknowledged themselves. They become durable before any later
            // call does.
            Call::TruncateAfter(last) => log.truncate_after(*last).await,
            Call::Purge(last) => log.purge(*last).await,
            Call::Committed(last) => log.save_committed(Some(*last)).await,
            Call::Wait | Call::Reopen => self.wait().await,
        }
    }

    /// Marks the next `steps` steps as begun.
    ///
    /// # Errors
    /// When the mark cannot be written.
    pub fn begin(&mut self, steps: u64) -> io::Result<()> {
        self.begun += steps;
        self.marks.say(Mark::Begun(self.begun))
    }

    /// Marks every step so far as acknowledged.
    ///
    /// # Errors
    /// When the mark cannot be written.
    pub fn acknowledge(&mut self) -> io::Result<()> {
        self.marks.say(Mark::Acknowledged(self.begun))
    }

    async fn append(&mut self, log: &mut LogStore, entries: &[Entry]) -> io::Result<()> {
        let (tell, message) = TypeConfig::oneshot();
        self.waiting.push_back((self.begun, message));
        log.append(entries.to_vec(), IOFlushed::signal(tell)).await
    }

    /// Waits for every append, and marks each as acknowledged.
    async fn wait(&mut self) -> io::Result<()> {
        while let Some((step, message)) = self.waiting.pop_front() {
            message.await.map_err(|_| {
                io::Error::other(format!("the store forgot the append of step {step}"))
            })??;
            self.marks.say(Mark::Acknowledged(step))?;
        }
        Ok(())
    }
}
