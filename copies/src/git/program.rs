//! The calls of `git`, and the files of a bare repository. Every function here blocks.

use super::{
    ProtocolVersion,
    refs::{BRANCHES, Refs, is_id},
};
use crate::{
    Error, ErrorKind,
    disk::{FoundPath, make_directory, names, sync, write_durably},
    error::at,
    item::OWN_DIRECTORY,
    stream::CHUNK,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    fs,
    io::{self, BufRead, BufReader, Cursor, Read, Write},
    path::Path,
    process::{ChildStderr, Command, Stdio},
    thread,
};

/// Each push adds a pack. With more than this many, the small ones are merged.
const PACKS_MAX: usize = 24;
const PACKS: &str = "objects/pack";

/// How `git upload-pack` talks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum UploadPackMode {
    /// The first request over HTTP.
    Advertise,
    /// A later request over HTTP.
    Request,
    /// A whole conversation over SSH.
    Session,
}

/// Whether a search for repositories also looks inside those that it finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Nested {
    Include,
    Skip,
}

/// What `git` has printed on stderr.
#[derive(Default)]
struct Stderr {
    /// The first lines that are no remarks, joined by spaces.
    errors: String,
    has_remarks: bool,
}

impl Stderr {
    const LENGTH_MAX: usize = 500;

    fn read(pipe: ChildStderr, is_remark: fn(&str) -> bool) -> Self {
        let mut stderr = Self::default();
        for line in BufReader::new(pipe).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line);
            if is_remark(&line) {
                stderr.has_remarks = true;
            } else if stderr.errors.len() < Self::LENGTH_MAX {
                stderr.errors.extend(line.chars().take(Self::LENGTH_MAX));
                stderr.errors.push(' ');
            }
        }
        stderr
    }

    /// Git has no exit code for a full disk, so only its words tell. They are English, because it runs without a locale.
    fn reports_full_disk(&self) -> bool {
        self.errors.contains("No space left") || self.errors.contains("quota exceeded")
    }
}

fn no_remarks(_line: &str) -> bool {
    false
}

/// A call that no setting of this machine changes.
fn git(repository: &Path, words: &[&str]) -> Command {
    // With a bare name and a changed environment, the standard library would fork the whole agent for each call.
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path)
        .map(|it| it.join("git"))
        .find(|it| it.is_file());
    let mut command = Command::new(found.unwrap_or_else(|| "git".into()));
    command.env_clear().env("PATH", path);
    command.env("GIT_DIR", repository).envs([
        ("GIT_CONFIG_NOSYSTEM", "1"),
        ("GIT_NO_REPLACE_OBJECTS", "1"),
    ]);
    command
        .args(["-c", "core.fsync=all", "-c", "safe.directory=*"])
        .args(words);
    command
}

/// Runs `git`. If it ends with an error, the result has the kind `failure` and git's own words. Lines for which
/// `is_remark` holds are no errors.
fn run_with(
    mut command: Command,
    mut input: impl BufRead + Send + 'static,
    output: &mut dyn Write,
    failure: ErrorKind,
    is_remark: fn(&str) -> bool,
) -> Result<(), Error> {
    let spawned = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut child = spawned.map_err(|source| {
        ErrorKind::Unavailable
            .caused_by(source)
            .reword(|why| format!("git cannot be started: {why}"))
    })?;
    let no_pipe = || {
        ErrorKind::Unavailable.error("git was started, but its input and output are not connected")
    };
    let mut stdin = child.stdin.take().ok_or_else(no_pipe)?;
    let stdout = child.stdout.take().ok_or_else(no_pipe)?;
    let stderr = child.stderr.take().ok_or_else(no_pipe)?;
    // Nobody waits for this thread: a caller may keep its end open after git has ended.
    thread::Builder::new().spawn(move || forward(&mut input, &mut stdin))?;
    let stderr_reader = thread::Builder::new().spawn(move || Stderr::read(stderr, is_remark))?;
    let copied = forward(&mut BufReader::with_capacity(CHUNK / 8, stdout), output);
    if copied.is_err() {
        child.kill()?;
    }
    let status = child.wait()?;
    copied?;
    let stderr = stderr_reader.join().unwrap_or_default();
    match status.code() {
        Some(0) => Ok(()),
        Some(1..128) if stderr.errors.is_empty() && stderr.has_remarks => Ok(()),
        Some(_) if stderr.reports_full_disk() => {
            Err(io::Error::from(io::ErrorKind::StorageFull).into())
        }
        Some(_) => Err(failure.error(format!("git failed ({})", stderr.errors.trim_end()))),
        None => Err(ErrorKind::Unavailable.error(format!("git was terminated ({status})"))),
    }
}

/// Unlike [`io::copy`], this never holds bytes back while it waits for more.
pub(crate) fn forward(from: &mut dyn BufRead, to: &mut dyn Write) -> io::Result<()> {
    loop {
        let chunk = from.fill_buf()?;
        if chunk.is_empty() {
            return Ok(());
        }
        to.write_all(chunk)?;
        let count = chunk.len();
        from.consume(count);
    }
}

fn run(command: Command, input: String, failure: ErrorKind) -> Result<Vec<u8>, Error> {
    let mut output = Vec::new();
    run_with(
        command,
        Cursor::new(input),
        &mut output,
        failure,
        no_remarks,
    )?;
    Ok(output)
}

/// Fails unless a `git` with durable writes is installed.
pub(crate) fn check_version() -> Result<(), Error> {
    let command = git(Path::new("."), &["version"]);
    let output = run(command, String::new(), ErrorKind::Unavailable)?;
    let version = String::from_utf8_lossy(&output);
    let numbers = version
        .split([' ', '.'])
        .filter_map(|it| it.trim().parse::<u32>().ok());
    if numbers.take(2).lt([2, 36]) {
        return Err(ErrorKind::Unavailable.error(format!(
            "{} is too old to sync its writes to disk. Install git 2.36 or later",
            version.trim()
        )));
    }
    Ok(())
}

const SKELETON: [(&str, &str); 2] = [
    (
        "config",
        "[core]\n\trepositoryformatversion = 0\n\tbare = true\n",
    ),
    ("HEAD", "ref: refs/heads/main\n"),
];

/// Makes an empty bare repository, durably.
pub(crate) fn create(repository: &Path) -> Result<(), Error> {
    make_directory(&repository.join(PACKS))?;
    for (name, text) in SKELETON {
        write_durably(&repository.join(name), text.as_bytes())?;
    }
    make_directory(&repository.join("refs"))
}

/// Makes the directory of a write a repository that sees the objects of `base`. What it receives stays apart from those.
pub(crate) fn prepare(work: &Path, base: Option<&Path>) -> Result<(), Error> {
    for directory in [PACKS, "objects/info", "refs"] {
        fs::create_dir_all(work.join(directory))?;
    }
    for (name, text) in SKELETON {
        fs::write(work.join(name), text)?;
    }
    let alternates = base.map(|it| format!("{}/objects\n", it.display()));
    fs::write(
        work.join("objects/info/alternates"),
        alternates.unwrap_or_default(),
    )?;
    Ok(())
}

/// Stores a pack durably. Git computes the id of each object, so it notices every damage.
pub(crate) fn index_pack(
    work: &Path,
    mut pack: impl BufRead + Send + 'static,
) -> Result<(), Error> {
    let mut head = Vec::new();
    pack.by_ref().take(12).read_to_end(&mut head)?;
    // A push that only deletes has no pack. One that only moves refs has a pack without objects.
    if head.is_empty() || head == b"PACK\0\0\0\x02\0\0\0\0" {
        io::copy(&mut pack.take(32), &mut io::sink())?;
        return Ok(());
    }
    let command = git(
        work,
        &[
            "-c",
            "pack.writeReverseIndex=false",
            "index-pack",
            "--stdin",
            "--fix-thin",
        ],
    );
    let stored = run_with(
        command,
        Cursor::new(head).chain(pack),
        &mut io::sink(),
        ErrorKind::Invalid,
        no_remarks,
    );
    stored.map_err(|error| error.reword(|why| format!("the pack cannot be stored; {why}")))
}

/// Checks that the repository has all that the new refs lead to, and that each branch is a commit.
pub(crate) fn check(work: &Path, before: Option<&Refs>, after: &Refs) -> Result<(), Error> {
    let is_new =
        |(name, id): &(&String, &String)| before.and_then(|it| it.all.get(*name)) != Some(*id);
    let new = Vec::from_iter(after.all.iter().filter(is_new));
    if new.is_empty() {
        return Ok(());
    }
    let tips: String = new.iter().map(|(_, id)| format!("{id}\n")).collect();
    let kinds = run(
        git(work, &["cat-file", "--batch-check=%(objecttype)"]),
        tips.clone(),
        ErrorKind::Invalid,
    )?;
    for ((name, id), kind) in new.iter().zip(String::from_utf8_lossy(&kinds).lines()) {
        if name.starts_with(BRANCHES) && kind != "commit" {
            return Err(ErrorKind::Invalid.error(format!(
                "the branch {name} cannot point to {id}, which is not a commit in the push or in the repository. \
                 Push a commit instead"
            )));
        }
    }
    let known = BTreeSet::from_iter(before.iter().flat_map(|it| it.all.values()));
    let mut revisions = tips;
    for id in known {
        revisions.push_str(&format!("^{id}\n"));
    }
    let rev_list = git(work, &["rev-list", "--objects", "--stdin", "--quiet"]);
    run(rev_list, revisions, ErrorKind::Invalid).map_err(|error| {
        error.reword(|why| {
            format!("objects are missing, as when you push from a shallow clone; {why}. Push from a complete clone")
        })
    })?;
    Ok(())
}

/// Adds the packs of a write to a repository, durably.
pub(crate) fn link_packs(work: &Path, repository: &Path) -> Result<(), Error> {
    let (from, to) = (work.join(PACKS), repository.join(PACKS));
    let mut all = names(&from)?;
    // Git uses a pack once it sees the index. So the index comes last.
    all.sort_by_key(|it| it.ends_with(".idx"));
    for name in all.iter().filter(|it| it.starts_with("pack-")) {
        match fs::hard_link(from.join(name), to.join(name)) {
            Err(why) if why.kind() != io::ErrorKind::AlreadyExists => return Err(at(&to)(why)),
            Ok(()) | Err(_) => {}
        }
    }
    sync(&to)
}

/// Fails if a ref has a file of its own. Tenure writes none, and it would hide the packed one.
pub(crate) fn check_loose_refs(repository: &Path) -> Result<(), Error> {
    let mut directories = vec![repository.join("refs")];
    while let Some(directory) = directories.pop() {
        if !directory.is_dir() {
            return Err(ErrorKind::Damaged.error(format!(
                "{} was changed directly on the disk, bypassing Tenure",
                directory.display()
            )));
        }
        for name in names(&directory)? {
            if !name.ends_with(".lock") {
                directories.push(directory.join(name));
            }
        }
    }
    Ok(())
}

/// Gives a repository these packed refs, in one step. They are derived from a durable file, so nothing is synced.
pub(crate) fn set_refs(repository: &Path, refs: &Refs) -> Result<(), Error> {
    let packed = format!("# pack-refs with: sorted \n{}", refs.lines());
    for (name, text) in [
        ("packed-refs", packed),
        ("HEAD", format!("ref: {}\n", refs.head)),
    ] {
        let path = repository.join(name);
        let new = repository.join("tenure.new");
        if !fs::read(&path).is_ok_and(|it| it == text.as_bytes()) {
            fs::write(&new, text)
                .and_then(|()| fs::rename(&new, &path))
                .map_err(at(&path))?;
        }
    }
    Ok(())
}

/// The refs as git sees them.
pub(crate) fn read_refs(repository: &Path) -> Result<Refs, Error> {
    let head = run(
        git(repository, &["symbolic-ref", "HEAD"]),
        String::new(),
        ErrorKind::Invalid,
    );
    let head = head.unwrap_or_else(|_| format!("{BRANCHES}main\n").into_bytes());
    let list = git(
        repository,
        &["for-each-ref", "--format=%(objectname) %(refname)"],
    );
    // Git leaves a broken ref out with a mere warning. `show-ref` fails on it.
    let shown = run(
        git(repository, &["show-ref"]),
        String::new(),
        ErrorKind::Invalid,
    );
    let list = run(list, String::new(), ErrorKind::Invalid)?;
    if !list.is_empty() {
        shown?;
    }
    Refs::parse(&[b"ref: ".to_vec(), head, list].concat())
}

pub(crate) fn pack_refs(repository: &Path) -> Result<(), Error> {
    run(
        git(repository, &["pack-refs", "--all"]),
        String::new(),
        ErrorKind::Damaged,
    )
    .map(drop)
}

/// Reads every object. An old commit with an odd date or address is the same on all storage nodes, so it is no damage.
pub(crate) fn fsck(repository: &Path) -> Result<(), Error> {
    let is_remark = |line: &str| {
        ["error in ", "warning", "notice"]
            .iter()
            .any(|it| line.starts_with(it))
    };
    let command = git(repository, &["fsck", "--no-dangling", "--no-progress"]);
    let mut missing = Vec::new();
    let checked = run_with(
        command,
        io::empty(),
        &mut missing,
        ErrorKind::Damaged,
        is_remark,
    );
    match String::from_utf8_lossy(&missing).lines().next() {
        Some(line) => Err(ErrorKind::Damaged.error(format!("`git fsck` found damage ({line})"))),
        None => checked,
    }
}

/// Writes a pack. `tips` has a line for each wanted object, and one with `^` for each that the receiver has.
pub(crate) fn pack(repository: &Path, tips: &str, output: &mut dyn Write) -> Result<(), Error> {
    let mut revisions = String::new();
    let mut receiver_has = String::new();
    for line in tips.lines() {
        if is_id(line) {
            revisions.push_str(&format!("{line}\n"));
        } else if let Some(id) = line.strip_prefix('^')
            && is_id(id)
        {
            receiver_has.push_str(&format!("{id}\n"));
        }
    }
    // Only objects that this repository has too can be left out.
    let cat_file = git(repository, &["cat-file", "--batch-check=%(objectname)"]);
    let both_have = run(cat_file, receiver_has, ErrorKind::Damaged)?;
    for id in String::from_utf8_lossy(&both_have)
        .lines()
        .filter(|it| is_id(it))
    {
        revisions.push_str(&format!("^{id}\n"));
    }
    let command = git(
        repository,
        &[
            "pack-objects",
            "--revs",
            "--stdout",
            "--delta-base-offset",
            "--quiet",
        ],
    );
    run_with(
        command,
        Cursor::new(revisions),
        output,
        ErrorKind::Damaged,
        no_remarks,
    )
}

pub(crate) fn upload_pack(
    repository: &Path,
    mode: UploadPackMode,
    protocol: ProtocolVersion,
    input: impl BufRead + Send + 'static,
    output: &mut dyn Write,
) -> Result<(), Error> {
    // Over HTTP, another storage node may have advertised a tip that a push has replaced since.
    let settings = [
        "-c",
        "uploadpack.allowAnySHA1InWant=true",
        "-c",
        "uploadpack.allowFilter=true",
    ];
    let mut command = git(repository, &settings);
    command.args(["upload-pack", "--strict"]).args(match mode {
        UploadPackMode::Advertise => &["--stateless-rpc", "--advertise-refs"][..],
        UploadPackMode::Request => &["--stateless-rpc"],
        UploadPackMode::Session => &[],
    });
    command.arg(repository);
    if protocol == ProtocolVersion::V2 {
        command.env("GIT_PROTOCOL", "version=2");
    }
    run_with(command, input, output, ErrorKind::Unavailable, no_remarks)
}

/// Merges small packs, if there are many. It deletes no object.
pub(crate) fn repack(repository: &Path) -> Result<(), Error> {
    let files = names(&repository.join(PACKS))?;
    let packs = files.iter().filter(|it| it.ends_with(".pack")).count();
    if packs <= PACKS_MAX {
        return Ok(());
    }
    let command = git(
        repository,
        &[
            "repack",
            "-d",
            "-n",
            "-q",
            "--geometric=2",
            "--no-write-bitmap-index",
        ],
    );
    run(command, String::new(), ErrorKind::Unavailable).map(drop)
}

/// The bytes of all packs.
pub(crate) fn size(repository: &Path) -> Result<u64, Error> {
    let directory = repository.join(PACKS);
    let all = names(&directory)?.into_iter();
    Ok(all
        .flat_map(|it| fs::metadata(directory.join(it)))
        .map(|it| it.len())
        .sum())
}

/// The repositories below a directory, bare or not.
pub(crate) fn repositories(top: &Path, nested: Nested) -> Result<Vec<FoundPath>, Error> {
    let is_bare = |it: &Path| it.join("HEAD").is_file() && it.join("objects").is_dir();
    let mut found = Vec::new();
    let mut to_visit = names(top)?;
    while let Some(name) = to_visit.pop() {
        let path = top.join(&name);
        let inner = path.join(".git");
        let is_repository =
            inner.exists() || is_bare(&path) || (name.ends_with(".git") && path.is_dir());
        let is_directory =
            name != OWN_DIRECTORY && name != "lost+found" && path.is_dir() && !path.is_symlink();
        if is_directory && (nested == Nested::Include || !is_repository) {
            let inside = names(&path)?.into_iter().filter(|it| it != ".git");
            to_visit.extend(inside.map(|it| format!("{name}/{it}")));
        }
        if is_repository {
            let source = if inner.exists() { inner } else { path };
            found.push(FoundPath {
                relative_path: name,
                source,
            });
        }
    }
    Ok(found)
}
