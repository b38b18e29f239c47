//! Runs `git receive-pack` on a scratch repository, and decides about the push in its
//! `proc-receive` hook, as Praefect and Spokes decide in theirs. Git has then read the wire and
//! checked the objects, but has changed no ref. See githooks(5).
//!
//! Tenure therefore never parses a push. The scratch repository borrows the objects of this storage
//! node's copy, and the hook hands the changes to the storage node, which writes them through its
//! gateway.
//!
//! Every function here blocks.

use super::{Exchange, PACKS, RefChange, forward, git, run};
use crate::{Error, ErrorKind, disk::names, error::at};
use rustix::process::{Pid, Signal, kill_process_group};
use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, BufRead, BufReader, Read, Write},
    os::{
        fd::OwnedFd,
        unix::{
            fs::{FileExt, PermissionsExt},
            net::UnixStream,
            process::CommandExt,
        },
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
};
use tenure_core::copies::ItemName;

/// `pre-receive` sees every ref of the push, also those that git has refused. It takes Tenure's own
/// restrictions off the operator's program. `proc-receive` only connects git with this process,
/// through file descriptor 3.
const HOOKS: [(&str, &str); 2] = [
    (
        "pre-receive",
        "#!/bin/sh\n\
         [ -n \"$TENURE_PRE_RECEIVE\" ] || exec cat >commands\n\
         cat >commands || exit\n\
         unset GIT_ALLOW_PROTOCOL GIT_CONFIG_GLOBAL GIT_CONFIG_NOSYSTEM GIT_CONFIG_PARAMETERS\n\
         timeout -k 5 60 \"$TENURE_PRE_RECEIVE\" <commands 3<&-\n\
         code=$?\n\
         printf %s $code >pre-receive-code\n\
         exit $code\n",
    ),
    ("proc-receive", "#!/bin/sh\ncat <&3 &\nexec cat >&3\n"),
];
/// Moves the socket from stderr to file descriptor 3. Git keeps a client's list of refs in memory,
/// so that gets a limit.
const LAUNCH: &str = r#"exec 3<&2 2>errors; ulimit -d 4194304; exec "$0" "$@""#;

/// The depth of directories up to which a client with Git's defaults can use a repository.
const USUAL_DEPTH: &str = "core.maxTreeDepth=2048";
/// A pack with fewer objects adds too little depth to be worth a check.
const DEPTH_CHECKED_FROM: u32 = 32;

const SETTINGS: [&str; 8] = [
    USUAL_DEPTH,
    "receive.procReceiveRefs=refs",
    "receive.fsckObjects=true",
    // The storage nodes get the pack as it is, and each syncs its own copy.
    "receive.unpackLimit=1",
    "core.fsync=none",
    "pack.writeReverseIndex=false",
    "receive.autogc=false",
    "core.alternateRefsCommand=true",
];
/// Oddities that old versions of git have left in many histories, and that harm no client.
const HARMLESS: [&str; 11] = [
    "badDate",
    "badDateOverflow",
    "badEmail",
    "badName",
    "badTimezone",
    "missingEmail",
    "missingNameBeforeEmail",
    "missingSpaceBeforeDate",
    "missingSpaceBeforeEmail",
    "zeroPaddedDate",
    "zeroPaddedFilemode",
];

/// The attribute in which a storage node lists the kinds of its operator's hooks.
pub(crate) const HOOKS_ATTRIBUTE: &str = "hooks";

/// The operator's programs. Each gets the input and the environment of Git's hook of that name.
#[derive(Debug, Clone, Default)]
pub(crate) struct OperatorHooks {
    pub(crate) pre_receive: Option<PathBuf>,
    pub(crate) post_receive: Option<PathBuf>,
}

impl OperatorHooks {
    /// The programs that are set, each with the name of its setting.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&'static str, &Path)> {
        let both = [
            ("pre_receive", &self.pre_receive),
            ("post_receive", &self.post_receive),
        ];
        both.into_iter()
            .filter_map(|(key, path)| Some((key, path.as_deref()?)))
    }
}

pub(crate) fn is_executable(path: &Path) -> bool {
    path.is_file() && rustix::fs::access(path, rustix::fs::Access::EXEC_OK).is_ok()
}

/// What an exit code of `timeout` says about its program. None if the program has chosen the code.
fn accident(code: i32) -> Option<&'static str> {
    match code {
        124 | 137 => Some("was stopped after 60 s, or killed"),
        125..=127 => Some("cannot be started, or does not find a command"),
        _ => None,
    }
}

/// One call of `git receive-pack`.
pub(crate) struct ReceivePack {
    /// A repository with the refs of the real one, whose objects it borrows.
    pub(crate) scratch: PathBuf,
    /// The directory of [`install_hooks`].
    pub(crate) own_hooks: PathBuf,
    pub(crate) operator_hooks: OperatorHooks,
    pub(crate) name: ItemName,
    pub(crate) by: String,
}

/// Writes Tenure's hooks into a directory, unless they are there.
pub(crate) fn install_hooks(directory: &Path) -> Result<(), Error> {
    for (name, script) in HOOKS {
        let path = directory.join(name);
        let can_run = || rustix::fs::access(&path, rustix::fs::Access::EXEC_OK).is_ok();
        if can_run() && fs::read(&path).is_ok_and(|content| content == script.as_bytes()) {
            continue;
        }
        let new = directory.join("new");
        fs::create_dir_all(directory)
            .and_then(|()| fs::write(&new, script))
            .and_then(|()| fs::set_permissions(&new, fs::Permissions::from_mode(0o755)))
            .and_then(|()| fs::rename(&new, &path))
            .map_err(at(&path))?;
        if !can_run() {
            return Err(ErrorKind::Unavailable.error(format!(
                "git cannot run the hook {}. Mount that disk without the option noexec",
                path.display()
            )));
        }
    }
    Ok(())
}

impl ReceivePack {
    fn command(&self, exchange: Exchange) -> Command {
        let mut receive = git(&self.scratch, &[]);
        let settings = SETTINGS.map(str::to_owned).into_iter();
        let settings = settings
            .chain(HARMLESS.map(|check| format!("receive.fsck.{check}=ignore")))
            .chain([format!("core.hooksPath={}", self.own_hooks.display())]);
        for setting in settings {
            receive.arg("-c").arg(setting);
        }
        receive
            .arg("receive-pack")
            .args(exchange.options())
            .arg(&self.scratch);
        let mut command = self.program("/bin/sh");
        let restrictions = receive.get_envs();
        command
            .envs(restrictions.filter_map(|(key, value)| Some((key, value?))))
            // The operator's program needs `HOME`, but git must not read the settings there.
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .args(["-c", LAUNCH])
            .arg(receive.get_program())
            .args(receive.get_args());
        command.envs(
            self.operator_hooks
                .pre_receive
                .iter()
                .map(|hook| ("TENURE_PRE_RECEIVE", hook)),
        );
        command
    }

    /// A program that runs in the scratch repository, with the environment of a hook. That is the
    /// agent's own, except for what is meant for git, Tenure or the service manager.
    fn program(&self, name: &str) -> Command {
        let is_passed = |(key, _): &(OsString, OsString)| {
            let key = key.to_string_lossy();
            let own = ["GIT_", "TENURE_", "NOTIFY_SOCKET", "WATCHDOG_", "LISTEN_"];
            key.starts_with("GIT_SSH") || !own.iter().any(|prefix| key.starts_with(prefix))
        };
        let mut command = Command::new(name);
        command
            .env_clear()
            .envs(std::env::vars_os().filter(is_passed))
            .env("GIT_DIR", &self.scratch);
        command
            .env("TENURE_REPOSITORY", self.name.as_str())
            .env("TENURE_USER", &self.by);
        command.current_dir(&self.scratch).process_group(0);
        command
    }

    /// Connects a client with git. `decide` gets the changes and the pack of a push that git has
    /// found in order, and the client gets its result.
    pub(crate) fn serve(
        &self,
        exchange: Exchange,
        input: impl BufRead + Send + 'static,
        output: &mut dyn Write,
        decide: impl FnOnce(&[RefChange], Option<File>) -> Result<(), Error> + Send,
    ) -> Result<(), Error> {
        let (hook, gits_end) = UnixStream::pair()?;
        let mut child = self
            .command(exchange)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(OwnedFd::from(gits_end))
            .spawn()?;
        let (group, pipes) = (
            Pid::from_child(&child),
            child.stdin.take().zip(child.stdout.take()),
        );
        let relayed = thread::scope(|scope| {
            let relay = || {
                let (mut stdin, stdout) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
                // Nobody waits for this thread: a client may keep its end open after git has ended.
                thread::Builder::new()
                    .spawn(move || forward(&mut exchange.decode(input), &mut stdin))?;
                thread::Builder::new()
                    .spawn_scoped(scope, move || self.answer_hook(&hook, decide))?;
                forward(&mut BufReader::new(stdout), output)
            };
            relay().inspect_err(|_| {
                let _has_ended = kill_process_group(group, Signal::KILL);
            })
        });
        let status = child.wait()?;
        relayed?;
        if status.success() {
            return Ok(());
        }
        let mut errors = Vec::new();
        File::open(self.scratch.join("errors"))?
            .take(500)
            .read_to_end(&mut errors)?;
        Err(ErrorKind::Invalid.error(format!(
            "git has refused the request ({})",
            String::from_utf8_lossy(&errors).trim_end()
        )))
    }

    /// Plays the hook `proc-receive`. Ends with an error if git never calls it.
    fn answer_hook(
        &self,
        mut hook: &UnixStream,
        decide: impl FnOnce(&[RefChange], Option<File>) -> Result<(), Error>,
    ) -> io::Result<()> {
        let mut from_git = BufReader::new(hook);
        read_section(&mut from_git)?;
        hook.write_all(&section([b"version=1".to_vec()]))?;
        let commands = read_section(&mut from_git)?;
        let outcome = self.changes(&commands).and_then(|changes| {
            let pack = self.pack()?;
            self.check_depth(&changes, pack.as_ref())?;
            decide(&changes, pack)
        });
        let refusal = outcome.err().map(|why| why.to_string().replace('\n', " "));
        let report = commands.iter().map(|command| {
            let name = command
                .splitn(3, |byte| *byte == b' ')
                .last()
                .unwrap_or_default();
            match &refusal {
                None => [b"ok ", name].concat(),
                Some(why) => [b"ng ", name, b" ", why.as_bytes()].concat(),
            }
        });
        hook.write_all(&section(report))
    }

    fn changes(&self, commands: &[Vec<u8>]) -> Result<Vec<RefChange>, Error> {
        let requested = BufReader::new(File::open(self.scratch.join("commands"))?)
            .split(b'\n')
            .map_while(Result::ok)
            .count();
        if requested != commands.len() {
            return Err(ErrorKind::Invalid
                .error("another ref was refused, and a push applies only as a whole"));
        }
        commands
            .iter()
            .map(|command| RefChange::parse(command))
            .collect()
    }

    /// Git measures only the new trees of a push, which may have old ones below them.
    fn check_depth(&self, changes: &[RefChange], pack: Option<&File>) -> Result<(), Error> {
        let mut objects = [0; 4];
        pack.map(|pack| pack.read_exact_at(&mut objects, 8))
            .transpose()?;
        if u32::from_be_bytes(objects) < DEPTH_CHECKED_FROM {
            return Ok(());
        }
        let tips: String = changes
            .iter()
            .filter(|change| change.new != super::ZERO)
            .map(|change| format!("{}\n", change.new))
            .collect();
        let commits = run(
            git(&self.scratch, &["rev-list", "--stdin", "--not", "--all"]),
            tips.clone(),
            ErrorKind::Invalid,
        )?;
        let walk = git(
            &self.scratch,
            &[
                "-c",
                USUAL_DEPTH,
                "rev-list",
                "--no-walk",
                "--objects",
                "--quiet",
                "--stdin",
            ],
        );
        run(
            walk,
            tips + &String::from_utf8_lossy(&commits),
            ErrorKind::Invalid,
        )
        .map(drop)
    }

    /// None if the push has brought no objects.
    fn pack(&self) -> Result<Option<File>, Error> {
        let directory = self.scratch.join(PACKS);
        let name = names(&directory)?
            .into_iter()
            .find(|name| name.ends_with(".pack"));
        Ok(name
            .map(|name| File::open(directory.join(name)))
            .transpose()?)
    }

    /// Whether the operator's `pre_receive` has worked, which it also has if it has refused the
    /// push. None if it has not run.
    pub(crate) fn pre_receive_outcome(&self) -> Option<Result<(), Error>> {
        let code = fs::read_to_string(self.scratch.join("pre-receive-code")).ok()?;
        let accident = accident(code.parse().ok()?);
        Some(accident.map_or(Ok(()), |what| {
            Err(ErrorKind::Unavailable.error(format!("it {what}")))
        }))
    }

    /// Runs the operator's `post_receive` on the refs that the scratch repository has.
    pub(crate) fn post_receive(&self, version: u64, run: HookRun) -> Result<(), Error> {
        let Some(program) = &self.operator_hooks.post_receive else {
            return Ok(());
        };
        let input = match run {
            HookRun::ForPush => File::open(self.scratch.join("commands"))?.into(),
            HookRun::ForNewerRefs => Stdio::null(),
        };
        let errors = self.scratch.join("errors");
        let status = self
            .program("timeout")
            .args(["-k", "5", "60"])
            .arg(program)
            .env("TENURE_VERSION", version.to_string())
            .stdin(input)
            .stdout(Stdio::null())
            .stderr(File::create(&errors)?)
            .status()?;
        if status.success() {
            return Ok(());
        }
        let mut output = Vec::new();
        File::open(errors)?.take(1_000).read_to_end(&mut output)?;
        let output = String::from_utf8_lossy(&output);
        tracing::warn!(repository = %self.name, version, %status, %output, "the `post_receive` program has failed");
        // Every reader of the health would see the output, which may have a secret.
        let what = status.code().and_then(accident).map(str::to_owned);
        let what = what.unwrap_or_else(|| format!("has failed ({status})"));
        Err(ErrorKind::Unavailable.error(format!("it {what}")))
    }
}

/// Why `post_receive` runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HookRun {
    /// It gets the changes of the push as its input.
    ForPush,
    /// The refs have changed while it ran. It gets no input.
    ForNewerRefs,
}

/// Reads the lines that git sends to a hook, up to a flush packet.
fn read_section(input: &mut dyn Read) -> io::Result<Vec<Vec<u8>>> {
    let mut lines = Vec::new();
    loop {
        let mut digits = [0; 4];
        input.read_exact(&mut digits)?;
        let length = usize::from_str_radix(&String::from_utf8_lossy(&digits), 16)
            .map_err(io::Error::other)?;
        let Some(rest) = length.checked_sub(digits.len()) else {
            return Ok(lines);
        };
        let mut line = vec![0; rest];
        input.read_exact(&mut line)?;
        lines.push(line);
    }
}

fn section(lines: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    const LINE_BYTES_MAX: usize = 65_000;
    let mut bytes = Vec::new();
    for mut line in lines {
        line.truncate(LINE_BYTES_MAX);
        bytes.extend(format!("{:04x}", line.len() + 4).bytes());
        bytes.extend(line);
    }
    bytes.extend(b"0000");
    bytes
}
