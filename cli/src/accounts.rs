//! The users as which the package runs Tenure's three processes.

use std::fs;

/// A process that has a user, a directory and a key of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Daemon {
    Server,
    Agent,
    /// The agent is a member of this one's group, and so may read all that the proxy may.
    Proxy,
}

/// A local user and its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalUser {
    pub uid: u32,
    pub gid: u32,
}

impl Daemon {
    pub const ALL: [Self; 3] = [Self::Server, Self::Agent, Self::Proxy];

    /// The name of its command, and of its directory.
    pub fn name(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Agent => "agent",
            Self::Proxy => "proxy",
        }
    }

    /// The user that the package has made for it, if there is one.
    pub fn packaged_user(self) -> Option<LocalUser> {
        let wanted = format!("tenure-{}", self.name());
        let (_, user) = local_users()
            .into_iter()
            .find(|(name, _)| *name == wanted)?;
        Some(user)
    }
}

/// The users in `/etc/passwd`, each with its name.
pub fn local_users() -> Vec<(String, LocalUser)> {
    let user = |line: &str| {
        let mut fields = line.split(':');
        let name = fields.next()?.to_owned();
        let (uid, gid) = (fields.nth(1)?.parse().ok()?, fields.next()?.parse().ok()?);
        Some((name, LocalUser { uid, gid }))
    };
    let text = fs::read_to_string("/etc/passwd").unwrap_or_default();
    text.lines().filter_map(user).collect()
}
