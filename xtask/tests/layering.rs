//! Checks the crates' manifests against the table of allowed dependencies. Checks that the core
//! stays pure.

use std::collections::BTreeSet;
use std::path::Path;

use toml::{Table, Value};
use xtask::stage::{Cargo, root};
use xtask::{ci, source};

/// Each directory, and the directories that it may depend on, also for builds and tests. A test
/// that needs more belongs in `tests`.
const MAY_DEPEND_ON: &[(&str, &[&str])] = &[
    ("core", &[DICE]),
    ("core/tests", &["core", WORLD]),
    ("host", &[]),
    ("proto/identity", &["core", "host", GARBLE]),
    ("proto", &["core", "proto/identity", GARBLE]),
    ("proto/generate", &[]),
    ("storage", &["core", "host", DICE, GARBLE]),
    (
        "server",
        &[
            "core",
            "host",
            "proto/identity",
            "proto",
            "storage",
            VIRTUAL_TIME,
            GARBLE,
            PORTS,
        ],
    ),
    (
        "client",
        &["core", "host", "proto/identity", "proto", GARBLE],
    ),
    ("client/test-support", &["core", "client", "server", PORTS]),
    ("server/web", &["core", "client", "server"]),
    (
        "agent",
        &[
            "core",
            "host",
            "proto",
            "client",
            VIRTUAL_TIME,
            GARBLE,
            PORTS,
        ],
    ),
    (
        "agent/drivers/redis",
        &[
            "core",
            "host",
            "client",
            "agent",
            GARBLE,
            PORTS,
            WORLD,
            SIMULATED_DRIVERS,
        ],
    ),
    (
        "agent/drivers/mysql",
        &[
            "core",
            "host",
            "client",
            "agent",
            PORTS,
            WORLD,
            SIMULATED_DRIVERS,
        ],
    ),
    (
        "agent/drivers/postgres",
        &["core", "host", "client", "agent", WORLD, SIMULATED_DRIVERS],
    ),
    ("agent/drivers/postgres/guard", &[]),
    ("agent/drivers/postgres/guard/workers", &[]),
    (
        "agent/drivers/copies",
        &["core", "host", "proto/identity", "proto", "client", "agent"],
    ),
    // The demo uses what users have. The client does not export the types of the core.
    ("cli/demo", &["core", "client"]),
    (
        "cli",
        &[
            "core",
            "host",
            "server",
            "agent",
            "agent/drivers/redis",
            "agent/drivers/mysql",
            "agent/drivers/postgres",
            "agent/drivers/copies",
            "client",
            "server/web",
            "cli/demo",
            VIRTUAL_TIME,
            GARBLE,
        ],
    ),
    ("tests", EVERYTHING),
    (DATABASES, EVERYTHING),
    ("tests/kit/recorder", &[]),
    ("tests/simulations/system", EVERYTHING),
    (WORLD, &["core", DICE]),
    (SIMULATED_DRIVERS, &["core", "client", "agent", WORLD]),
    ("tests/simulations/models", &["core"]),
    (DICE, &[]),
    (VIRTUAL_TIME, &["proto", "storage", DICE]),
    (GARBLE, &[]),
    (PORTS, &[]),
    ("benches", EVERYTHING),
    ("xtask", &[]),
];

/// The tests with real databases.
const DATABASES: &str = "tests/databases";
/// Random choices that a seed repeats.
const DICE: &str = "tests/kit/dice";
/// Garbled bytes for the tests of decoders.
const GARBLE: &str = "tests/kit/garble";
/// The model world, for the simulations of the core and of the stores.
const WORLD: &str = "tests/simulations/world";
/// The shell of the database drivers in that world.
const SIMULATED_DRIVERS: &str = "tests/simulations/drivers";
/// The simulated clock, network and processes.
const VIRTUAL_TIME: &str = "tests/kit/virtual-time";
/// Ports for tests that start servers.
const PORTS: &str = "tests/kit/free-ports";

const EVERYTHING: &[&str] = &[
    "core",
    "host",
    "proto/identity",
    "proto",
    "proto/generate",
    "storage",
    "server",
    "client",
    "agent",
    "agent/drivers/redis",
    "agent/drivers/mysql",
    "agent/drivers/postgres",
    "agent/drivers/copies",
    "server/web",
    "cli/demo",
    "cli",
    "tests",
    "tests/kit/recorder",
    "tests/simulations/system",
    WORLD,
    SIMULATED_DRIVERS,
    DICE,
    VIRTUAL_TIME,
    GARBLE,
    PORTS,
    "benches",
    "xtask",
];

/// A third-party crate, and the only directories whose manifests may name it.
const OWNED: &[(&str, &[&str])] = &[
    ("openraft", &["storage", "server", "tests"]),
    ("sled", &["storage"]),
    (
        "clap",
        &[
            "cli",
            "cli/demo",
            "benches",
            "xtask",
            "tests/simulations/system",
        ],
    ),
    // The agent derives the passwords of stores, and reads the dates of their certificates. The
    // server hashes the passwords of its Sentinel port, and a storage node checks the ids of Git
    // objects.
    (
        "aws-lc-rs",
        &[
            "proto/identity",
            "agent",
            "agent/drivers/redis",
            "agent/drivers/mysql",
            "agent/drivers/postgres",
            "server",
            "agent/drivers/copies",
        ],
    ),
    ("rustls-webpki", &["proto/identity", "agent"]),
    (
        "mysql_async",
        &["agent/drivers/mysql", "tests", DATABASES, "benches"],
    ),
    (
        "tokio-postgres",
        &["agent/drivers/postgres", "tests", DATABASES, "benches"],
    ),
    ("bincode", &["storage"]),
    ("rand_xoshiro", &[DICE]),
    ("stateright", &["tests/simulations/models"]),
    (
        "tonic",
        &[
            "agent",
            "proto",
            "server",
            "client",
            "tests",
            DATABASES,
            "tests/simulations/system",
            "benches",
        ],
    ),
];

/// The only crates that the core may depend on. Its tests may also use [`CORE_IN_TESTS`].
const CORE: &[&str] = &["humantime", "minicbor", "schemars", "serde"];
const CORE_IN_TESTS: &[&str] = &["tenure-dice"];

/// What `core/src/lib.rs` must deny; `core/clippy.toml` says what is disallowed.
const CORE_DENIES: &[&str] = &[
    "clippy::disallowed_methods",
    "clippy::disallowed_types",
    "clippy::disallowed_macros",
    "clippy::float_arithmetic",
    "clippy::arithmetic_side_effects",
    "clippy::wildcard_enum_match_arm",
    "clippy::match_wildcard_for_single_variants",
    "clippy::too_many_lines",
];

struct Dependency {
    package: String,
    table: String,
}

struct Manifest {
    directory: String,
    package: String,
    dependencies: Vec<Dependency>,
}

fn read_toml(path: &Path) -> Table {
    let text =
        std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    text.parse()
        .unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn manifests() -> Vec<Manifest> {
    let workspace = read_toml(&root().join("Cargo.toml"));
    let members = workspace["workspace"]["members"]
        .as_array()
        .expect("the workspace lists its members");
    members
        .iter()
        .map(|member| manifest(member.as_str().expect("a member is a directory")))
        .collect()
}

fn manifest(directory: &str) -> Manifest {
    let table = read_toml(&root().join(directory).join("Cargo.toml"));
    let package = table["package"]["name"]
        .as_str()
        .expect("a package has a name");
    let mut dependencies = Vec::new();
    collect(&table, &mut dependencies);
    if let Some(targets) = table.get("target").and_then(Value::as_table) {
        for target in targets.values().filter_map(Value::as_table) {
            collect(target, &mut dependencies);
        }
    }
    Manifest {
        directory: directory.to_owned(),
        package: package.to_owned(),
        dependencies,
    }
}

fn collect(table: &Table, found: &mut Vec<Dependency>) {
    for kind in ["dependencies", "dev-dependencies", "build-dependencies"] {
        let Some(entries) = table.get(kind).and_then(Value::as_table) else {
            continue;
        };
        for (name, value) in entries {
            let renamed = value.get("package").and_then(Value::as_str);
            found.push(Dependency {
                package: renamed.unwrap_or(name).to_owned(),
                table: kind.to_owned(),
            });
        }
    }
}

fn nothing(complaints: &[String]) {
    assert!(complaints.is_empty(), "\n  {}\n", complaints.join("\n  "));
}

/// A source without its comments and strings. This is rough: the core has no raw strings and no
/// block comments.
fn code(text: &str) -> String {
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    let outside = lines.flat_map(|line| line.split('"').step_by(2));
    outside.collect::<Vec<_>>().join(" ")
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
}

#[test]
fn every_crate_depends_on_what_its_row_allows_and_on_nothing_else_of_ours() {
    let manifests = manifests();
    let mut complaints = Vec::new();
    for manifest in &manifests {
        let Some((_, allowed)) = MAY_DEPEND_ON.iter().find(|(f, _)| *f == manifest.directory)
        else {
            complaints.push(format!(
                "{} has no row in MAY_DEPEND_ON",
                manifest.directory
            ));
            continue;
        };
        for dependency in &manifest.dependencies {
            let ours = manifests.iter().find(|m| m.package == dependency.package);
            if let Some(ours) = ours.filter(|ours| !allowed.contains(&ours.directory.as_str())) {
                let (from, to) = (&manifest.directory, &ours.directory);
                complaints.push(format!(
                    "{from} may not depend on {to} ({})",
                    dependency.table
                ));
            }
        }
    }
    nothing(&complaints);
}

/// A crate in neither list would have tests that nothing runs.
#[test]
fn each_crate_is_tested_by_plain_cargo_test_or_by_the_ci() {
    let workspace = read_toml(&root().join("Cargo.toml"));
    let usual = workspace["workspace"]["default-members"].as_array();
    let usual = usual.expect("the workspace lists its default members");
    for Manifest {
        directory, package, ..
    } in manifests()
    {
        let is_in_ci = ci::TOOLS.contains(&package.as_str()) || package == ci::DATABASE_TESTS;
        let is_default = usual.contains(&Value::from(directory.as_str()));
        assert!(is_in_ci || is_default, "add {directory} to default-members");
    }
}

#[test]
fn the_core_depends_only_on_pure_libraries() {
    let core = manifest("core");
    let mut complaints = Vec::new();
    for Dependency { package, table } in &core.dependencies {
        let known = CORE.contains(&package.as_str());
        let known_in_tests =
            table == "dev-dependencies" && CORE_IN_TESTS.contains(&package.as_str());
        if !known && !known_in_tests {
            complaints.push(format!("core may not name {package} in {table}"));
        }
    }
    nothing(&complaints);
    assert!(
        !core.dependencies.is_empty(),
        "the manifest of the core was not understood"
    );
}

/// The count includes Tenure's own crates, and each version of a crate. The other figure is that of
/// etcd-client 0.21.1 with `tls-aws-lc`, which is the same provider of TLS.
#[test]
fn the_client_library_needs_no_more_crates_than_that_of_etcd() {
    const CRATES_OF_ETCD_CLIENT: usize = 107;
    let tree = Cargo::new(&[
        "tree",
        "--locked",
        "--package=tenure-client",
        "--edges=normal,build",
        "--prefix=none",
    ]);
    let tree = tree.output().expect("cargo lists the dependencies");
    let crates: BTreeSet<&str> = tree
        .lines()
        .filter_map(|line| line.split(" (").next())
        .collect();
    assert!(
        (1..=CRATES_OF_ETCD_CLIENT).contains(&crates.len()),
        "tenure-client needs {} crates. Put the new dependency behind a feature: {crates:#?}",
        crates.len()
    );
}

/// README says that `cargo test` reuses the build of `cargo run`.
#[test]
fn the_tests_change_no_feature_of_a_crate_that_the_program_needs() {
    let features = |edges: &str| -> BTreeSet<String> {
        let tree = Cargo::new(&[
            "tree",
            "--locked",
            "--prefix=none",
            "--format={p} {f}",
            edges,
        ]);
        let tree = tree.output().expect("cargo lists the dependencies");
        tree.lines().map(|line| line.replace(" (*)", "")).collect()
    };
    let for_programs = features("--edges=normal,build");
    let for_tests = features("--edges=normal,build,dev");
    let built_twice = Vec::from_iter(for_programs.difference(&for_tests));
    assert!(
        built_twice.is_empty(),
        "only [dev-dependencies] turn on a feature of {built_twice:?}. Turn it on in tests/simulations/system/Cargo.toml as well"
    );
}

#[test]
fn third_party_crates_stay_with_their_owners() {
    let mut complaints = Vec::new();
    for manifest in manifests() {
        for Dependency { package, table } in &manifest.dependencies {
            let owners = OWNED
                .iter()
                .find(|(name, _)| name == package)
                .map(|(_, owners)| *owners);
            if owners.is_some_and(|owners| !owners.contains(&manifest.directory.as_str())) {
                complaints.push(format!(
                    "{} may not name {package} in {table}",
                    manifest.directory
                ));
            }
        }
    }
    nothing(&complaints);
}

#[test]
fn the_core_denies_what_would_make_it_impure() {
    let lib = std::fs::read_to_string(root().join("core/src/lib.rs")).expect("the core has a root");
    let code: String = code(&lib).split_whitespace().collect();
    let denied: BTreeSet<&str> = code
        .split("#![deny(")
        .skip(1)
        .filter_map(|rest| rest.split_once(")]"))
        .flat_map(|(lints, _)| lints.split(','))
        .collect();
    for lint in CORE_DENIES {
        assert!(
            denied.contains(lint),
            "core/src/lib.rs does not deny {lint}"
        );
    }
    let clippy = read_toml(&root().join("core/clippy.toml"));
    for list in [
        "disallowed-methods",
        "disallowed-types",
        "disallowed-macros",
    ] {
        let filled = clippy
            .get(list)
            .and_then(Value::as_array)
            .is_some_and(|l| !l.is_empty());
        assert!(filled, "core/clippy.toml has no {list}");
    }
}

#[test]
fn the_core_has_no_async_code_and_no_lint_exceptions() {
    let mut complaints = Vec::new();
    let files = source::files(&root().join("core/src")).expect("the core can be read");
    assert!(!files.is_empty());
    for file in files {
        let code = code(&file.text);
        let all: BTreeSet<&str> = words(&code).collect();
        for word in ["async", "await", "unsafe"] {
            if all.contains(word) {
                complaints.push(format!("{}: no `{word}` in the core", file.path));
            }
        }
        let dense: String = code.split_whitespace().collect();
        for excuse in ["allow(", "expect("] {
            for lint in ["clippy::disallowed_", "clippy::float_arithmetic"] {
                if dense.contains(&format!("{excuse}{lint}")) {
                    complaints.push(format!("{}: {lint}… may not be suppressed here", file.path));
                }
            }
        }
    }
    nothing(&complaints);
}

/// The directories of `core/src`, in the order of the table in its `lib.rs`.
const SUBJECTS: [&str; 8] = [
    "values", "access", "records", "copies", "state", "recovery", "failover", "health",
];

#[test]
fn each_subject_of_the_core_uses_only_earlier_ones() {
    let mut complaints = Vec::new();
    let files = source::files(&root().join("core/src")).expect("the core can be read");
    for file in files.iter().filter(|file| file.path != "lib.rs") {
        let own = file.path.split('/').next();
        let Some(rank) = SUBJECTS.iter().position(|subject| Some(*subject) == own) else {
            complaints.push(format!("{} is in none of {SUBJECTS:?}", file.path));
            continue;
        };
        for path in code(&file.text).split("crate::").skip(1) {
            let used = path.split([':', ';', ' ']).next().unwrap_or_default();
            if !SUBJECTS[..=rank].contains(&used) {
                complaints.push(format!("{} may not use crate::{used}", file.path));
            }
        }
    }
    nothing(&complaints);
}
