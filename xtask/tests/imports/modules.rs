//! Reads the modules of a crate, and finds the module that defines what a path names.
//!
//! This works on tokens rather than on a syntax tree, so that it also sees the paths in the
//! arguments of macros. Items that only tests compile are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use proc_macro2::TokenTree;

use crate::product::{self, is};

/// The segments of a path, such as `["crate", "raft", "Peers"]`.
type Segments = Vec<String>;

/// The way to a module from the root of its crate. That of the root is empty.
pub type ModulePath = Vec<String>;

/// One module's use of an item that another module of the crate defines.
pub struct Import {
    pub from: ModulePath,
    pub to: ModulePath,
    /// The path as `from` spells it.
    pub spelling: String,
}

#[derive(Default)]
struct Module {
    /// The names that `use` binds here, each with the path that it stands for.
    aliases: BTreeMap<String, Segments>,
    /// The paths before each `::*`.
    globs: Vec<Segments>,
    /// The items that are defined here.
    items: BTreeSet<String>,
    /// The paths that the code here needs. A `pub use` hands a name on, and needs it only if the
    /// code mentions the name as well.
    needs: BTreeSet<Segments>,
}

/// The modules of one crate.
pub struct Crate(BTreeMap<ModulePath, Module>);

/// Returns the text of a file, if there is such a file.
pub type ReadFile<'a> = &'a dyn Fn(&Path) -> Option<String>;

impl Crate {
    /// Reads the file `root`, and every module that it declares.
    pub fn read(root: &Path, read: ReadFile) -> Self {
        let mut modules = Self(BTreeMap::new());
        let text = read(root).unwrap_or_else(|| panic!("cannot read {}", root.display()));
        let directory = root.parent().expect("a file is in a directory");
        modules.add(Vec::new(), &product::tokens(&text), directory, read);
        modules
    }

    /// Adds a module and its descendants, whose files are in `directory`.
    fn add(&mut self, path: ModulePath, tokens: &[TokenTree], directory: &Path, read: ReadFile) {
        let mut code = Vec::new();
        let mut rest = tokens;
        while let [first, after @ ..] = rest {
            rest = after;
            if let (true, [name, body, after @ ..]) = (is(first, "mod"), after) {
                rest = after;
                let below = directory.join(name.to_string());
                let attribute = code.last().map(product::within).unwrap_or_default();
                let tokens = match is(body, ";") {
                    // Such a module is borrowed from another crate, and is checked there.
                    true if attribute.first().is_some_and(|word| is(word, "path")) => Vec::new(),
                    true => product::tokens(&module_file(&below, read)),
                    false => product::within(body),
                };
                self.add(child(&path, &name.to_string()), &tokens, &below, read);
            } else {
                code.push(first.clone());
            }
        }
        let mut module = Module::default();
        module.scan(&code);
        module.items = defined_items(&code, &module.aliases);
        self.0.insert(path, module);
    }

    /// Every use of an item of this crate outside the module that defines it.
    pub fn imports(&self) -> Vec<Import> {
        let mut imports = Vec::new();
        for (from, module) in &self.0 {
            for path in &module.needs {
                let home = self.home(from, path, &mut Vec::new());
                imports.extend(home.filter(|to| to != from).map(|to| Import {
                    from: from.clone(),
                    to,
                    spelling: path.join("::"),
                }));
            }
        }
        imports
    }

    /// The module that defines the item which `path` names in the module `here`. Returns `None`
    /// for a module, a local variable, or an item of another crate.
    ///
    /// `open` holds the names that are being looked up, because globs can lead back to them.
    fn home(
        &self,
        here: &[String],
        path: &[String],
        open: &mut Vec<Segments>,
    ) -> Option<ModulePath> {
        let (name, rest) = path.split_first()?;
        match name.as_str() {
            "crate" => return self.home(&[], rest, open),
            "super" => return self.home(here.split_last()?.1, rest, open),
            "self" => return self.home(here, rest, open),
            _ => {}
        }
        let (module, named) = (&self.0[here], child(here, name));
        // A function may share its name with a module. Only the module has anything below it.
        if !rest.is_empty() && self.0.contains_key(&named) {
            return self.home(&named, rest, open);
        }
        let alias = module.aliases.get(name);
        if module.items.contains(name) && (rest.is_empty() || alias.is_none()) {
            return Some(here.to_vec());
        }
        if open.contains(&named) {
            return None;
        }
        open.push(named);
        let home = match alias {
            Some(alias) => self.home(here, &[alias.as_slice(), rest].concat(), open),
            None => module
                .globs
                .iter()
                .find_map(|glob| self.home(here, &[glob.as_slice(), path].concat(), open)),
        };
        open.pop();
        home
    }
}

impl Module {
    /// Notes the imports and the paths in `tokens`, and in the groups within them.
    fn scan(&mut self, tokens: &[TokenTree]) {
        let mut at = 0;
        while let Some(tree) = tokens.get(at) {
            let (before, from_here) = tokens.split_at(at);
            // In `impl Trait + use<'a>`, the word begins no import.
            if is(tree, "use") && !is(&from_here[1], "<") {
                let length = from_here.iter().take_while(|tree| !is(tree, ";")).count();
                let paths = self.bind(&[], &from_here[1..length]);
                if !before.iter().rev().take(2).any(|tree| is(tree, "pub")) {
                    self.needs.extend(paths);
                }
                at += length;
                continue;
            }
            let (path, after) = leading_path(from_here);
            let is_member = matches!(before, [.., owner, dot] if is(dot, ".") && !is(owner, "."));
            if !path.is_empty() && !is_member {
                self.needs.insert(path);
            }
            self.scan(&product::within(tree));
            at += (from_here.len() - after.len()).max(1);
        }
    }

    /// Notes the names that one branch of a `use` binds, and returns their paths.
    fn bind(&mut self, prefix: &[String], branch: &[TokenTree]) -> Vec<Segments> {
        let (segments, after) = leading_path(branch);
        let mut path = [prefix, &segments].concat();
        if path.last().is_some_and(|last| last == "self") && !prefix.is_empty() {
            path.pop();
        }
        let name = match after {
            [.., star] if is(star, "*") => {
                self.globs.push(path.clone());
                return vec![path];
            }
            [.., list @ TokenTree::Group(_)] => {
                let list = product::within(list);
                let branches = list.split(|tree| is(tree, ","));
                return branches
                    .filter(|branch| !branch.is_empty())
                    .flat_map(|branch| self.bind(&path, branch))
                    .collect();
            }
            [.., renamed] => renamed.to_string(),
            [] => path.last().expect("a path has a segment").clone(),
        };
        self.aliases.insert(name, path.clone());
        vec![path]
    }
}

/// Splits `a::b::c` from the tokens that follow it.
fn leading_path(tokens: &[TokenTree]) -> (Segments, &[TokenTree]) {
    let [TokenTree::Ident(first), after @ ..] = tokens else {
        return (Vec::new(), tokens);
    };
    let (mut path, mut rest) = (vec![first.to_string()], after);
    while let [one, two, TokenTree::Ident(next), after @ ..] = rest
        && is(one, ":")
        && is(two, ":")
    {
        path.push(next.to_string());
        rest = after;
    }
    (path, rest)
}

/// The names of the items among a module's tokens. A macro is taken to define the types that its
/// arguments name, unless the module imports them.
fn defined_items(tokens: &[TokenTree], imported: &BTreeMap<String, Segments>) -> BTreeSet<String> {
    const DEFINING: &[&str] = &[
        "const", "enum", "fn", "static", "struct", "trait", "type", "union",
    ];
    let mut items = BTreeSet::new();
    for (at, tree) in tokens.iter().enumerate() {
        match &tokens[..at] {
            [.., word] if DEFINING.iter().any(|defining| is(word, defining)) => {
                items.insert(tree.to_string());
            }
            [.., word, _] if is(word, "macro_rules") => {
                items.insert(tree.to_string());
            }
            [.., TokenTree::Ident(_), bang] if is(bang, "!") => {
                let arguments = product::within(tree);
                let names = arguments.iter().map(ToString::to_string).filter(|name| {
                    name.starts_with(char::is_uppercase) && !imported.contains_key(name)
                });
                items.extend(names);
            }
            _ => {}
        }
    }
    items
}

/// The text of the module whose children would be in `directory`.
fn module_file(directory: &Path, read: ReadFile) -> String {
    let text = read(&directory.with_extension("rs")).or_else(|| read(&directory.join("mod.rs")));
    text.unwrap_or_else(|| panic!("no file for the module {}", directory.display()))
}

fn child(parent: &[String], name: &str) -> Segments {
    [parent, &[name.to_owned()]].concat()
}
