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

/// `pre-receive` sees every ref of the push, also those that git has refused. `proc-receive` only
/// connects git with this process, through file descriptor 3.
const HOOKS: [(&str, &str); 2] = [
    (
        "pre-receive",
        "#!/bin/sh\n\
         [ -n \"$TENURE_PRE_RECEIVE\" ] || exec cat >commands\n\
         cat >commands && exec timeout -k 5 60 \"$TENURE_PRE_RECEIVE\" <commands 3<&-\n",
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

/// The operator's programs. Each gets the input and the environment of Git's hook of that name.
#[derive(Debug, Clone, Default)]
pub(crate) struct OperatorHooks {
    pub(crate) pre_receive: Option<PathBuf>,
    pub(crate) post_receive: Option<PathBuf>,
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
        command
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

    /// A program that runs in the scratch repository, with the environment of a hook.
    fn program(&self, name: &str) -> Command {
        let git = git(&self.scratch, &[]);
        let mut command = Command::new(name);
        command.env_clear().envs(
            git.get_envs()
                .filter_map(|(key, value)| Some((key, value?))),
        );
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

    /// Tells the operator's program of a push that has made this version.
    pub(crate) fn announce(&self, changes: &[RefChange], version: u64) -> Result<(), Error> {
        let Some(program) = &self.operator_hooks.post_receive else {
            return Ok(());
        };
        let (deleted, updated): (Vec<_>, Vec<_>) =
            changes.iter().partition(|change| change.new == super::ZERO);
        for part in [deleted, updated] {
            let updates = part
                .iter()
                .map(|change| format!("update {} {}\n", change.name, change.new))
                .collect();
            run(
                git(
                    &self.scratch,
                    &["-c", "core.fsync=none", "update-ref", "--stdin"],
                ),
                updates,
                ErrorKind::Unavailable,
            )?;
        }
        let mut command = self.program("timeout");
        command
            .args(["-k", "5", "60"])
            .arg(program)
            .env("TENURE_VERSION", version.to_string());
        let status = command
            .stdin(File::open(self.scratch.join("commands"))?)
            .stdout(Stdio::null())
            .status()?;
        if status.success() {
            return Ok(());
        }
        Err(ErrorKind::Unavailable.error(format!("{} has failed ({status})", program.display())))
    }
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
