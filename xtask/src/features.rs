//! Compiles each feature set of the published crates as a user would: from a project outside the
//! workspace.
//!
//! Inside the workspace, cargo unifies features. So `tenure-client` always has `tls` there, and
//! code that needs it by mistake still compiles.

use std::fs;
use std::path::Path;

use toml::{Table, Value};

use crate::stage::{Cargo, Failure, root, timed};

/// Checks every combination of features of every crate with `publish = true`.
///
/// # Errors
/// A manifest cannot be read, or a combination does not compile.
pub fn check() -> Result<(), Failure> {
    let failed = |what| Failure {
        what,
        repeat: "cargo xtask verify features".to_owned(),
    };
    let project =
        tempfile::tempdir().map_err(|error| failed(format!("no temporary directory: {error}")))?;
    timed("feature sets", || {
        for published in published(&root()).map_err(failed)? {
            for features in subsets(&published.features) {
                let name = format!("{} with the features {features:?}", published.name);
                println!("==> {name}");
                write_project(project.path(), &published, &features).map_err(failed)?;
                let manifest = project.path().join("Cargo.toml").display().to_string();
                let target = root().join("target/outside").display().to_string();
                let check = Cargo::new(&["check", "--quiet", "--manifest-path", &manifest]);
                let checked = check.env("CARGO_TARGET_DIR", target).run(&name);
                checked.map_err(|failure| failed(failure.what))?;
            }
        }
        Ok(())
    })
}

#[derive(Debug)]
struct Published {
    name: String,
    /// The crate's directory, relative to the root.
    directory: String,
    /// All features but `default`.
    features: Vec<String>,
}

fn read_manifest(directory: &Path) -> Result<Table, String> {
    let file = directory.join("Cargo.toml");
    let text = fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))?;
    text.parse()
        .map_err(|error| format!("{}: {error}", file.display()))
}

fn published(root: &Path) -> Result<Vec<Published>, String> {
    let workspace = read_manifest(root)?;
    let members = workspace["workspace"]["members"].as_array();
    let mut found = Vec::new();
    for directory in members.into_iter().flatten().filter_map(Value::as_str) {
        let manifest = read_manifest(&root.join(directory))?;
        let package = &manifest["package"];
        if package.get("publish") != Some(&Value::Boolean(true)) {
            continue;
        }
        let features = manifest.get("features").and_then(Value::as_table);
        let features = features.into_iter().flat_map(Table::keys);
        found.push(Published {
            name: package["name"].as_str().unwrap_or_default().to_owned(),
            directory: directory.to_owned(),
            features: features
                .filter(|name| *name != "default")
                .cloned()
                .collect(),
        });
    }
    Ok(found)
}

fn subsets(features: &[String]) -> Vec<Vec<String>> {
    let mut all = vec![Vec::new()];
    for feature in features {
        for mut subset in all.clone() {
            subset.push(feature.clone());
            all.push(subset);
        }
    }
    all
}

fn write_project(project: &Path, published: &Published, features: &[String]) -> Result<(), String> {
    let manifest = format!(
        "[package]\nname = \"outside\"\nedition = \"2024\"\n[lib]\npath = \"lib.rs\"\n[workspace]\n\
         [dependencies]\n{} = {{ path = {:?}, default-features = false, features = {features:?} }}\n",
        published.name,
        root().join(&published.directory),
    );
    // Without a use of the crate, cargo warns of an unused dependency.
    let source = format!("pub use {};\n", published.name.replace('-', "_"));
    let write = || {
        fs::write(project.join("Cargo.toml"), manifest)?;
        fs::write(project.join("lib.rs"), source)?;
        // With the workspace's lock file, a new release of a dependency cannot fail this check.
        fs::copy(root().join("Cargo.lock"), project.join("Cargo.lock")).map(drop)
    };
    write().map_err(|error| format!("{}: {error}", project.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_client_is_checked_with_and_without_tls() {
        let all = published(&root()).unwrap();
        let client = all
            .iter()
            .find(|package| package.name == "tenure-client")
            .unwrap();
        let sets = subsets(&client.features);
        assert!(sets.contains(&vec![]) && sets.contains(&vec!["tls".to_owned()]));
        assert!(all.iter().all(|package| package.name != "tenure-server"));
    }
}
