//! Writes to the primary of the service, and waits until one replica has each write. After every move of the
//! primary, it checks that no acknowledged write is lost.

use super::{Kind, session::Session};
use crate::dev::seen::{Seen, traffic::Traffic};
use crate::lock;
use std::{
    convert::Infallible,
    io,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use tenure_client::{Client, Error, Primary, PrimaryWatcher};
use tenure_core::Epoch;
use tokio::time::{MissedTickBehavior, interval, sleep};

/// The pause between two writes.
const EVERY: Duration = Duration::from_millis(2);
/// Delay before a retry after a failed write.
const AGAIN_AFTER: Duration = Duration::from_millis(2);
/// Delay before the cluster is asked again after an error.
const FOLLOW_AFTER: Duration = Duration::from_millis(500);

/// Writes until the task is dropped.
pub async fn run(client: Client, kind: Kind, seen: Arc<Mutex<Seen>>, origin: Instant) {
    let mut writer = Writer {
        kind,
        seen,
        origin,
        number: 0,
        acknowledged: 0,
        checked: None,
    };
    loop {
        let why = match client.follow(kind.service()).await {
            Ok(follow) => writer.follow(follow).await,
            Err(why) => why,
        };
        writer.note(|traffic| traffic.trouble = Some(why.to_string()));
        sleep(FOLLOW_AFTER).await;
    }
}

struct Writer {
    kind: Kind,
    seen: Arc<Mutex<Seen>>,
    origin: Instant,
    /// The numbers of the last write, and of the last acknowledged write.
    number: u64,
    acknowledged: u64,
    /// The epoch of the last primary that was checked for lost writes.
    checked: Option<Epoch>,
}

impl Writer {
    fn note<T>(&self, change: impl FnOnce(&mut Traffic) -> T) -> T {
        let mut seen = lock(&self.seen);
        change(&mut seen.traffic)
    }

    /// Writes to the current primary, until the cluster returns an error.
    async fn follow(&mut self, mut follow: PrimaryWatcher) -> Error {
        loop {
            let primary = match follow.serving().await {
                Ok(primary) => primary,
                Err(why) => return why,
            };
            tokio::select! {
                failed = self.write_to(&primary) => {
                    let Err(why) = failed;
                    self.note(|traffic| traffic.trouble = Some(why.to_string()));
                    sleep(AGAIN_AFTER).await;
                }
                left = leaves(&mut follow, &primary) => if let Err(why) = left {
                    return why;
                }
            }
        }
    }

    async fn write_to(&mut self, primary: &Primary) -> io::Result<Infallible> {
        let mut session = Session::connect(self.kind, &primary.endpoint).await?;
        self.check(&mut session, primary).await?;
        let mut tick = interval(EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            self.number += 1;
            match session.write(self.number).await? {
                None => {
                    let found = std::mem::replace(&mut self.acknowledged, self.number);
                    let now = self.origin.elapsed();
                    self.note(|traffic| traffic.acknowledge(now, primary, found));
                }
                Some(why) => self.note(|traffic| traffic.trouble = Some(why)),
            }
        }
    }

    /// Checks that a new primary has the last acknowledged write, before the first write there. Each write
    /// replaces the one before, so the check of the last write covers them all.
    async fn check(&mut self, session: &mut Session, primary: &Primary) -> io::Result<()> {
        if self.checked == Some(primary.epoch) {
            return Ok(());
        }
        let found = session.last().await?;
        let wanted = self.acknowledged;
        if found < wanted {
            let (node, epoch, name) = (primary.member.node, primary.epoch, self.kind.name());
            self.note(|traffic| {
                traffic.lost = Some(format!(
                    "write {wanted} to {name} was acknowledged, but the last write is {found} on node \
                     {node}, epoch {epoch}"
                ));
            });
        }
        self.number = self.number.max(found);
        self.checked = Some(primary.epoch);
        Ok(())
    }
}

/// Waits until this primary no longer takes writes.
async fn leaves(follow: &mut PrimaryWatcher, primary: &Primary) -> Result<(), Error> {
    while follow.current().as_ref() == Some(primary) {
        follow.changed().await?;
    }
    Ok(())
}
