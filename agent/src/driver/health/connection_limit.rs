//! Keeps connections free for replicas and the agent when clients take all others.
//!
//! A primary without free connections accepts no replica, so no write is acknowledged. After a
//! restart, its agent cannot log in either. So the agent raises the store's limit a little whenever
//! few connections are left.

use std::time::Duration;

use tokio::time::Instant;

/// How often the agent checks the limit.
const EVERY: Duration = Duration::from_secs(1);
/// How many connections the agent keeps free.
const RESERVE: u64 = 16;
/// The most that the agent adds to the operator's limit. Each connection takes memory.
const RAISED_MAX: u64 = 1_024;

/// What the agent knows about a store's limit of connections.
#[derive(Debug, Clone, Default)]
pub struct ConnectionLimit {
    /// The operator's limit, and the one that the agent has set.
    limits: Option<(u64, u64)>,
    next: Option<Instant>,
    said: Option<String>,
}

/// What the agent has to do about a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitAction {
    /// Enough connections are free.
    Nothing,
    /// Raise the limit to this number of connections.
    Raise(u64),
    /// Few connections are free, but the agent may not raise the limit any further.
    Full,
}

impl ConnectionLimit {
    /// Whether the next check of the limit is due.
    pub fn is_due(&mut self) -> bool {
        let now = Instant::now();
        let due = self.next.is_none_or(|next| now >= next);
        if due {
            self.next = Some(now + EVERY);
        }
        due
    }

    /// What the agent has to do when `taken` connections of `limit` are open.
    pub fn needs(&self, taken: u64, limit: u64) -> LimitAction {
        if taken.saturating_add(RESERVE) <= limit {
            return LimitAction::Nothing;
        }
        let most = self.set_by_operator(limit).saturating_add(RAISED_MAX);
        match taken.saturating_add(RESERVE * 2).min(most) {
            wanted if wanted > limit => LimitAction::Raise(wanted),
            _ => LimitAction::Full,
        }
    }

    /// The operator's limit. This is `limit`, unless the agent itself has set that value.
    fn set_by_operator(&self, limit: u64) -> u64 {
        match self.limits {
            Some((set, raised)) if raised == limit => set,
            Some(_) | None => limit,
        }
    }

    /// Notes that the agent has raised the limit. The next check comes at once, because clients may
    /// take the new connections.
    pub fn raised(&mut self, from: u64, to: u64) {
        self.limits = Some((self.set_by_operator(from), to));
        self.next = None;
    }

    /// The warning for the operator after the last check, if there is one.
    pub fn said(&self) -> Option<String> {
        self.said.clone()
    }

    /// Records the result of a check. `name` is the store's name of the limit.
    pub fn looked(&mut self, name: &str, taken: u64, limit: u64) {
        let set = self.set_by_operator(limit);
        self.said = (taken.saturating_add(RESERVE) > set).then(|| {
            let raised = match limit > set {
                true => format!(", and the agent has raised it to {limit} for replicas and itself"),
                false => String::new(),
            };
            format!(
                "the store is running out of connections. {taken} are open and {name} is {set}{raised}. Find the \
                 clients that keep them open, or raise {name}"
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_raised_up_to_a_cap_while_few_connections_are_free() {
        let mut room = ConnectionLimit::default();
        assert_eq!(room.needs(84, 100), LimitAction::Nothing);
        room.looked("maxclients", 84, 100);
        assert_eq!(room.said(), None);
        let mut limit = 100;
        while let LimitAction::Raise(to) = room.needs(limit, limit) {
            assert!(to > limit);
            room.raised(limit, to);
            limit = to;
        }
        assert_eq!(limit, 100 + RAISED_MAX);
        assert_eq!(room.needs(limit, limit), LimitAction::Full);
        room.looked("maxclients", limit, limit);
        let message = room.said().unwrap();
        assert!(
            message.contains("maxclients is 100, and the agent has raised it to 1124"),
            "{message}"
        );
    }
}
