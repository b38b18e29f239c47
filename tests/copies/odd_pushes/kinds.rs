//! The kinds of odd pushes. None says whether it must be accepted, because plain git decides that.

use super::draft::Draft;
use super::wire::{Id, MISSING, ZERO, delta, pack_entry, tree_entry};

/// Kinds that git itself accepts or refuses at random. After its result, `index-pack` prints the bytes that follow the
/// pack, or the id of a missing `.gitmodules`. It dies of SIGPIPE if `receive-pack` has closed the pipe by then.
pub const DECIDED_BY_A_RACE: &[&str] = &["trailing garbage", "tree 160000 .gitmodules"];

/// The kinds that Tenure may refuse although `receive.fsckObjects` lets them pass, each with the reason.
pub const MAY_BE_REFUSED: &[(&str, &str)] = &[
    (
        "objects of a push that was refused for its ref",
        "plain git keeps them by accident, and no client can know that",
    ),
    (
        "deletion with an unknown old id",
        "plain git skips the comparison, and deletes a tip that the client has never seen",
    ),
    (
        r"ref refs/heads/%\xff\xfe",
        "the log of refs is text, so names must be UTF-8",
    ),
    (
        "long name",
        "a name has at most 1,000 bytes, so that it fits the paths of every clone",
    ),
];

/// A way to build one push, or a few that belong together.
pub struct Kind {
    pub name: String,
    pub build: Box<dyn Fn(&mut Draft)>,
}

fn kind(name: String, build: impl Fn(&mut Draft) + 'static) -> Kind {
    let build = Box::new(build);
    Kind { name, build }
}

pub fn all() -> Vec<Kind> {
    let recipes = [OBJECTS, PACKS, REFS].concat().into_iter();
    let mut all = Vec::from_iter(recipes.map(|(name, build)| kind(name.to_owned(), build)));
    for &name in REF_NAMES {
        all.push(kind(format!("ref {}", name.escape_ascii()), move |it| {
            it.create(name);
        }));
    }
    for &labels in TREES {
        all.push(kind(format!("tree {}", labels.escape_ascii()), move |it| {
            odd_tree(it, labels)
        }));
    }
    for &text in COMMITS {
        all.push(kind(format!("commit {text:?}"), move |it| {
            let commit = it.filled_in("commit", text);
            it.branch(commit);
        }));
    }
    for &text in TAGS {
        all.push(kind(format!("tag {text:?}"), move |it| {
            let tag = it.filled_in("tag", text);
            it.update("refs/tags/%", ZERO, tag);
        }));
    }
    for &(of, text) in UNREACHABLE {
        all.push(kind(format!("unreachable {of} {text:?}"), move |it| {
            it.filled_in(of, text);
            it.create(BRANCH);
        }));
    }
    for &(file, text) in FILES {
        let long = move || text.replace("$long", &"a".repeat(3000));
        all.push(kind(format!("file {file} {text:?}"), move |it| {
            let blob = it.filled_in("blob", &long());
            it.branch_with_file(file, blob);
        }));
        all.push(kind(format!("renamed to {file} {text:?}"), move |it| {
            let blob = it.filled_in("blob", &long());
            it.branch_with_file("harmless", blob);
            it.send();
            it.branch_with_file(file, blob);
        }));
    }
    all
}

fn odd_tree(draft: &mut Draft, labels: &[u8]) {
    let mut entries = Vec::new();
    for label in labels.split(|it| *it == b',') {
        let id = match label {
            [b'4', ..] | [b'0', b'4', ..] => draft.tree(),
            [b'1', b'6', ..] => MISSING,
            _ => draft.blob(),
        };
        entries.extend(tree_entry(label, id));
    }
    let mut tree = draft.object("tree", entries);
    for _ in 0..draft.chance.below(3) {
        tree = draft.tree_of("40000 below", tree);
    }
    draft.branch_with_tree(tree);
}

/// The pack of an ordinary push, and a place in it.
fn ordinary_pack(draft: &mut Draft) -> (&mut Vec<u8>, usize) {
    draft.create(BRANCH);
    let number = draft.chance.number() as usize;
    let pack = draft.send();
    let at = number % pack.len();
    (pack, at)
}

/// Creates a branch with a file that takes this many deltas to make from a blob with `text`.
fn deltas(draft: &mut Draft, mut text: String, count: usize) {
    for _ in 0..count {
        draft
            .entries
            .push(delta(Id::of("blob", text.as_bytes()), text.len()));
        text.push('+');
    }
    draft.branch_with_file("file", Id::of("blob", text.as_bytes()));
}

const BRANCH: &str = "refs/heads/%";

#[rustfmt::skip]
const REF_NAMES: &[&[u8]] = &[
    b"HEAD", b"refs/heads/HEAD", b"refs/remotes/%/HEAD", b"refs/notes/%", b"refs/replace/%", b"refs/pull/%/head",
    b"refs/namespaces/%/refs/heads/main", b"refs/bisect/%", b"refs/heads/MAIN", b"refs/heads/main/%", b"refs/tags/main",
    b"refs/heads/%\xc3\xa9", b"refs/heads/%\xff\xfe", b"refs/heads/%\xc2\xa0x\xe2\x80\xa8", b"refs/heads/--%",
    b"refs/heads/%\"'$(x);`y`", b"refs/heads/%.lock", b"refs/heads/% x", b"refs/heads/%\nx", b"refs/heads//%",
    b"refs/heads/%/", b"refs/heads/%@{1}", b"refs/tags/%^{}", b"refs/../../%", b"refs/%", b"refs/heads", b"config", b"",
];

/// The modes and names of a tree's entries.
#[rustfmt::skip]
const TREES: &[&[u8]] = &[
    b"40000 .git", b"40000 .GiT", b"40000 git~1", b"40000 .g\xe2\x80\x8cit", b"40000 ..", b"40000 .", b"100644 a/b",
    b"100644 ", b"100644 \xff\nmissing blob", b"040000 padded", b"100664 mode", b"100777 mode", b"x mode",
    b"100644 b,100644 a", b"100644 a,100644 a", b"120000 a,40000 a", b"100644 A,100644 a", b"160000 gitlink",
    b"120000 .gitmodules", b"40000 .gitmodules", b"160000 .gitmodules", b"120000 .gitattributes",
];

const COMMITS: &[&str] = &[
    "tree $tree\nauthor nobody 1 +0000\ncommitter $person\n\n",
    "tree $tree\nauthor A <a<b> 1 +0000\ncommitter $person\n\n",
    "tree $tree\nauthor $person\ncommitter A <a> -1 +0000\n\n",
    "tree $tree\nauthor $person\ncommitter A <a> 01 +0000\n\n",
    "tree $tree\nauthor $person\ncommitter A <a> 1 +051800\n\n",
    "tree $tree\nauthor $person\ncommitter A <a> 9000000000000000000 +0000\n\n",
    "tree $tree\nauthor $person\ncommitter A <a> 99999999999999999999999 +0000\n\n",
    "tree $tree\n\nnobody wrote this",
    "tree $tree\n$people\nencoding none\ngpgsig a\n b\n\n",
    "tree $tree\n$people\nheader \0\n\n",
    "tree $tree\n$people\n\nmessage \0",
    "tree $tree\nparent $main\nparent $main\n$people\n\n",
    "tree $tree\nparent $missing\n$people\n\n",
    "tree $tree\nparent $blob\n$people\n\n",
    "tree $missing\n$people\n\n$word",
    "tree $blob\n$people\n\n",
    // Git knows the empty tree even if no disk has it.
    "tree 4b825dc642cb6eb9a060e54bf8d69288fbee4904\n$people\n\n$word",
    "$word",
];

const TAGS: &[&str] = &[
    "object $blob\ntype blob\ntag $word\ntagger $person\n\n",
    "object $tree\ntype tree\ntag $word\ntagger $person\n\n",
    "object $blob\ntype commit\ntag $word\ntagger $person\n\n",
    "object $main\ntype blob\ntag $word\ntagger $person\n\n",
    "object $missing\ntype commit\ntag $word\ntagger $person\n\n",
    "object $main\ntype commit\ntag $word\n\n",
    "object $main\ntype commit\ntag ..$word\ntagger $person\n\n",
];

/// Objects that come with an ordinary push, and to which no ref leads.
const UNREACHABLE: &[(&str, &str)] = &[
    ("commit", "$word"),
    ("tree", "$word"),
    ("tag", "$word"),
    ("reserved", "$word"),
    ("commit", "tree $missing\n$people\n\n$word"),
    ("commit", "tree $main\n$people\n\n$word"),
];

/// Files that `git fsck` reads. It quotes them, so one imitates its report of real damage.
#[rustfmt::skip]
const FILES: &[(&str, &str)] = &[
    (".gitmodules", "[submodule \"$word\"]\nurl = \"./a\\nmissing blob $missing\"\n"),
    (".gitmodules", "[submodule \"../$word\"]\nurl = --upload-pack=x\nupdate = !x\n"),
    (".gitmodules", "[$word"),
    (".gitattributes", "$word $long\n"),
];

type Recipe = (&'static str, fn(&mut Draft));

const OBJECTS: &[Recipe] = &[
    ("missing tip", |it| it.branch(MISSING)),
    ("missing blob", |it| it.branch_with_file("file", MISSING)),
    ("file with a zero id", |it| {
        it.branch_with_file("file", ZERO)
    }),
    ("file that is a commit", |it| {
        it.branch_with_file("file", it.main)
    }),
    ("long file name", |it| {
        let blob = it.blob();
        it.branch_with_file(&"n".repeat(5000), blob);
    }),
    ("deep tree", |it| {
        let tree = (0..300).fold(it.tree(), |tree, _| it.tree_of("40000 d", tree));
        it.branch_with_tree(tree);
    }),
    ("tree beyond git's limit of depth", |it| {
        let tree = (0..2100).fold(it.tree(), |tree, _| it.tree_of("40000 d", tree));
        it.branch_with_tree(tree);
    }),
    ("tree with a billion paths", |it| {
        let twice = |tree| [tree_entry("40000 a", tree), tree_entry("40000 b", tree)].concat();
        let tree = (0..30).fold(it.tree(), |tree, _| it.object("tree", twice(tree)));
        it.branch_with_tree(tree);
    }),
    ("many parents", |it| {
        let parents = Vec::from_iter((0..40).map(|_| it.commit()));
        let merge = it.child_of(&parents);
        it.branch(merge);
    }),
    ("nested tags", |it| {
        let mut tag = it.filled_in("tag", TAGS[0]);
        for _ in 0..=it.chance.below(20) {
            tag = it.filled_in(
                "tag",
                &format!("object {tag}\ntype tag\ntag t\ntagger $person\n\n"),
            );
        }
        it.update("refs/tags/%", ZERO, tag);
    }),
    ("objects of a push that was refused for its ref", |it| {
        let commit = it.existing("refs/heads/main/%");
        it.branch(commit);
    }),
    ("objects of a push that was refused for its pack", |it| {
        let commit = it.create(BRANCH);
        it.send().pop();
        it.branch(commit);
    }),
    ("objects that were unreachable in an earlier push", |it| {
        let commit = it.commit();
        it.existing(BRANCH);
        it.branch(commit);
    }),
    (
        "incomplete commit that was unreachable in an earlier push",
        |it| {
            let commit = it.child_of(&[MISSING]);
            it.existing(BRANCH);
            it.branch(commit);
        },
    ),
    ("objects of a deleted branch", |it| {
        let commit = it.existing(BRANCH);
        it.update(BRANCH, commit, ZERO);
        it.send();
        it.branch(commit);
    }),
    ("shallow at a known commit", |it| {
        it.next.shallow = Some(it.main);
        it.create(BRANCH);
    }),
    ("shallow at a missing commit", |it| {
        it.next.shallow = Some(MISSING);
        it.create(BRANCH);
    }),
    ("shallow without the history", |it| {
        let commit = it.child_of(&[MISSING]);
        it.next.shallow = Some(commit);
        it.branch(commit);
    }),
    ("shallow at an unreachable commit", |it| {
        it.next.shallow = Some(it.child_of(&[MISSING]));
        it.create(BRANCH);
    }),
];

const PACKS: &[Recipe] = &[
    ("empty pack", |it| it.branch(it.main)),
    ("no pack", |it| {
        it.branch(it.main);
        it.send().clear();
    }),
    ("truncated pack", |it| {
        let (pack, at) = ordinary_pack(it);
        pack.truncate(at);
    }),
    ("flipped bit", |it| {
        let (pack, at) = ordinary_pack(it);
        pack[at] ^= 1;
    }),
    ("too many objects announced", |it| {
        ordinary_pack(it).0[9] = 1
    }),
    ("trailing garbage", |it| {
        ordinary_pack(it).0.extend(b"garbage")
    }),
    ("duplicate objects", |it| {
        it.create(BRANCH);
        it.entries.extend_from_within(..);
    }),
    ("wrong size", |it| {
        it.create(BRANCH);
        it.entries.push(pack_entry("blob", 1 << 40, None, b"small"));
    }),
    ("thin pack", |it| {
        let base = it.object("blob", it.word.clone());
        it.branch_with_file("file", base);
        it.send();
        deltas(it, it.word.clone(), 1);
    }),
    ("thin pack without its base", |it| {
        deltas(it, it.word.clone(), 1)
    }),
    ("long chain of deltas", |it| {
        it.object("blob", it.word.clone());
        deltas(it, it.word.clone(), 200);
    }),
    ("delta beyond its base", |it| {
        let base = it.blob();
        it.entries.push(delta(base, 5000));
        it.create(BRANCH);
    }),
];

const REFS: &[Recipe] = &[
    ("branch at a tree", |it| {
        let tree = it.tree();
        it.branch(tree);
    }),
    ("branch at a tag", |it| {
        let tag = it.filled_in(
            "tag",
            "object $main\ntype commit\ntag $word\ntagger $person\n\n",
        );
        it.branch(tag);
    }),
    ("notes at a blob", |it| {
        let blob = it.blob();
        it.update("refs/notes/%", ZERO, blob);
    }),
    ("commit replaced by its child", |it| {
        let commit = it.create(BRANCH);
        let child = it.child_of(&[commit]);
        it.update(format!("refs/replace/{commit}"), ZERO, child);
    }),
    ("commit replaced by itself", |it| {
        let commit = it.existing(BRANCH);
        it.update(format!("refs/replace/{commit}"), ZERO, commit);
    }),
    ("commit replaced by a blob", |it| {
        let (commit, blob) = (it.existing(BRANCH), it.blob());
        it.update(format!("refs/replace/{commit}"), ZERO, blob);
    }),
    ("missing parent behind a replacement", |it| {
        let absent = Id::of("commit", it.word.as_bytes());
        it.existing(&format!("refs/replace/{absent}"));
        let child = it.child_of(&[absent]);
        it.branch(child);
    }),
    ("branch named like an id", |it| {
        let commit = it.create(BRANCH);
        it.create(format!("refs/heads/{commit}"));
    }),
    ("ref and directory at once", |it| {
        it.create(BRANCH);
        it.create("refs/heads/%-x");
        it.create("refs/heads/%/x");
    }),
    ("ref over a directory", |it| {
        it.existing("refs/heads/%/x");
        it.create(BRANCH);
    }),
    ("ref swapped for a directory", |it| {
        let old = it.existing(BRANCH);
        it.update(BRANCH, old, ZERO);
        it.create("refs/heads/%/x");
    }),
    ("long name", |it| {
        it.create(format!("{BRANCH}{}", "/123456789".repeat(150)));
    }),
    ("name too long for a file", |it| {
        it.create(format!("{BRANCH}{}", "n".repeat(300)));
    }),
    ("name too long for a path", |it| {
        it.create(format!("{BRANCH}{}", "/123456789".repeat(600)));
    }),
    ("same ref twice", |it| {
        it.create(BRANCH);
        it.create(BRANCH);
    }),
    ("same ref created and updated", |it| {
        let old = it.create(BRANCH);
        it.update(BRANCH, old, it.main);
    }),
    ("creation of an existing ref", |it| {
        it.create("refs/heads/main");
    }),
    ("wrong old id", |it| {
        let (old, new) = (it.commit(), it.commit());
        it.update("refs/heads/main", old, new);
    }),
    ("update of a missing ref", |it| {
        it.update(BRANCH, it.main, it.main)
    }),
    ("update that changes nothing", |it| {
        it.update("refs/heads/main", it.main, it.main)
    }),
    ("forced update", |it| {
        let (old, new) = (it.existing(BRANCH), it.child_of(&[]));
        it.update(BRANCH, old, new);
    }),
    ("deletion of the default branch", |it| {
        it.update("refs/heads/main", it.main, ZERO)
    }),
    ("deletion of a missing ref", |it| {
        it.update(BRANCH, ZERO, ZERO)
    }),
    ("deletion with a wrong old id", |it| {
        it.existing(BRANCH);
        it.update(BRANCH, it.main, ZERO);
    }),
    ("deletion with an unknown old id", |it| {
        it.existing(BRANCH);
        it.update(BRANCH, MISSING, ZERO);
    }),
    // Their commands do not fit into a pipe's buffer.
    ("many refs", |it| {
        (0..700).for_each(|n| it.update(format!("refs/tags/%/{n}"), ZERO, it.main))
    }),
];
