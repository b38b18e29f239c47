//! Reports at once that an instance's process has exited or started.

use tenure_core::failover::Presence;
use tokio::sync::watch;

/// The state of a process, and the number of its exits so far.
#[derive(Debug, Clone, Copy)]
struct ProcessState {
    presence: Presence,
    exits: u64,
}

/// A watch on an instance's process. Await it while the driver does something else.
///
/// The watch is independent: dropping the future of an action or an observation does not disturb
/// it.
#[derive(Debug, Clone)]
pub struct PresenceWatch {
    seen: watch::Receiver<ProcessState>,
    reported: Presence,
    exits: u64,
}

/// The driver's end of the watch.
#[derive(Debug, Clone)]
pub struct PresenceSender {
    said: watch::Sender<ProcessState>,
}

impl Default for PresenceSender {
    fn default() -> Self {
        Self::new()
    }
}

impl PresenceSender {
    /// Makes a sender that has reported nothing yet.
    #[must_use]
    pub fn new() -> Self {
        let (said, _) = watch::channel(ProcessState {
            presence: Presence::Unknown,
            exits: 0,
        });
        Self { said }
    }

    /// Makes a watch that has returned nothing yet.
    #[must_use]
    pub fn watch(&self) -> PresenceWatch {
        PresenceWatch {
            seen: self.said.subscribe(),
            reported: Presence::Unknown,
            exits: self.said.borrow().exits,
        }
    }

    /// Reports the present state. Reporting the same state again wakes no watch.
    pub fn say(&self, presence: Presence) {
        self.said.send_if_modified(|said| {
            if said.presence == presence {
                return false;
            }
            said.presence = presence;
            if presence == Presence::Exited {
                said.exits = said.exits.saturating_add(1);
            }
            true
        });
    }

    /// The state that was reported last.
    #[must_use]
    pub fn now(&self) -> Presence {
        self.said.borrow().presence
    }

    /// How many exits were reported.
    #[must_use]
    pub fn exits(&self) -> u64 {
        self.said.borrow().exits
    }
}

impl PresenceWatch {
    /// The state that was reported last.
    #[must_use]
    pub fn now(&self) -> Presence {
        self.seen.borrow().presence
    }

    /// Waits for a change that this watch has not returned yet. Returns an exit even if the process
    /// is already back. May be cancelled and called again. Waits forever once the driver is gone.
    pub async fn changed(&mut self) -> Presence {
        let (reported, exits) = (self.reported, self.exits);
        let news = |seen: &ProcessState| seen.exits != exits || seen.presence != reported;
        let seen = self.seen.wait_for(news).await.map(|seen| *seen);
        let Ok(seen) = seen else {
            return std::future::pending().await;
        };
        self.reported = if seen.exits == self.exits {
            seen.presence
        } else {
            self.exits = seen.exits;
            Presence::Exited
        };
        self.reported
    }

    /// Waits until [`PresenceWatch::changed`] returns an exit.
    pub async fn exited(&mut self) {
        while self.changed().await != Presence::Exited {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_exit_is_reported_although_the_process_is_back() {
        let teller = PresenceSender::new();
        let mut watch = teller.watch();
        for presence in [Presence::Running, Presence::Exited, Presence::Running] {
            teller.say(presence);
        }
        assert_eq!(watch.changed().await, Presence::Exited);
        assert_eq!(watch.changed().await, Presence::Running);
        teller.say(Presence::Running);
        teller.say(Presence::Unknown);
        assert_eq!(watch.changed().await, Presence::Unknown);
    }
}
