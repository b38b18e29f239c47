//! The rule of a salvage: an object that is sound in any copy is not lost.

use super::*;
use crate::git::Push;
use crate::git::program::walk;

/// Three copies of a repository with the unrelated branches `a` and `b`. `one` and `same` have the
/// same pack, and `other` has another with the same objects. The commit of `b` is the first object
/// of each pack.
const COPIES: &str = r#"
    export GIT_DIR=source GIT_CONFIG_GLOBAL=/dev/null
    git init -q --bare
    for name in a b; do
        printf 'commit refs/heads/%s\ncommitter a <a@a> 1 +0000\ndata 0\nM 644 inline f\ndata 1\n%s\n' $name $name
    done | git fast-import --quiet
    pack() {
        mkdir -p $1/objects/pack
        git rev-list --objects b a | git pack-objects -q --compression=$2 $1/objects/pack/pack >/dev/null
    }
    pack one 9; pack same 9; pack other 0
    chmod -R u+w .
    git show-index < $(ls one/objects/pack/*.idx) | sort -n | sed -n '2s/ .*//p'
"#;
const FIRST_OBJECT_AT: usize = 12;

struct Copies {
    directory: tempfile::TempDir,
    refs: Refs,
    /// The offset in the pack of `one`.
    second_object_at: usize,
}

impl Copies {
    /// The commit of `b` is sound only in `one`.
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut shell = std::process::Command::new("sh");
        shell.args(["-ec", COPIES]).current_dir(&directory);
        let printed = run(shell, String::new(), ErrorKind::Invalid).unwrap();
        let copies = Self {
            refs: crate::git::read_refs(&directory.path().join("source")).unwrap(),
            second_object_at: String::from_utf8(printed).unwrap().trim().parse().unwrap(),
            directory,
        };
        for copy in ["same", "other"] {
            let mut bytes = fs::read(copies.pack_of(copy)).unwrap();
            bytes[FIRST_OBJECT_AT + 20] ^= 1;
            fs::write(copies.pack_of(copy), bytes).unwrap();
        }
        copies
    }

    fn pack_of(&self, copy: &str) -> PathBuf {
        let packs = self.directory.path().join(copy).join(PACKS);
        packs
            .join(&names(&packs).unwrap()[0])
            .with_extension("pack")
    }

    /// Salvages `refs` from these copies, and checks that the result has the whole of a branch.
    fn recover(&self, copies: &[&str], refs: &Refs, branch: &str) -> Result<(), Error> {
        let work = tempfile::tempdir_in(&self.directory)?;
        let copies = Vec::from_iter(copies.iter().map(|copy| self.directory.path().join(copy)));
        Salvage::of(&copies, work.path().join("pool"))?.extract(refs, work.path())?;
        walk(work.path(), [&self.refs.all[branch]])
    }
}

#[test]
#[ignore = "needs git"]
fn damage_at_any_other_byte_of_a_pack_does_not_lose_its_sound_object() {
    let copies = Copies::new();
    let sound = fs::read(copies.pack_of("one")).unwrap();
    let mut damaged = Vec::new();
    for at in (0..FIRST_OBJECT_AT).chain(copies.second_object_at..sound.len()) {
        let mut flipped = sound.clone();
        flipped[at] ^= 0x21;
        damaged.push((format!("byte {at} changed"), flipped));
        if at >= copies.second_object_at {
            damaged.push((format!("cut at {at}"), sound[..at].to_vec()));
        }
    }
    let mut lost = Vec::new();
    for (damage, bytes) in &damaged {
        fs::write(copies.pack_of("one"), bytes).unwrap();
        for second in ["same", "other"] {
            let outcome = copies.recover(&["one", second], &copies.refs, "refs/heads/b");
            lost.extend(
                outcome
                    .err()
                    .map(|why| format!("{damage}, beside {second}: {why}")),
            );
        }
    }
    assert!(
        lost.is_empty(),
        "{} of {}: {lost:#?}",
        lost.len(),
        2 * damaged.len()
    );
}

#[test]
#[ignore = "needs git"]
fn a_lost_commit_in_the_log_does_not_take_the_others_with_it() {
    let copies = Copies::new();
    let deletions = copies.refs.all.iter().map(|(name, id)| RefChange {
        name: name.clone(),
        old: id.clone(),
        new: ZERO.to_owned(),
    });
    let emptied = copies
        .refs
        .with_unchecked(&Push::new(String::new(), deletions.collect()), 2);
    copies
        .recover(&["same"], &emptied, "refs/heads/b")
        .unwrap_err();
    copies.recover(&["same"], &emptied, "refs/heads/a").unwrap();
}
