//! Modules of one crate must not form a dependency cycle: no module in a cycle can be read or tested alone.
//!
//! A module and its own submodules count as one thing. So a submodule may use what its parents define.

use std::collections::{BTreeMap, BTreeSet};

use super::{MAY_DEPEND_ON, nothing, sources};
use xtask::source::{self, SourceFile};

/// The path of a module within its crate.
type Module = Vec<String>;

/// The modules of a crate, and for each the modules that it uses.
type Uses = BTreeMap<Module, BTreeSet<Module>>;

/// The module of a file. The root of a crate has an empty path.
fn module(file: &str) -> Module {
    let path = file.trim_end_matches(".rs");
    let mut names: Module = path.split('/').map(str::to_owned).collect();
    if matches!(path, "lib" | "main") || path.ends_with("/mod") {
        names.pop();
    }
    names
}

/// All paths of a tree such as `crate::a::{b, c::{d, e}}`.
fn expand(tree: &str) -> Vec<String> {
    let Some((start, rest)) = tree.split_once('{') else {
        return vec![tree.to_owned()];
    };
    let (mut depth, mut branches) = (0, vec![String::new()]);
    for letter in rest.chars() {
        match letter {
            '}' if depth == 0 => break,
            ',' if depth == 0 => branches.push(String::new()),
            _ => {
                depth += i32::from(letter == '{') - i32::from(letter == '}');
                branches.last_mut().expect("there is one").push(letter);
            }
        }
    }
    let paths = branches.iter().flat_map(|branch| expand(branch));
    paths.map(|path| format!("{start}{path}")).collect()
}

/// The paths that a source names, except in its tests.
fn paths(text: &str) -> Vec<String> {
    let code = source::without_tests(&source::code(text));
    let is_letter = |c: char| c.is_alphanumeric() || c == '_';
    let mut found = Vec::new();
    for (at, word) in code.match_indices("use ") {
        if !code[..at].ends_with(is_letter) {
            let tree = code[at + word.len()..].split(';').next();
            found.extend(expand(
                &tree
                    .unwrap_or_default()
                    .split_whitespace()
                    .collect::<String>(),
            ));
        }
    }
    for start in ["crate::", "super::"] {
        for rest in code.split(start).skip(1) {
            let path = rest.split(|c| !is_letter(c) && c != ':').next();
            found.extend(
                path.filter(|path| !path.ends_with("::"))
                    .map(|path| format!("{start}{path}")),
            );
        }
    }
    found
}

/// The module that `path` refers to from module `by`. None for `by` itself, its parents and other crates.
fn used(by: &Module, path: &str, modules: &BTreeSet<Module>) -> Option<Module> {
    let mut names = path.split("::").peekable();
    let mut found = by.clone();
    match names.next_if(|name| matches!(*name, "crate" | "self")) {
        Some("crate") => found.clear(),
        Some(_) => {}
        None => {
            while names.next_if_eq(&"super").is_some() {
                found.pop();
            }
        }
    }
    for name in names {
        found.push(name.to_owned());
        if !modules.contains(&found) {
            found.pop();
            break;
        }
    }
    (!by.starts_with(&found)).then_some(found)
}

fn uses(files: &[SourceFile]) -> Uses {
    let modules: BTreeSet<Module> = files.iter().map(|file| module(&file.path)).collect();
    let of = |file: &SourceFile| {
        let by = module(&file.path);
        let named = paths(&file.text);
        let used = named
            .iter()
            .filter_map(|path| used(&by, path, &modules))
            .collect();
        (by, used)
    };
    files.iter().map(of).collect()
}

/// All modules that `from` needs, directly or through others.
fn needed(from: &Module, uses: &Uses) -> BTreeSet<Module> {
    let mut found = BTreeSet::new();
    let mut next = vec![from];
    while let Some(module) = next.pop() {
        let new = uses[module]
            .iter()
            .filter(|used| found.insert((*used).clone()));
        next.extend(new);
    }
    found
}

fn circles(files: &[SourceFile]) -> Vec<String> {
    let uses = uses(files);
    let needed: BTreeMap<&Module, BTreeSet<Module>> = uses
        .keys()
        .map(|module| (module, needed(module, &uses)))
        .collect();
    let mut found = Vec::new();
    for (module, _) in needed.iter().filter(|(module, all)| all.contains(**module)) {
        let back = uses[*module]
            .iter()
            .filter(|used| needed[used].contains(*module));
        let back: Vec<String> = back.map(|used| used.join("::")).collect();
        found.push(format!(
            "{} needs {}, and the other way round",
            module.join("::"),
            back.join(", ")
        ));
    }
    found
}

#[test]
fn no_modules_of_a_crate_need_each_other_in_a_circle() {
    let mut complaints = Vec::new();
    for (folder, _) in MAY_DEPEND_ON {
        let source = format!("{folder}/src/");
        let files = sources(folder)
            .into_iter()
            .filter(|file| folder.starts_with("tests") || !file.is_test());
        let files: Vec<SourceFile> = files
            .filter_map(|file| {
                let path = file.path.strip_prefix(&source)?.to_owned();
                Some(SourceFile { path, ..file })
            })
            .collect();
        let found = circles(&files).into_iter();
        complaints.extend(found.map(|circle| format!("{folder}: {circle}")));
    }
    nothing(&complaints);
}

#[test]
fn a_circle_is_found_through_trees_and_plain_paths() {
    let file = |path: &str, text: &str| SourceFile {
        path: path.to_owned(),
        text: text.to_owned(),
    };
    let mut files = vec![
        file("lib.rs", "mod a;\nmod b;\nmod c;"),
        file("a.rs", "use crate::{b::{B, inner::C}, Root};"),
        file("a/below.rs", "use super::A;"),
        file("b.rs", "fn f() { crate::c::f() }"),
        file("b/inner.rs", "// crate::a::A"),
        file(
            "c.rs",
            "#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}\n",
        ),
    ];
    assert_eq!(circles(&files), [""; 0]);
    files[5].text = "use super::a::A;".to_owned();
    assert_eq!(circles(&files).len(), 3);
}
