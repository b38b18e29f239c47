//! The calls of `git`, and the files of a bare repository. Every function here blocks.

use super::refs::{BRANCHES, Refs, is_id};
use super::{Exchange, ProtocolVersion};
use crate::{
    Error, ErrorKind,
    disk::{FoundPath, make_directory, names, sync, write_durably},
    error::{at, unreadable},
    item::OWN_DIRECTORY,
    stream::CHUNK,
};
use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Cursor, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{ChildStderr, Command, Stdio};
use std::{fs, thread};

/// Each push adds a pack. With more than this many, the small ones are merged.
const PACKS_MAX: usize = 24;
pub(super) const PACKS: &str = "objects/pack";
/// Several pushes can nest directories more deeply than git accepts in one. Such a repository must
/// still be read and copied.
const DEEP_TREES: &str = "core.maxTreeDepth=16384";
/// The largest request of a fetch.
const WANTS_BYTES_MAX: u64 = 32 << 20;

/// Git has no exit codes for the troubles of its machine, so only its words tell. They are English,
/// because it runs without a locale.
const FULL_DISK: [&str; 2] = ["No space left", "quota exceeded"];
const MACHINE_ERRORS: [&str; 8] = [
    "Too many open files",
    "Cannot allocate memory",
    "ut of memory",
    "Resource temporarily unavailable",
    "Permission denied",
    "Read-only file system",
    "mmap failed",
    "error while loading shared libraries",
];

/// Whether a search for repositories also looks inside those that it finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Nested {
    Include,
    Skip,
}

/// What `git` has printed on stderr.
#[derive(Default)]
struct Stderr {
    /// The first lines, joined by spaces.
    errors: String,
    /// Set if the machine has failed, whatever else git concludes from that.
    machine_error: Option<ErrorKind>,
}

impl Stderr {
    const LENGTH_MAX: usize = 500;

    fn read(pipe: ChildStderr) -> Self {
        let mut stderr = Self::default();
        for line in BufReader::new(pipe).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line);
            if FULL_DISK.iter().any(|phrase| line.contains(phrase)) {
                stderr.machine_error = Some(ErrorKind::Full);
            } else if MACHINE_ERRORS.iter().any(|phrase| line.contains(phrase)) {
                stderr.machine_error.get_or_insert(ErrorKind::Unavailable);
            }
            if stderr.errors.len() < Self::LENGTH_MAX {
                stderr.errors.extend(line.chars().take(Self::LENGTH_MAX));
                stderr.errors.push(' ');
            }
        }
        stderr
    }
}

/// A call that no setting of this machine changes, and that starts no program which a repository
/// names.
pub(super) fn git(repository: &Path, words: &[&str]) -> Command {
    // With a bare name and a changed environment, the standard library would fork the whole agent
    // for each call.
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut command = Command::new(which::which("git").unwrap_or_else(|_| "git".into()));
    command.env_clear().env("PATH", path);
    command.env("GIT_DIR", repository).envs([
        ("GIT_CONFIG_NOSYSTEM", "1"),
        ("GIT_NO_REPLACE_OBJECTS", "1"),
        ("GIT_NO_LAZY_FETCH", "1"),
        ("GIT_ALLOW_PROTOCOL", ""),
    ]);
    // No check covers the commit graph or the multi-pack index that a `git gc` may leave, so they
    // are not used.
    for setting in [
        "core.fsync=all",
        "core.hooksPath=/dev/null",
        "core.fsmonitor=false",
        "core.commitGraph=false",
        "core.multiPackIndex=false",
        DEEP_TREES,
    ] {
        command.args(["-c", setting]);
    }
    command.args(words);
    command
}

/// Runs `git`. If it ends with an error that is not its machine's, the result has the kind
/// `failure`.
pub(super) fn run_with(
    mut command: Command,
    mut input: impl BufRead + Send + 'static,
    output: &mut dyn Write,
    failure: ErrorKind,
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
    let stderr_reader = thread::Builder::new().spawn(move || Stderr::read(stderr))?;
    let copied = forward(&mut BufReader::with_capacity(CHUNK / 8, stdout), output);
    if copied.is_err() {
        child.kill()?;
    }
    let status = child.wait()?;
    copied?;
    let stderr = stderr_reader.join().unwrap_or_default();
    match status.code() {
        Some(0) => Ok(()),
        Some(_) if stderr.machine_error == Some(ErrorKind::Full) => {
            Err(io::Error::from(io::ErrorKind::StorageFull).into())
        }
        Some(_) => Err(stderr
            .machine_error
            .unwrap_or(failure)
            .error(format!("git failed ({})", stderr.errors.trim_end()))),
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

pub(super) fn run(command: Command, input: String, failure: ErrorKind) -> Result<Vec<u8>, Error> {
    let mut output = Vec::new();
    run_with(command, Cursor::new(input), &mut output, failure)?;
    Ok(output)
}

/// Fails unless a `git` with durable writes is installed.
pub(crate) fn check_version() -> Result<(), Error> {
    let command = git(Path::new("."), &["version"]);
    let output = run(command, String::new(), ErrorKind::Unavailable)?;
    let version = String::from_utf8_lossy(&output);
    let numbers = version
        .split([' ', '.'])
        .filter_map(|part| part.trim().parse::<u32>().ok());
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
        "[core]\n\trepositoryformatversion = 0\n\tbare = true\n[gc]\n\tpruneExpire = never\n",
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

/// Makes the directory of a write a repository that sees the objects of `base`. What it receives
/// stays apart from those.
pub(crate) fn prepare(work: &Path, base: Option<&Path>) -> Result<(), Error> {
    for directory in [PACKS, "objects/info", "refs"] {
        fs::create_dir_all(work.join(directory))?;
    }
    for (name, text) in SKELETON {
        fs::write(work.join(name), text)?;
    }
    let alternates = base.map(|base| format!("{}/objects\n", base.display()));
    fs::write(
        work.join("objects/info/alternates"),
        alternates.unwrap_or_default(),
    )?;
    Ok(())
}

/// Makes the directory of a write a repository that has the refs of `base`, and sees its objects.
pub(crate) fn borrow(work: &Path, base: &Path) -> Result<(), Error> {
    prepare(work, Some(base))?;
    fs::copy(base.join("HEAD"), work.join("HEAD"))?;
    // This file is replaced, and never changed.
    fs::hard_link(base.join("packed-refs"), work.join("packed-refs")).map_err(at(base))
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
    );
    stored.map_err(|error| error.reword(|why| format!("the pack cannot be stored; {why}")))
}

/// Checks that the repository has all that the new refs lead to, and that each branch is a commit.
pub(crate) fn check(work: &Path, before: Option<&Refs>, after: &Refs) -> Result<(), Error> {
    let is_new =
        |(name, id): &(&String, &String)| before.and_then(|refs| refs.all.get(*name)) != Some(*id);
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
    let known = BTreeSet::from_iter(before.iter().flat_map(|refs| refs.all.values()));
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
    all.sort_by_key(|name| name.ends_with(".idx"));
    for name in all.iter().filter(|name| name.starts_with("pack-")) {
        match fs::hard_link(from.join(name), to.join(name)) {
            Err(why) if why.kind() != io::ErrorKind::AlreadyExists => return Err(at(&to)(why)),
            Ok(()) | Err(_) => {}
        }
    }
    sync(&to)
}

/// Visits every object that these lead to. A failure that is not the machine's has the kind
/// [`ErrorKind::Damaged`].
pub(super) fn walk(
    repository: &Path,
    tips: impl IntoIterator<Item = impl AsRef<str>>,
) -> Result<(), Error> {
    let tips = tips
        .into_iter()
        .map(|id| format!("{}\n", id.as_ref()))
        .collect();
    run(
        git(repository, &["rev-list", "--objects", "--stdin", "--quiet"]),
        tips,
        ErrorKind::Damaged,
    )
    .map(drop)
}

/// The objects that have a file of their own, with their ids. Only a `git` that somebody runs by
/// hand makes them.
pub(super) fn loose_objects(repository: &Path) -> Result<Vec<(String, PathBuf)>, Error> {
    let objects = repository.join("objects");
    let mut found = Vec::new();
    for prefix in names(&objects)?.into_iter().filter(|name| name.len() == 2) {
        for rest in names(&objects.join(&prefix))? {
            found.push((format!("{prefix}{rest}"), objects.join(&prefix).join(rest)));
        }
    }
    found.retain(|(id, _)| super::refs::is_id(id));
    Ok(found)
}

/// Adds a pack with the loose objects of a repository to the directory of a write.
pub(crate) fn pack_loose_objects(repository: &Path, work: &Path) -> Result<(), Error> {
    let ids = loose_objects(repository)?
        .into_iter()
        .map(|(id, _)| id + "\n")
        .collect();
    let mut command = git(repository, &["pack-objects", "--quiet", "--non-empty"]);
    command.arg(work.join(PACKS).join("pack"));
    run(command, ids, ErrorKind::Damaged).map(drop)
}

/// Fails if a ref has a file of its own. Tenure writes none, and it would hide the packed one.
pub(crate) fn check_loose_refs(repository: &Path) -> Result<(), Error> {
    let mut directories = vec![repository.join("refs")];
    while let Some(directory) = directories.pop() {
        if !fs::metadata(&directory)
            .map_err(|source| unreadable(&directory, source))?
            .is_dir()
        {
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

/// Gives a repository the refs of a [`Refs::text`], in one step. They are derived from a durable
/// file, so nothing is synced.
pub(crate) fn set_refs(repository: &Path, text: &[u8]) -> Result<(), Error> {
    let text = String::from_utf8_lossy(text);
    let for_git = text.find("\n#").map_or(&*text, |end| &text[..=end]);
    let (head, lines) = for_git.split_once('\n').unwrap_or_default();
    let [(_, config), _] = SKELETON;
    for (name, text) in [
        ("packed-refs", format!("# pack-refs with: sorted \n{lines}")),
        ("HEAD", format!("{head}\n")),
        ("config", config.to_owned()),
    ] {
        let path = repository.join(name);
        let new = repository.join("tenure.new");
        if !fs::read(&path).is_ok_and(|content| content == text.as_bytes()) {
            fs::write(&new, text)
                .and_then(|()| fs::rename(&new, &path))
                .map_err(at(&path))?;
        }
    }
    Ok(())
}

/// The refs as git sees them.
pub(crate) fn read_refs(repository: &Path) -> Result<Refs, Error> {
    read_refs_with(|words| git(repository, words))
}

pub(super) fn read_refs_with(git: impl Fn(&[&str]) -> Command) -> Result<Refs, Error> {
    let head = run(
        git(&["symbolic-ref", "HEAD"]),
        String::new(),
        ErrorKind::Invalid,
    );
    let head = head.unwrap_or_else(|_| format!("{BRANCHES}main\n").into_bytes());
    let list = git(&["for-each-ref", "--format=%(objectname) %(refname)"]);
    // Git leaves a broken ref out with a mere warning. `show-ref` fails on it.
    let shown = run(git(&["show-ref"]), String::new(), ErrorKind::Invalid);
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

pub(super) fn pack_command(repository: &Path) -> Command {
    git(
        repository,
        &[
            "pack-objects",
            "--revs",
            "--stdout",
            "--delta-base-offset",
            "--quiet",
        ],
    )
}

/// What [`pack`] must send so that a repository with the refs `has` can get the refs `wanted`.
pub(crate) fn tips(wanted: &Refs, has: Option<&Refs>) -> String {
    let needed = wanted.all.values().map(|id| format!("{id}\n"));
    let former = wanted.former_tips().map(|id| format!("?{id}\n"));
    let known = has
        .iter()
        .flat_map(|refs| refs.all.values())
        .map(|id| format!("^{id}\n"));
    needed.chain(former).chain(known).collect()
}

/// The tips for a pack with what a repository lacks for these refs. None if it lacks nothing.
pub(crate) fn lacking_tips(repository: &Path, wanted: &Refs) -> Result<Option<String>, Error> {
    let ids = wanted.all.values().map(|id| format!("{id}\n")).collect();
    let cat_file = git(repository, &["cat-file", "--batch-check=%(objectname)"]);
    let found = run(cat_file, ids, ErrorKind::Unavailable)?;
    if !String::from_utf8_lossy(&found).contains(" missing") {
        return Ok(None);
    }
    Ok(Some(tips(wanted, Some(&read_refs(repository)?))))
}

/// As [`set_refs`], for a scratch repository in which a hook may have made refs of its own.
pub(crate) fn replace_refs(repository: &Path, text: &[u8]) -> Result<(), Error> {
    let loose = repository.join("refs");
    fs::remove_dir_all(&loose)
        .and_then(|()| fs::create_dir(&loose))
        .map_err(at(&loose))?;
    set_refs(repository, text)
}

/// Writes a pack. `tips` has a line for each needed object, one with `?` for each that is wanted if
/// it is there, and one with `^` for each that the receiver has.
pub(crate) fn pack(repository: &Path, tips: &str, output: &mut dyn Write) -> Result<(), Error> {
    let present = |mark: char| {
        let ids = tips
            .lines()
            .filter_map(|line| line.strip_prefix(mark))
            .filter(|id| is_id(id));
        let cat_file = git(repository, &["cat-file", "--batch-check=%(objectname)"]);
        let found = run(
            cat_file,
            ids.map(|id| format!("{id}\n")).collect(),
            ErrorKind::Damaged,
        )?;
        Ok::<_, Error>(Vec::from_iter(
            String::from_utf8_lossy(&found)
                .lines()
                .filter(|line| is_id(line))
                .map(str::to_owned),
        ))
    };
    let mut revisions = Vec::from_iter(tips.lines().filter(|line| is_id(line)).map(str::to_owned));
    let former = present('?')?;
    // A gap in what only the log needs must not keep the repository from being copied.
    match walk(
        repository,
        former
            .iter()
            .cloned()
            .chain(revisions.iter().map(|id| format!("^{id}"))),
    ) {
        Ok(()) => revisions.extend(former),
        Err(error) if error.kind == ErrorKind::Damaged => {}
        Err(error) => return Err(error),
    }
    revisions.extend(present('^')?.iter().map(|id| format!("^{id}")));
    let input = Cursor::new(revisions.join("\n") + "\n");
    run_with(pack_command(repository), input, output, ErrorKind::Damaged)
}

/// Deletes every object that these [`tips`] do not lead to. Nothing else may change the repository
/// meanwhile.
pub(crate) fn prune(repository: &Path, tips: &str, work: &Path) -> Result<(), Error> {
    prepare(work, None)?;
    let file = work.join("kept");
    pack(repository, tips, &mut fs::File::create(&file)?)?;
    index_pack(work, BufReader::new(fs::File::open(file)?))?;
    walk(work, tips.lines().filter(|line| is_id(line)))?;
    link_packs(work, repository)?;
    let (kept, packs) = (names(&work.join(PACKS))?, repository.join(PACKS));
    let replaced = names(&packs)?
        .into_iter()
        .filter(|name| !kept.contains(name));
    let loose = loose_objects(repository)?.into_iter().map(|(_, path)| path);
    for path in replaced.map(|name| packs.join(name)).chain(loose) {
        fs::remove_file(&path).map_err(at(&path))?;
    }
    sync(&packs)
}

pub(crate) fn upload_pack(
    repository: &Path,
    exchange: Exchange,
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
    // Tenure has written the configuration of this repository, whoever owns its files.
    command
        .arg("-c")
        .arg(format!("safe.directory={}", repository.display()));
    command
        .args(["upload-pack", "--strict"])
        .args(exchange.options());
    command
        .arg(repository)
        .env("GIT_PROTOCOL", protocol.parameter());
    let input = exchange.decode(input).take(WANTS_BYTES_MAX);
    run_with(command, input, output, ErrorKind::Unavailable)
}

/// Merges small packs, if there are many. It deletes no object.
pub(crate) fn repack(repository: &Path) -> Result<(), Error> {
    let files = names(&repository.join(PACKS))?;
    let packs = files.iter().filter(|name| name.ends_with(".pack")).count();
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
        .flat_map(|name| fs::metadata(directory.join(name)))
        .map(|metadata| metadata.len())
        .sum())
}

/// The repositories below a directory, bare or not.
pub(crate) fn repositories(top: &Path, nested: Nested) -> Result<Vec<FoundPath>, Error> {
    let is_bare = |path: &Path| path.join("HEAD").is_file() && path.join("objects").is_dir();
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
            let inside = names(&path)?.into_iter().filter(|entry| entry != ".git");
            to_visit.extend(inside.map(|entry| format!("{name}/{entry}")));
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
