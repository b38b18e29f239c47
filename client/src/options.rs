//! The options of a client.

use crate::Error;
use std::time::Duration;
use tenure_core::values::Note;

/// The options of a client. The defaults suit servers in the same data centre.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// Timeout of a call with all its retries. Default: 5 s.
    pub deadline: Duration,
    /// Timeout of a checkpoint, and of changes of the servers: add, remove, transfer leadership. It
    /// is long because a new server first has to catch up. Default: 2 min.
    pub change_deadline: Duration,
    /// How long to wait for the answer of one server before the client asks another one. Default:
    /// 1 s.
    pub attempt: Duration,
    /// Timeout of a connect to a server. Default: 300 ms.
    pub connect: Duration,
    /// How long a connection may be silent before the client pings its server. Sessions wait half
    /// as long. Default: 1 s. A member that never holds a primary should use
    /// [`Options::KEEPALIVE_SLOW`].
    pub keepalive: Duration,
    /// How long a watched server may be silent, or its state may be outdated, before the watch
    /// moves to another server. Servers send three messages in this time, but at most one a second.
    /// Default: 3 s.
    pub watch_silence: Duration,
    /// Follow primaries and peers with two watches at two servers. A server that hangs or is cut
    /// off then delays no update. Default: true.
    pub watch_twice: bool,
    /// Spread linearizable reads over all servers. If false, reads go to the known leader, which
    /// answers fastest. Default: false.
    pub spread_reads: bool,
    /// If the client is given only one address, send the calls for all servers there, and let that
    /// server pass them on. So the address may be a tunnel or a TCP balancer. Once it fails, the
    /// client tries the servers' own addresses too. Default: false.
    pub relay: bool,
    /// The author of changes in the history: up to 512 bytes without control characters. Default:
    /// empty.
    pub actor: String,
    /// The identity for a secure cluster. With None the client uses no TLS. Default: None.
    #[cfg(feature = "tls")]
    pub credentials: Option<crate::Credentials>,
    /// The start of the user agent of each request: printable ASCII without spaces. Default: None.
    pub user_agent: Option<String>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            deadline: Duration::from_secs(5),
            change_deadline: Duration::from_secs(120),
            attempt: Duration::from_secs(1),
            connect: Duration::from_millis(300),
            keepalive: Duration::from_secs(1),
            watch_silence: Duration::from_secs(3),
            watch_twice: true,
            spread_reads: false,
            relay: false,
            actor: String::new(),
            #[cfg(feature = "tls")]
            credentials: None,
            user_agent: None,
        }
    }
}

impl Options {
    /// The `keepalive` for peers. With the default one, a peer's pings cost the servers more than
    /// its heartbeats. The kernel still closes a connection that accepts no heartbeat for 5 s.
    pub const KEEPALIVE_SLOW: Duration = Duration::from_secs(120);

    /// These options for a person, who may be far from the servers. They allow a round trip of half
    /// a second, and a single address. A server that hangs then delays a call for longer.
    #[must_use]
    pub fn for_any_distance(self) -> Self {
        // TCP, TLS and HTTP/2 each take a round trip, and the call a fourth.
        self.with_connect(Duration::from_secs(2))
            .with_attempt(Duration::from_secs(3))
            .with_relay(true)
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        let durations = [
            ("deadline", self.deadline),
            ("change_deadline", self.change_deadline),
            ("attempt", self.attempt),
            ("connect", self.connect),
            ("keepalive", self.keepalive),
            ("watch_silence", self.watch_silence),
        ];
        if let Some((name, _)) = durations.iter().find(|(_, value)| value.is_zero()) {
            return Err(Error::Invalid(format!("the option {name} must not be 0")));
        }
        if self
            .user_agent
            .as_ref()
            .is_some_and(|agent| !agent.bytes().all(|byte| byte.is_ascii_graphic()))
        {
            let why = "the option user_agent must be printable ASCII without spaces";
            return Err(Error::Invalid(why.to_owned()));
        }
        match Note::new(&self.actor) {
            Ok(_) => Ok(()),
            Err(why) => Err(Error::Invalid(format!(
                "the option actor is invalid: {why}"
            ))),
        }
    }
}

setters!(Options {
    with_deadline => deadline: Duration,
    with_change_deadline => change_deadline: Duration,
    with_attempt => attempt: Duration,
    with_connect => connect: Duration,
    with_keepalive => keepalive: Duration,
    with_watch_silence => watch_silence: Duration,
    with_watch_twice => watch_twice: bool,
    with_spread_reads => spread_reads: bool,
    with_relay => relay: bool,
    with_actor => actor: String,
    with_user_agent => user_agent: Option<String>,
});

#[cfg(feature = "tls")]
setters!(Options { with_credentials => credentials: Option<crate::Credentials> });
