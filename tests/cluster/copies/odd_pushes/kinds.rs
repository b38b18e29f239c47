//! The kinds of odd pushes. None says whether it must be accepted, because plain git decides that.

use super::draft::Draft;
use super::wire::{Id, MISSING, ZERO, delta, pack_entry, tree_entry};

/// Kinds that git itself accepts or refuses at random. After its result, `index-pack` prints the
/// bytes that follow the pack, or the id of a missing `.gitmodules`. It dies of SIGPIPE if
/// `receive-pack` has closed the pipe by then.
pub const DECIDED_BY_A_RACE: &[&str] = &["trailing garbage", "tree 160000 .gitmodules"];

/// The kinds that Tenure may refuse although `receive.fsckObjects` lets them pass, each with the
/// reason.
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
        all.push(kind(format!("ref {}", name.escape_ascii()), move |draft| {
            draft.create(name);
        }));
    }
    for &labels in TREES {
        all.push(kind(
            format!("tree {}", labels.escape_ascii()),
            move |draft| odd_tree(draft, labels),
        ));
    }
    for &text in COMMITS {
        all.push(kind(format!("commit {text:?}"), move |draft| {
            let commit = draft.filled_in("commit", text);
            draft.branch(commit);
        }));
    }
    for &text in TAGS {
        all.push(kind(format!("tag {text:?}"), move |draft| {
            let tag = draft.filled_in("tag", text);
            draft.update("refs/tags/%", ZERO, tag);
        }));
    }
    for &(of, text) in UNREACHABLE {
        all.push(kind(format!("unreachable {of} {text:?}"), move |draft| {
            draft.filled_in(of, text);
            draft.create(BRANCH);
        }));
    }
    for &(file, text) in FILES {
        let long = move || text.replace("$long", &"a".repeat(3000));
        all.push(kind(format!("file {file} {text:?}"), move |draft| {
            let blob = draft.filled_in("blob", &long());
            draft.branch_with_file(file, blob);
        }));
        all.push(kind(format!("renamed to {file} {text:?}"), move |draft| {
            let blob = draft.filled_in("blob", &long());
            draft.branch_with_file("harmless", blob);
            draft.send();
            draft.branch_with_file(file, blob);
        }));
    }
    all
}

fn odd_tree(draft: &mut Draft, labels: &[u8]) {
    let mut entries = Vec::new();
    for label in labels.split(|byte| *byte == b',') {
        let id = match label {
            [b'4', ..] | [b'0', b'4', ..] => draft.tree(),
            [b'1', b'6', ..] => MISSING,
            _ => draft.blob(),
        };
        entries.extend(tree_entry(label, id));
    }
    let mut tree = draft.object("tree", entries);
    for _ in 0..draft.dice.below(3) {
        tree = draft.tree_of("40000 below", tree);
    }
    draft.branch_with_tree(tree);
}

/// The pack of an ordinary push, and a place in it.
fn ordinary_pack(draft: &mut Draft) -> (&mut Vec<u8>, usize) {
    draft.create(BRANCH);
    let number = draft.dice.number() as usize;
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
    ("missing tip", |draft| draft.branch(MISSING)),
    ("missing blob", |draft| {
        draft.branch_with_file("file", MISSING)
    }),
    ("file with a zero id", |draft| {
        draft.branch_with_file("file", ZERO)
    }),
    ("file that is a commit", |draft| {
        draft.branch_with_file("file", draft.main)
    }),
    ("long file name", |draft| {
        let blob = draft.blob();
        draft.branch_with_file(&"n".repeat(5000), blob);
    }),
    ("deep tree", |draft| {
        let tree = (0..300).fold(draft.tree(), |tree, _| draft.tree_of("40000 d", tree));
        draft.branch_with_tree(tree);
    }),
    ("tree beyond git's limit of depth", |draft| {
        let tree = (0..2100).fold(draft.tree(), |tree, _| draft.tree_of("40000 d", tree));
        draft.branch_with_tree(tree);
    }),
    ("tree with a billion paths", |draft| {
        let twice = |tree| [tree_entry("40000 a", tree), tree_entry("40000 b", tree)].concat();
        let tree = (0..30).fold(draft.tree(), |tree, _| draft.object("tree", twice(tree)));
        draft.branch_with_tree(tree);
    }),
    ("many parents", |draft| {
        let parents = Vec::from_iter((0..40).map(|_| draft.commit()));
        let merge = draft.child_of(&parents);
        draft.branch(merge);
    }),
    ("nested tags", |draft| {
        let mut tag = draft.filled_in("tag", TAGS[0]);
        for _ in 0..=draft.dice.below(20) {
            tag = draft.filled_in(
                "tag",
                &format!("object {tag}\ntype tag\ntag t\ntagger $person\n\n"),
            );
        }
        draft.update("refs/tags/%", ZERO, tag);
    }),
    ("objects of a push that was refused for its ref", |draft| {
        let commit = draft.existing("refs/heads/main/%");
        draft.branch(commit);
    }),
    ("objects of a push that was refused for its pack", |draft| {
        let commit = draft.create(BRANCH);
        draft.send().pop();
        draft.branch(commit);
    }),
    (
        "objects that were unreachable in an earlier push",
        |draft| {
            let commit = draft.commit();
            draft.existing(BRANCH);
            draft.branch(commit);
        },
    ),
    (
        "incomplete commit that was unreachable in an earlier push",
        |draft| {
            let commit = draft.child_of(&[MISSING]);
            draft.existing(BRANCH);
            draft.branch(commit);
        },
    ),
    ("objects of a deleted branch", |draft| {
        let commit = draft.existing(BRANCH);
        draft.update(BRANCH, commit, ZERO);
        draft.send();
        draft.branch(commit);
    }),
    ("shallow at a known commit", |draft| {
        draft.next.shallow = Some(draft.main);
        draft.create(BRANCH);
    }),
    ("shallow at a missing commit", |draft| {
        draft.next.shallow = Some(MISSING);
        draft.create(BRANCH);
    }),
    ("shallow without the history", |draft| {
        let commit = draft.child_of(&[MISSING]);
        draft.next.shallow = Some(commit);
        draft.branch(commit);
    }),
    ("shallow at an unreachable commit", |draft| {
        draft.next.shallow = Some(draft.child_of(&[MISSING]));
        draft.create(BRANCH);
    }),
];

const PACKS: &[Recipe] = &[
    ("empty pack", |draft| draft.branch(draft.main)),
    ("no pack", |draft| {
        draft.branch(draft.main);
        draft.send().clear();
    }),
    ("truncated pack", |draft| {
        let (pack, at) = ordinary_pack(draft);
        pack.truncate(at);
    }),
    ("flipped bit", |draft| {
        let (pack, at) = ordinary_pack(draft);
        pack[at] ^= 1;
    }),
    ("too many objects announced", |draft| {
        ordinary_pack(draft).0[9] = 1
    }),
    ("trailing garbage", |draft| {
        ordinary_pack(draft).0.extend(b"garbage")
    }),
    ("duplicate objects", |draft| {
        draft.create(BRANCH);
        draft.entries.extend_from_within(..);
    }),
    ("wrong size", |draft| {
        draft.create(BRANCH);
        draft
            .entries
            .push(pack_entry("blob", 1 << 40, None, b"small"));
    }),
    ("thin pack", |draft| {
        let base = draft.object("blob", draft.word.clone());
        draft.branch_with_file("file", base);
        draft.send();
        deltas(draft, draft.word.clone(), 1);
    }),
    ("thin pack without its base", |draft| {
        deltas(draft, draft.word.clone(), 1)
    }),
    ("long chain of deltas", |draft| {
        draft.object("blob", draft.word.clone());
        deltas(draft, draft.word.clone(), 200);
    }),
    ("delta beyond its base", |draft| {
        let base = draft.blob();
        draft.entries.push(delta(base, 5000));
        draft.create(BRANCH);
    }),
];

const REFS: &[Recipe] = &[
    ("branch at a tree", |draft| {
        let tree = draft.tree();
        draft.branch(tree);
    }),
    ("branch at a tag", |draft| {
        let tag = draft.filled_in(
            "tag",
            "object $main\ntype commit\ntag $word\ntagger $person\n\n",
        );
        draft.branch(tag);
    }),
    ("notes at a blob", |draft| {
        let blob = draft.blob();
        draft.update("refs/notes/%", ZERO, blob);
    }),
    ("commit replaced by its child", |draft| {
        let commit = draft.create(BRANCH);
        let child = draft.child_of(&[commit]);
        draft.update(format!("refs/replace/{commit}"), ZERO, child);
    }),
    ("commit replaced by itself", |draft| {
        let commit = draft.existing(BRANCH);
        draft.update(format!("refs/replace/{commit}"), ZERO, commit);
    }),
    ("commit replaced by a blob", |draft| {
        let (commit, blob) = (draft.existing(BRANCH), draft.blob());
        draft.update(format!("refs/replace/{commit}"), ZERO, blob);
    }),
    ("missing parent behind a replacement", |draft| {
        let absent = Id::of("commit", draft.word.as_bytes());
        draft.existing(&format!("refs/replace/{absent}"));
        let child = draft.child_of(&[absent]);
        draft.branch(child);
    }),
    ("branch named like an id", |draft| {
        let commit = draft.create(BRANCH);
        draft.create(format!("refs/heads/{commit}"));
    }),
    ("ref and directory at once", |draft| {
        draft.create(BRANCH);
        draft.create("refs/heads/%-x");
        draft.create("refs/heads/%/x");
    }),
    ("ref over a directory", |draft| {
        draft.existing("refs/heads/%/x");
        draft.create(BRANCH);
    }),
    ("ref swapped for a directory", |draft| {
        let old = draft.existing(BRANCH);
        draft.update(BRANCH, old, ZERO);
        draft.create("refs/heads/%/x");
    }),
    ("long name", |draft| {
        draft.create(format!("{BRANCH}{}", "/123456789".repeat(150)));
    }),
    ("name too long for a file", |draft| {
        draft.create(format!("{BRANCH}{}", "n".repeat(300)));
    }),
    ("name too long for a path", |draft| {
        draft.create(format!("{BRANCH}{}", "/123456789".repeat(600)));
    }),
    ("same ref twice", |draft| {
        draft.create(BRANCH);
        draft.create(BRANCH);
    }),
    ("same ref created and updated", |draft| {
        let old = draft.create(BRANCH);
        draft.update(BRANCH, old, draft.main);
    }),
    ("creation of an existing ref", |draft| {
        draft.create("refs/heads/main");
    }),
    ("wrong old id", |draft| {
        let (old, new) = (draft.commit(), draft.commit());
        draft.update("refs/heads/main", old, new);
    }),
    ("update of a missing ref", |draft| {
        draft.update(BRANCH, draft.main, draft.main)
    }),
    ("update that changes nothing", |draft| {
        draft.update("refs/heads/main", draft.main, draft.main)
    }),
    ("forced update", |draft| {
        let (old, new) = (draft.existing(BRANCH), draft.child_of(&[]));
        draft.update(BRANCH, old, new);
    }),
    ("deletion of the default branch", |draft| {
        draft.update("refs/heads/main", draft.main, ZERO)
    }),
    ("deletion of a missing ref", |draft| {
        draft.update(BRANCH, ZERO, ZERO)
    }),
    ("deletion with a wrong old id", |draft| {
        draft.existing(BRANCH);
        draft.update(BRANCH, draft.main, ZERO);
    }),
    ("deletion with an unknown old id", |draft| {
        draft.existing(BRANCH);
        draft.update(BRANCH, MISSING, ZERO);
    }),
    // Their commands do not fit into a pipe's buffer.
    ("many refs", |draft| {
        (0..700).for_each(|n| draft.update(format!("refs/tags/%/{n}"), ZERO, draft.main))
    }),
];
