//! The modules of a crate do not import each other in a cycle, so one can read them from the bottom
//! up.
//!
//! A module imports another if it names an item that the other defines, in a `use` or in a path.
//! Re-exports are followed, so `use crate::Thing` counts against the module that defines `Thing`.
//!
//! A parent and its descendants form one unit: the parent often defines a type whose fields and
//! methods its children supply. So a cycle is allowed if one of its modules is an ancestor of all
//! the others. Every other cycle is refused.
//!
//! The check sees names, not types. A call of a method therefore imports nothing, wherever its
//! `impl` block is. Tests are not checked, but the libraries and programs under `tests` are.

mod modules;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};

use serde_json::Value;
use xtask::stage::{Cargo, root};

use modules::{Crate, Import, ModulePath};

/// The forbidden cycles of a crate, each as the lines that describe its imports.
fn cycles(of: &Crate) -> Vec<Vec<String>> {
    let imports = of.imports();
    let mut by_importer: BTreeMap<&ModulePath, Vec<&Import>> = BTreeMap::new();
    for import in &imports {
        by_importer.entry(&import.from).or_default().push(import);
    }
    let (mut cycles, mut reported) = (Vec::new(), BTreeSet::new());
    for import in &imports {
        // A forbidden cycle has an import between two branches of its modules' nearest common
        // ancestor, and comes back without passing through that ancestor.
        let Import { from, to, .. } = import;
        if from.starts_with(to) || to.starts_with(from) || reported.contains(from) {
            continue;
        }
        let shared = from.iter().zip(to).take_while(|(a, b)| a == b).count();
        if let Some(back) = way_back(import, &from[..shared], &by_importer) {
            reported.extend(back.iter().map(|step| &step.from));
            cycles.push(back.into_iter().map(describe).collect());
        }
    }
    cycles
}

/// The shortest cycle that begins with `first`, among the modules below `ancestor`.
fn way_back<'a>(
    first: &'a Import,
    ancestor: &[String],
    by_importer: &BTreeMap<&ModulePath, Vec<&'a Import>>,
) -> Option<Vec<&'a Import>> {
    let mut seen = BTreeSet::from([&first.to]);
    let mut ways = VecDeque::from([vec![first]]);
    while let Some(way) = ways.pop_front() {
        let end = &way.last()?.to;
        if *end == first.from {
            return Some(way);
        }
        for next in by_importer.get(end).into_iter().flatten() {
            let is_below = next.to.starts_with(ancestor) && next.to != ancestor;
            if is_below && seen.insert(&next.to) {
                ways.push_back([way.as_slice(), &[next]].concat());
            }
        }
    }
    None
}

fn describe(Import { from, to, spelling }: &Import) -> String {
    format!("{} -> {} ({spelling})", from.join("::"), to.join("::"))
}

/// The root file of each library, program, bench and example.
fn crate_roots() -> Vec<PathBuf> {
    let metadata = Cargo::new(&["metadata", "--no-deps", "--format-version=1"]).output();
    let metadata = metadata.expect("cargo lists the packages");
    let metadata: Value = serde_json::from_str(&metadata).expect("cargo prints JSON");
    let list = |value: &Value| value.as_array().expect("a list").clone();
    list(&metadata["packages"])
        .iter()
        .flat_map(|package| list(&package["targets"]))
        .filter(|target| target["kind"][0] != "test")
        .map(|target| PathBuf::from(target["src_path"].as_str().expect("a path")))
        .collect()
}

#[test]
fn no_crate_has_an_import_cycle() {
    let roots = crate_roots();
    assert!(roots.iter().any(|file| file.ends_with("core/src/lib.rs")));
    let mut complaints = Vec::new();
    for file in roots {
        let modules = Crate::read(&file, &|path| std::fs::read_to_string(path).ok());
        let file = file.strip_prefix(root()).unwrap_or(&file).display();
        for cycle in cycles(&modules) {
            complaints.push(format!("{file}:\n  {}", cycle.join("\n  ")));
        }
    }
    assert!(
        complaints.is_empty(),
        "move what these modules share into a module that imports none of them:\n{}\n",
        complaints.join("\n")
    );
}

/// The cycles of a made-up crate. The first of its files is the root.
fn cycles_in(files: &[(&str, &str)]) -> Vec<Vec<String>> {
    let read = |path: &Path| {
        let file = files.iter().find(|(name, _)| Path::new(name) == path);
        file.map(|(_, text)| (*text).to_owned())
    };
    cycles(&Crate::read(Path::new(files[0].0), &read))
}

/// The cycles of a crate in which `a` imports `b::B`, and `b` has the code `of_b`.
fn cycles_with(of_root: &str, of_b: &str) -> Vec<Vec<String>> {
    cycles_in(&[
        ("lib.rs", &format!("mod a; mod b; {of_root}")),
        (
            "a.rs",
            "use crate::b::B; pub struct A; pub fn a() {} number! { Id }",
        ),
        ("b/mod.rs", &format!("pub struct B; {of_b}")),
    ])
}

#[test]
fn a_cycle_is_found_however_its_import_is_spelt() {
    assert!(cycles_with("", "").is_empty());
    for (of_b, spelling) in [
        ("use crate::a::A;", "crate::a::A"),
        ("use super::{a::{A as Other}};", "super::a::A"),
        ("use crate::a::{self}; fn f() { a::a() }", "a::a"),
        ("use crate::a::*; fn f(_: A) {}", "A"),
        ("use crate::a::Id;", "crate::a::Id"),
        ("fn f() { assert!(crate::a::A::ok()) }", "crate::a::A::ok"),
    ] {
        let found = cycles_with("", of_b);
        let [cycle] = &found[..] else {
            panic!("{of_b}: {found:?}");
        };
        assert_eq!(cycle[1], format!("b -> a ({spelling})"));
    }
}

#[test]
fn a_re_export_does_not_hide_a_cycle() {
    for of_root in [
        "pub use a::A as Thing;",
        "pub use face::*; mod face { pub use crate::a::A as Thing; }",
    ] {
        let found = cycles_with(of_root, "use crate::Thing;");
        assert_eq!(found.len(), 1, "{of_root}");
        assert_eq!(found[0][1], "b -> a (crate::Thing)");
    }
    // The function `a` has the name of its module.
    assert_eq!(cycles_with("pub use a::a;", "use crate::a;").len(), 1);
}

#[test]
fn tests_comments_and_unused_re_exports_import_nothing() {
    for of_b in [
        "#[cfg(test)] mod tests { use crate::a::A; }",
        "/// See [`crate::a::A`].\nfn f() {}",
        "pub use crate::a::A;",
    ] {
        assert!(cycles_with("", of_b).is_empty(), "{of_b}");
    }
    assert_eq!(
        cycles_with("", "pub use crate::a::A; fn f(_: A) {}").len(),
        1
    );
}

#[test]
fn only_a_common_ancestor_may_be_part_of_a_cycle() {
    let with = |of_child: &str| {
        cycles_in(&[
            ("lib.rs", "mod parent; mod other;"),
            ("other.rs", "use crate::parent::Whole; pub struct Other;"),
            ("parent.rs", "mod child; pub struct Whole(child::Part);"),
            ("parent/child.rs", &format!("pub struct Part; {of_child}")),
        ])
    };
    assert!(with("impl super::Whole {}").is_empty());
    assert_eq!(
        with("use crate::other::Other;"),
        [[
            "other -> parent (crate::parent::Whole)",
            "parent -> parent::child (child::Part)",
            "parent::child -> other (crate::other::Other)",
        ]]
    );
}
