//! What `up` does on a machine without an identity or a join token.
//!
//! Each machine asks all others until they answer that they have no cluster. When all have heard
//! that, the first of the list founds the cluster, and hands each other one a join token.

use super::Up;
use crate::commands::{adopt, check::Checked};
use crate::{exit::CommandError, output::remark};
use futures::{StreamExt as _, stream};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tenure_client::{access::TokenOptions, ops::OpsErrorKind};
use tenure_core::access::AccessRole;
use tenure_core::health::Severity;
use tenure_core::values::{Period, grammar::listed};
use tenure_server::waiting_room::{self as room, Applicant, FoundingKey, Reply, Room};
use tokio::time::{Instant, sleep, timeout_at};

const SECRET_CHARACTERS_MIN: usize = 16;
const ASK_EVERY: Duration = Duration::from_millis(300);
const ASKED_AT_ONCE: usize = 64;
/// The machines of a playbook begin within this time of each other, so no wait is worth a word.
const QUIET_FOR: Duration = Duration::from_secs(5);

/// The other machines, by their places in the list.
type Applicants = BTreeMap<usize, Applicant>;

impl Up<'_> {
    pub(super) async fn found(&mut self) -> Result<(), CommandError> {
        let (key, address) = (Arc::new(self.key()?), &self.machines.address);
        if self.machines.is_server(self.machines.own) {
            crate::commands::join::check_server_ports(address, self.args.port)?;
        }
        let applicant = Applicant {
            name: self.name()?,
            services: match self.args.machine.adopt {
                true => adopt::usual_services(address.ip)?,
                false => Vec::new(),
            },
            has_heard_all: false,
        };
        let listen = address.listen(self.args.port);
        let room = Room::open(listen, key.clone(), self.machines.own, applicant).await;
        let room = room.map_err(|why| {
            CommandError::local(format!(
                "this machine cannot listen at {listen}: {why}. Check that this command does not run here already, or give \
                 a free port with --port"
            ))
        })?;
        let until = Instant::now() + self.args.wait;
        let waited = async {
            let others = self.hear_all(&key, &room, until).await?;
            let token = match self.machines.own {
                0 => None,
                _ => Some(self.await_token(&room, until).await?),
            };
            Ok::<_, CommandError>((others, token))
        };
        let waited = waited.await;
        room.close().await;
        self.setup.context.restart_time_limit();
        match waited? {
            (_, Some(token)) => self.join(token, false).await,
            (others, None) => self.lead(&key, others).await,
        }
    }

    fn key(&self) -> Result<FoundingKey, CommandError> {
        let Some(file) = &self.args.secret_file else {
            return Err(self
                .needs_token("it has not joined a cluster")
                .and("To found a new cluster instead, give --secret-file."));
        };
        let secret = tenure_host::secret::passphrase(file).map_err(CommandError::invalid)?;
        let secret = secret.trim_start_matches('\u{feff}').trim();
        if secret.chars().count() < SECRET_CHARACTERS_MIN {
            return Err(CommandError::invalid(format!(
                "the secret in {} has fewer than {SECRET_CHARACTERS_MIN} characters. Make one with `head -c 24 \
                 /dev/urandom | base64`",
                file.display()
            )));
        }
        let terms = self.machines.terms(self.args.cluster.as_str());
        FoundingKey::derive(secret, &terms).map_err(CommandError::local)
    }

    /// Asks until all others wait. The founder goes on until they have all heard that too.
    async fn hear_all(
        &self,
        key: &FoundingKey,
        room: &Room,
        until: Instant,
    ) -> Result<Applicants, CommandError> {
        let mut remark_at = Some(Instant::now() + QUIET_FOR);
        loop {
            let (others, mut missing) = self.ask_all(key).await?;
            if missing.is_empty() {
                room.seat
                    .send_modify(|seat| seat.applicant.has_heard_all = true);
                let behind = others.iter().filter(|(_, other)| !other.has_heard_all);
                missing.extend(behind.filter(|_| self.machines.own == 0).map(|(at, _)| {
                    format!("{} (it does not reach all others)", self.machines.all[*at])
                }));
            }
            if missing.is_empty() {
                return Ok(others);
            }
            if Instant::now() >= until {
                return Err(self.not_founded(&listed(&missing)));
            }
            let is_due = remark_at.take_if(|at| Instant::now() >= *at).is_some();
            if is_due && !self.setup.context.out.json {
                remark(&format!(
                    "Waiting for `tenure cluster up` on {}.",
                    listed(&missing)
                ));
            }
            sleep(ASK_EVERY).await;
        }
    }

    /// The machines that wait, and a description of each silent one.
    async fn ask_all(&self, key: &FoundingKey) -> Result<(Applicants, Vec<String>), CommandError> {
        let all = &self.machines.all;
        let ask = async |to: usize| (to, room::ask(key, to, &all[to], None).await);
        let replies = stream::iter(self.machines.others()).map(ask);
        let mut replies: Vec<_> = replies.buffered(ASKED_AT_ONCE).collect().await;
        replies.sort_by_key(|(_, reply)| !matches!(reply, Reply::HasCluster));
        let (mut others, mut silent) = (Applicants::new(), Vec::new());
        for (machine, reply) in replies {
            let at = &all[machine];
            match reply {
                Reply::Waits(applicant) => drop(others.insert(machine, applicant)),
                Reply::Silent(why) => silent.push(format!("{at} ({why})")),
                Reply::HasCluster => {
                    return Err(self.needs_token(&format!("a server runs at {at} already")));
                }
                Reply::Differs => {
                    return Err(CommandError::invalid(format!(
                        "the machine at {at} has another secret, cluster name, --servers or --machines, or is in \
                         another place of that list. Give all machines the same arguments"
                    )));
                }
            }
        }
        Ok((others, silent))
    }

    async fn await_token(&self, room: &Room, until: Instant) -> Result<String, CommandError> {
        let mut seat = room.seat.subscribe();
        let given = timeout_at(until, seat.wait_for(|seat| seat.token.is_some())).await;
        let token = given.ok().and_then(|seat| seat.ok()?.token.clone());
        token
            .ok_or_else(|| self.not_founded(&format!("a join token from {}", self.machines.all[0])))
    }

    fn not_founded(&self, awaited: &str) -> CommandError {
        CommandError::new(
            OpsErrorKind::Deadline,
            format!(
                "this machine has waited {} for {awaited}. Run this command on all machines at the same time, and open \
                 port {} between them. If the cluster exists already, start its servers, or run `tenure recover` if they are lost",
                Period(self.args.wait.into()),
                self.args.port
            ),
        )
    }

    /// Founds the cluster, and invites the others.
    async fn lead(&mut self, key: &FoundingKey, others: Applicants) -> Result<(), CommandError> {
        self.refuse_equal_names(&others)?;
        let (args, address) = (self.args, self.machines.address.clone());
        self.setup
            .set_up_first_server(&args.cluster, &address, args.port)?;
        self.start_and_await_server().await?;
        let access = self.setup.context.ops().await?.client().access();
        for (machine, Applicant { name, services, .. }) in others {
            let options = match self.machines.is_server(machine) {
                true => TokenOptions::new(AccessRole::Server, ""),
                false => TokenOptions::new(AccessRole::Node, name.as_str()).with_services(services),
            };
            let token = access.invite(&options.with_valid(args.wait)).await?;
            let at = &self.machines.all[machine];
            if !matches!(
                room::ask(key, machine, at, Some(token)).await,
                Reply::Waits(_)
            ) {
                let what = "it has not taken its join token. Run this command there again";
                let check = Checked::new(Severity::Critical, at, what);
                self.setup.report.checks.push(check);
            }
        }
        let further = self.further();
        self.setup.go_further(&further, address).await
    }

    fn refuse_equal_names(&self, others: &Applicants) -> Result<(), CommandError> {
        let mut places = BTreeMap::from([(self.name()?, 0)]);
        for (machine, other) in others {
            if let Some(first) = places.insert(other.name.clone(), *machine) {
                return Err(CommandError::invalid(format!(
                    "the machines at {} and {} are both named {}. Give each its own host name, or --name",
                    self.machines.all[first], self.machines.all[*machine], other.name
                )));
            }
        }
        Ok(())
    }
}
