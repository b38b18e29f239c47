//! Builds the pushes of one case.

use tenure_dice::Dice;

use super::wire::{self, Id, Push, ZERO, tree_entry};

/// A well-formed author, committer or tagger.
pub const PERSON: &str = "A <a@example.com> 1700000000 +0000";

/// Collects objects and commands, until [`send`](Self::send) makes a push of them.
pub struct Draft {
    pub dice: Dice,
    /// The tip of the default branch.
    pub main: Id,
    /// A word that no other case uses.
    pub word: String,
    /// The entries of the next pack.
    pub entries: Vec<Vec<u8>>,
    pub next: Push,
    pushes: Vec<Push>,
}

impl Draft {
    pub fn new(seed: u64, main: Id) -> Self {
        Self {
            dice: Dice::new(seed),
            main,
            word: format!("w{seed:x}"),
            entries: Vec::new(),
            next: Push::default(),
            pushes: Vec::new(),
        }
    }

    /// A text that no object has yet.
    pub fn text(&mut self) -> String {
        format!("{:016x}", self.dice.number())
    }

    pub fn object(&mut self, kind: &str, data: impl AsRef<[u8]>) -> Id {
        let data = data.as_ref();
        self.entries
            .push(wire::pack_entry(kind, data.len(), None, data));
        Id::of(kind, data)
    }

    pub fn blob(&mut self) -> Id {
        let text = self.text();
        self.object("blob", text)
    }

    pub fn tree_of(&mut self, label: &str, id: Id) -> Id {
        self.object("tree", tree_entry(label, id))
    }

    pub fn tree(&mut self) -> Id {
        let blob = self.blob();
        self.tree_of("100644 file", blob)
    }

    pub fn commit_of(&mut self, tree: Id, parents: &[Id]) -> Id {
        let parents = String::from_iter(parents.iter().map(|parent| format!("parent {parent}\n")));
        let message = self.text();
        let text =
            format!("tree {tree}\n{parents}author {PERSON}\ncommitter {PERSON}\n\n{message}\n");
        self.object("commit", text)
    }

    pub fn child_of(&mut self, parents: &[Id]) -> Id {
        let tree = self.tree();
        self.commit_of(tree, parents)
    }

    pub fn commit(&mut self) -> Id {
        self.child_of(&[self.main])
    }

    /// An object whose text has placeholders for well-formed parts.
    pub fn filled_in(&mut self, kind: &str, template: &str) -> Id {
        let text = template
            .replace("$tree", &self.tree().to_string())
            .replace("$blob", &self.blob().to_string())
            .replace("$main", &self.main.to_string())
            .replace("$missing", &wire::MISSING.to_string())
            .replace("$people", "author $person\ncommitter $person")
            .replace("$person", PERSON)
            .replace("$word", &self.word);
        self.object(kind, text)
    }

    /// Adds a command. Each `%` in the name becomes the case's own word.
    pub fn update(&mut self, name: impl AsRef<[u8]>, old: Id, new: Id) {
        let parts = Vec::from_iter(name.as_ref().split(|byte| *byte == b'%'));
        let mut command = format!("{old} {new} ").into_bytes();
        command.extend(parts.join(self.word.as_bytes()));
        self.next.commands.push(command);
    }

    /// Creates a ref at a new, ordinary commit.
    pub fn create(&mut self, name: impl AsRef<[u8]>) -> Id {
        let commit = self.commit();
        self.update(name, ZERO, commit);
        commit
    }

    /// The same in a push of its own.
    pub fn existing(&mut self, name: &str) -> Id {
        let commit = self.create(name);
        self.send();
        commit
    }

    /// Creates a branch with a new name.
    pub fn branch(&mut self, tip: Id) {
        let name = format!("refs/heads/{}", self.text());
        self.update(name, ZERO, tip);
    }

    /// Creates a branch that has this tree, at its tip or in its history.
    pub fn branch_with_tree(&mut self, tree: Id) {
        let mut tip = self.commit_of(tree, &[self.main]);
        if self.dice.one_in(3) {
            tip = self.child_of(&[tip]);
        }
        self.branch(tip);
    }

    pub fn branch_with_file(&mut self, name: &str, blob: Id) {
        let tree = self.tree_of(&format!("100644 {name}"), blob);
        self.branch_with_tree(tree);
    }

    /// Ends a push. Returns its pack, which the caller may still damage.
    pub fn send(&mut self) -> &mut Vec<u8> {
        // An ordinary branch beside the odd one shows whether a push is applied as a whole.
        if self.dice.one_in(4) {
            let tip = self.commit();
            self.branch(tip);
        }
        // From 100 objects on, git checks a pack with another program.
        if !self.entries.is_empty() && self.dice.one_in(5) {
            for _ in 0..100 {
                self.blob();
            }
        }
        shuffle(&mut self.dice, &mut self.entries);
        let deletes = |command: &Vec<u8>| command[41..].starts_with(ZERO.to_string().as_bytes());
        if !self.next.commands.iter().all(deletes) {
            self.next.pack = wire::pack(&std::mem::take(&mut self.entries));
        }
        self.pushes.push(std::mem::take(&mut self.next));
        &mut self.pushes.last_mut().expect("it was just added").pack
    }

    pub fn finish(mut self) -> Vec<Push> {
        if !self.next.commands.is_empty() {
            self.send();
        }
        self.pushes
    }
}

pub fn shuffle<T>(dice: &mut Dice, all: &mut [T]) {
    for at in 1..all.len() {
        all.swap(at, dice.up_to(at));
    }
}
