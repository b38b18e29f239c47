//! The connection of the commands to the cluster. Errors of the client library become failures of a command.

use crate::{
    args::Global,
    exit::{Failure, Why},
};
use std::{future::Future, time::Duration};
use tenure_client::{
    Admin, Client, ClusterStatus, Consistency, Error, Options, RaftStatus, Refusal, ServerDigest,
    Target,
};
use tenure_core::{Command, Done, Endpoint, Filter, Record, RecordKind, ServiceName, State};

/// Timeout for the status of one server. The servers are on the same site.
const LOOK_WITHIN: Duration = Duration::from_secs(1);

/// How long to wait for a leader before possibly outdated data is shown instead. Several elections fit in.
const LEADER_WITHIN: Duration = Duration::from_secs(2);

/// A connection to a cluster.
#[derive(Debug, Clone)]
pub struct Cluster {
    client: Client,
}

/// The status of a cluster.
#[derive(Debug, Clone)]
pub struct StatusAnswer {
    /// The leader, the servers and the problems.
    pub status: ClusterStatus,
    /// Whether a leader with a quorum confirmed the status. If not, the status comes from one server and may be old.
    pub is_current: bool,
}

/// The status that one server reports, or why it did not answer.
#[derive(Debug, Clone)]
pub struct ServerReport {
    /// The address of the server.
    pub api: Endpoint,
    /// The server's answer, or the reason why there is none.
    pub said: Result<RaftStatus, String>,
}

impl Cluster {
    /// Connects to the cluster through the servers of `--server`.
    ///
    /// # Errors
    /// When none of them answers; a retry is safe.
    pub async fn connect(global: &Global) -> Result<Self, Failure> {
        Self::connect_as(global, None).await
    }

    /// As [`Cluster::connect`]. A server sets `user_agent` to act with the rights of the caller named there.
    pub async fn connect_as(global: &Global, user_agent: Option<String>) -> Result<Self, Failure> {
        let endpoints = global.server.iter().map(ToString::to_string);
        let options = Options {
            login: global.login()?,
            user_agent,
            ..options(global)
        };
        let client = Client::connect(endpoints, options).await?;
        Ok(Self { client })
    }

    /// The underlying client of the client library.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The client's API for operator commands.
    pub fn admin(&self) -> Admin {
        self.client.admin()
    }

    /// Carries out a command, and then removes the client registration that it needed.
    ///
    /// # Errors
    /// Rejected, refused, unreachable, or of unknown outcome.
    pub async fn execute(&self, command: Command) -> Result<Done, Failure> {
        let done = self.client.admin().execute(command).await?;
        // The cluster drops old registrations anyway, so a failure or a timeout here does no harm.
        let _closed = tokio::time::timeout(LOOK_WITHIN, self.client.clone().close()).await;
        Ok(done)
    }

    /// The current records of these kinds. `services` limits them to these services; empty means all.
    ///
    /// # Errors
    /// When no server answers in time; a retry is safe.
    pub async fn state(
        &self,
        kinds: &[RecordKind],
        services: &[ServiceName],
    ) -> Result<State, Failure> {
        let filter = Filter {
            kinds: kinds.iter().copied().collect(),
            services: services.iter().cloned().collect(),
        };
        let listed = self
            .client
            .discovery()
            .list(&filter, Consistency::Linearizable)
            .await;
        let mut state = State::default();
        for record in listed?.records {
            state.put(record);
        }
        Ok(state)
    }

    /// The current records of one service and of its nodes. Empty when the service does not exist. Unlike
    /// [`Cluster::state`], this does not read all nodes.
    ///
    /// # Errors
    /// When no server answers in time; a retry is safe.
    pub async fn service(&self, name: &ServiceName) -> Result<State, Failure> {
        let (discovery, mut state) = (self.client.discovery(), State::default());
        let found = match discovery.resolve(name, Consistency::Linearizable).await {
            Err(Error::Refused {
                reason: Refusal::NotFound,
                ..
            }) => return Ok(state),
            found => found?,
        };
        let nodes = found.nodes.into_iter().map(|it| Record::Node(it.into()));
        let instances = found.instances.into_iter();
        nodes
            .chain([Record::Service(found.service.into())])
            .chain(found.assignment.map(|it| Record::Assignment(it.into())))
            .chain(instances.map(|it| Record::Instance(it.into())))
            .for_each(|record| state.put(record));
        Ok(state)
    }

    /// The status of the cluster. If no leader answers, it comes from any server and may be old.
    ///
    /// # Errors
    /// When no server answers; a retry is safe.
    pub async fn status(&self) -> Result<StatusAnswer, Failure> {
        let admin = self.client.admin();
        let current = admin.status(Consistency::Linearizable);
        if let Ok(Ok(status)) = tokio::time::timeout(LEADER_WITHIN, current).await {
            return Ok(StatusAnswer {
                status,
                is_current: true,
            });
        }
        let status = admin.status(Consistency::ANY_AGE).await?;
        Ok(StatusAnswer {
            status,
            is_current: false,
        })
    }

    /// Asks all of these servers for their status at the same time.
    pub async fn look(&self, servers: &[Endpoint]) -> Vec<ServerReport> {
        let ask = |api: &Endpoint| {
            let (admin, api) = (self.client.admin(), api.clone());
            async move {
                let said = within(admin.raft_status(Target::At(api.clone()))).await;
                ServerReport { api, said }
            }
        };
        futures::future::join_all(servers.iter().map(ask)).await
    }

    /// The digest of one server's state.
    ///
    /// # Errors
    /// A sentence, when the server does not answer.
    pub async fn digest(&self, server: &Endpoint) -> Result<ServerDigest, String> {
        let within = LOOK_WITHIN.saturating_mul(30);
        let digest = self.client.admin();
        let digest = digest.digest(Target::At(server.clone()));
        match tokio::time::timeout(within, digest).await {
            Ok(digest) => digest.map_err(|why| why.to_string()),
            Err(_) => Err("no answer within 30 s".to_owned()),
        }
    }
}

/// Renews a person's default login. Skips any other file, because a renewal would invalidate its copies.
pub async fn renew_own_login(global: &Global) {
    if global.login != Some(crate::home::Home::find().login()) {
        return;
    }
    let options = Options {
        login: global.login().ok().flatten(),
        deadline: LOOK_WITHIN,
        ..Options::default()
    };
    // After a failure the old key is still valid, and the next command tries again.
    if let Ok(client) = Client::new(global.server.iter().map(ToString::to_string), options)
        && client.access().renew(false).await == Ok(true)
    {
        crate::output::remark("the key of your login was due for renewal and has been replaced");
    }
}

/// The options of the client. A change of primary or of the servers gets a longer timeout than other calls. A
/// `--deadline` from the operator limits that timeout too.
fn options(global: &Global) -> Options {
    let usual = Options::default();
    Options {
        deadline: global.deadline(),
        change_deadline: global.deadline.unwrap_or(usual.change_deadline),
        actor: actor(global),
        ..usual
    }
}

async fn within<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T, String> {
    match tokio::time::timeout(LOOK_WITHIN, call).await {
        Ok(answer) => answer.map_err(|why| why.to_string()),
        Err(_) => Err("does not answer".to_owned()),
    }
}

/// The author of a change in the history: `--actor`, or else `$USER`. A secure cluster puts the login first.
fn actor(global: &Global) -> String {
    let login = || {
        std::env::var("USER")
            .ok()
            .filter(|name| tenure_core::Note::new(name).is_ok())
    };
    global
        .actor
        .as_ref()
        .map_or_else(|| login().unwrap_or_default(), ToString::to_string)
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let why = match &error {
            Error::Rejected(reject) => return Self::new(Why::Rejected, &error).with_reason(reject),
            // A monitoring check without a valid login cannot tell the cluster's health. So it exits with "unknown".
            Error::Refused {
                reason: Refusal::UnknownCaller,
                detail,
                ..
            } => return Self::new(Why::Denied, detail).with_exit(crate::exit::Exit::Unknown),
            Error::Refused {
                reason: Refusal::NotAllowed,
                detail,
                ..
            } => return Self::new(Why::Denied, detail),
            Error::Refused { reason, .. } => of_refusal(*reason),
            Error::Unreachable { .. } => Why::Unreachable,
            Error::Deadline { .. } => Why::Deadline,
            Error::OutcomeUnknown { .. } => Why::OutcomeUnknown,
            Error::Invalid(_) => Why::Invalid,
        };
        match error.held() {
            Some(held) => {
                let kind = held
                    .code
                    .map_or_else(String::new, |code| format!("{code}: "));
                let failure = Self::new(why, format!("held: {kind}{}", held.why));
                match held.hold {
                    Some(hold) => failure.with_reason(hold),
                    None => failure,
                }
            }
            None => Self::new(why, error),
        }
    }
}

fn of_refusal(reason: Refusal) -> Why {
    match reason {
        Refusal::NotFound => Why::NotFound,
        Refusal::NotLeader
        | Refusal::NoLeader
        | Refusal::NoQuorum
        | Refusal::NotFormed
        | Refusal::TooStale { .. }
        | Refusal::ShuttingDown
        | Refusal::Unreadable => Why::Unreachable,
        Refusal::Held { .. } => Why::Held,
        Refusal::Overloaded
        | Refusal::Membership
        | Refusal::NotAllowed
        | Refusal::UnknownCaller
        | Refusal::RejectedForNewReason
        | Refusal::Other => Why::Refused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Cli;
    use clap::Parser;

    #[test]
    fn unknown_outcomes_are_distinguished_from_refusals() {
        let refused = |reason| Error::Refused {
            reason,
            detail: "x".to_owned(),
            leader: None,
            hold: None,
        };
        let table = [
            (
                Error::Unreachable {
                    tried: vec![],
                    last: "x".to_owned(),
                },
                3,
            ),
            (
                Error::OutcomeUnknown {
                    last: "x".to_owned(),
                },
                3,
            ),
            (Error::Invalid("x".to_owned()), 3),
            (refused(Refusal::NoLeader), 3),
            (refused(Refusal::NotFound), 1),
            (refused(Refusal::Membership), 1),
            (refused(Refusal::Held { code: 5 }), 1),
        ];
        for (error, code) in table {
            let told = format!("{error:?}");
            assert_eq!(Failure::from(error).exit.code(), code, "{told}");
        }
    }

    #[test]
    fn a_deadline_also_limits_changes_of_primary() {
        let within = |flags: &str| {
            let line = format!("tenure switchover redis-server {flags}");
            let cli = Cli::try_parse_from(line.split_whitespace()).unwrap();
            let options = options(&cli.global);
            (
                options.deadline.as_secs(),
                options.change_deadline.as_secs(),
            )
        };
        assert_eq!(within("--deadline 2s"), (2, 2));
        assert_eq!(within("--deadline 1h"), (3_600, 3_600));
        assert_eq!(within(""), (10, 120));
    }

    #[test]
    fn a_hold_is_reported_as_a_hold() {
        let held = Failure::from(Error::Refused {
            reason: Refusal::Held { code: 5 },
            detail: "db-1 may still take writes".to_owned(),
            leader: None,
            hold: None,
        });
        let sentence = "held: not fenced yet: db-1 may still take writes";
        assert_eq!((held.why, held.sentence.as_str()), (Why::Held, sentence));
    }

    #[test]
    fn a_held_command_has_the_code_and_values_of_its_hold() {
        let service = tenure_core::ServiceName::new("db").unwrap();
        let hold = tenure_core::decision::Hold::NoPrimary { service };
        let held = Failure::from(Error::Refused {
            reason: Refusal::Held {
                code: hold.kind().number(),
            },
            detail: hold.why(),
            leader: None,
            hold: Some(Box::new(hold)),
        });
        let reason = held.reason.unwrap();
        assert_eq!(reason["code"], "no_primary");
        assert_eq!(reason["values"]["service"], "db");
    }
}
