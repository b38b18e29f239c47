//! What every command is run with: the shared options, the output, and the connection to the
//! cluster.

use crate::{
    args::Global,
    exit::{CommandError, Exit},
    home::{Home, Reach},
    output::{self, Out, escape},
};
use std::time::Duration;
use tenure_client::{
    Client, Consistency, Error, Options,
    ops::{DoneView, Ops, OpsErrorKind},
};
use tenure_core::state::Command;
use tenure_core::values::Note;
use tokio::{
    sync::OnceCell,
    time::{Instant, sleep, timeout},
};

/// The time for each thing that follows the work of a command.
const TIDY_WITHIN: Duration = Duration::from_secs(1);
/// The pause between two looks of a command that waits.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// What every command needs.
pub struct Context {
    /// The options that every command shares.
    pub global: Global,
    /// The output format: tables or JSON.
    pub out: Out,
    began: parking_lot::Mutex<Instant>,
    connected: OnceCell<(Client, Reach)>,
}

impl Context {
    /// Builds the context from the shared options.
    pub fn new(global: Global) -> Self {
        let (out, began) = (Out::new(global.json), Instant::now().into());
        Self {
            global,
            out,
            began,
            connected: OnceCell::new(),
        }
    }

    /// The options of a client. The author of a change is `--actor`, or else `$USER`.
    pub fn options(&self, reach: &Reach) -> Result<Options, CommandError> {
        let user = || Note::new(&std::env::var("USER").ok()?).ok();
        Ok(Options::default()
            .with_deadline(self.global.deadline())
            .with_change_deadline(self.global.time_limit())
            .with_actor(
                self.global
                    .actor
                    .clone()
                    .or_else(user)
                    .unwrap_or_default()
                    .to_string(),
            )
            .with_credentials(reach.credentials()?))
    }

    /// Connects to the cluster, once.
    ///
    /// # Errors
    /// When no server answers; a retry is safe.
    pub async fn ops(&self) -> Result<Ops, CommandError> {
        let connect = async || {
            let reach = Reach::find(&self.global).await?;
            let is_default = reach.credentials.is_none() && self.global.server.is_empty();
            let rights = || {
                Home::find().require_rights().map_err(|error| {
                    error.and("Or get credentials of your own with `tenure invite user`.")
                })
            };
            match self.connect(&reach).await? {
                Ok(client) => {
                    // A server that listens at all addresses answers at the default one too, and
                    // its refusal would not mention sudo.
                    if is_default
                        && let Err(error) = rights()
                        && is_denied(&client).await
                    {
                        return Err(error);
                    }
                    Ok((client, reach))
                }
                Err(why @ Error::Unreachable { .. }) if is_default => {
                    rights()?;
                    Err(CommandError::from(why).and(&format!(
                        "That is the default address, which was tried because {} has no credentials file. To reach \
                         your cluster, give --credentials or --server, or set TENURE_DIR. To reach `tenure dev`, \
                         set TENURE_CREDENTIALS as it has printed.",
                        Home::find().config.display()
                    )))
                }
                Err(why) => Err(why.into()),
            }
        };
        let is_first = !self.connected.initialized();
        let client = &self.connected.get_or_try_init(connect).await?.0;
        if self.global.stale && is_first {
            let header = client.admin().status(Consistency::ANY_AGE).await?.header;
            output::remark(&match header.age.0 {
                u64::MAX => format!(
                    "Server {} has not been in contact with a quorum since it started, so its data may be of any age. \
                     Run `tenure raft status` to check the servers.",
                    header.server
                ),
                _ => format!(
                    "This answer comes from server {}, whose data is at most {} old.",
                    header.server,
                    header.age.rounded_up()
                ),
            });
        }
        Ok(if self.global.stale {
            client.ops().stale()
        } else {
            client.ops()
        })
    }

    /// A server writes its credentials file before it answers. A command that follows
    /// `tenure server &` would fail in between.
    async fn connect(&self, reach: &Reach) -> Result<Result<Client, Error>, CommandError> {
        let is_named = self.global.credentials.is_some() || !self.global.server.is_empty();
        let is_own = reach.credentials.is_some() && !is_named;
        loop {
            let options = self.options(reach)?.for_any_distance();
            let client = Client::connect(reach.servers.clone(), options).await;
            let has_time = self.began.lock().elapsed() + LOOK_EVERY < self.global.deadline();
            if !(is_own && has_time && matches!(client, Err(Error::Unreachable { .. }))) {
                return Ok(client);
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// Sends a command, and prints that it was carried out.
    ///
    /// # Errors
    /// Rejected, refused, unreachable, or of unknown outcome.
    pub async fn execute(
        &self,
        what: impl ToString,
        command: Command,
    ) -> Result<Exit, CommandError> {
        self.done(&self.ops().await?.execute(what, command).await?)
    }

    /// Prints that a command was carried out.
    ///
    /// # Errors
    /// When stdout cannot be written to.
    pub fn done(&self, done: &DoneView) -> Result<Exit, CommandError> {
        let text = || escape(&done.what);
        self.out.show(done, text).map(|()| Exit::Ok)
    }

    /// Prints that something other than a record has changed.
    ///
    /// # Errors
    /// When stdout cannot be written to.
    pub fn changed(&self, what: &str) -> Result<Exit, CommandError> {
        self.say(what, true)
    }

    /// Prints that the wanted state held already.
    ///
    /// # Errors
    /// When stdout cannot be written to.
    pub fn unchanged(&self, what: &str) -> Result<Exit, CommandError> {
        self.say(what, false)
    }

    /// Ends a removal that has failed to find its target, which is the wanted state.
    ///
    /// # Errors
    /// `why`, if it is any other failure.
    pub fn is_gone(&self, why: CommandError) -> Result<Exit, CommandError> {
        if why.shown.kind != OpsErrorKind::NotFound {
            return Err(why);
        }
        let reason = why.shown.message.trim_end_matches('.');
        self.unchanged(&format!("Nothing changed, because {reason}."))
    }

    fn say(&self, what: &str, changed: bool) -> Result<Exit, CommandError> {
        let shape = serde_json::json!({ "what": what, "changed": changed });
        self.out.show(&shape, || escape(what)).map(|()| Exit::Ok)
    }

    /// Gives the rest of the command its full time, after a wait that had a limit of its own.
    pub fn restart_time_limit(&self) {
        *self.began.lock() = Instant::now();
    }

    /// Pauses before the next look of a command that waits. False when the command's time is up.
    pub async fn looks_again(&self) -> bool {
        let has_time = self.began.lock().elapsed() + LOOK_EVERY < self.global.time_limit();
        if has_time {
            sleep(LOOK_EVERY).await;
        }
        has_time
    }

    /// Removes the client's registration, and renews a person's credentials file if it is due.
    pub async fn finish(&self) {
        let Some((client, reach)) = self.connected.get() else {
            return;
        };
        // The cluster drops old registrations anyway, so a failure does no harm.
        let _closed = timeout(TIDY_WITHIN, client.clone().close()).await;
        // Only the default file is renewed. Any other may have copies, which would stop working.
        let Ok(options) = self.options(reach) else {
            return;
        };
        let options = options.with_connect(TIDY_WITHIN).with_deadline(TIDY_WITHIN);
        // After a failure the old key is still valid, and the next command tries again.
        if reach.credentials == Some(Home::find().credentials())
            && let Ok(client) = Client::new(reach.servers.clone(), options)
            && client.access().renew(false).await == Ok(true)
        {
            output::remark(
                "The key in your credentials file was due for renewal, and has been replaced.",
            );
        }
    }
}

/// Whether the servers refuse this client for its identity, or for the lack of one.
async fn is_denied(client: &Client) -> bool {
    let answer = client.admin().status(Consistency::ANY_AGE).await;
    matches!(answer, Err(Error::Refused { denied, .. }) if denied.is_some())
}
