//! The driver reads the files of every release.

use std::path::{Path, PathBuf};

use tenure_agent::driver::helper::HelperConfig;
use tenure_agent::driver::{InstanceAt, Journal};
use tenure_core::values::{Endpoint, ServiceName};

use crate::facts::{Layout, Notes};

fn releases() -> impl Iterator<Item = PathBuf> {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/released");
    let entries = releases.read_dir().unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.filter(|path| path.is_dir())
}

/// The agent goes on without a journal that it cannot read, so only this test notices a changed
/// format.
#[test]
fn every_released_journal_is_read() {
    for directory in releases() {
        let instance = InstanceAt {
            service: ServiceName::new("pg").unwrap(),
            endpoint: Endpoint::new("db-1:1").unwrap(),
            directory,
        };
        let (journal, _) = Journal::<Notes>::open(&instance);
        assert!(journal.notes().is_managed(), "{instance:?}");
    }
}

/// An upgrade does not write the helper's file anew.
#[test]
fn every_released_file_of_the_helper_is_read() {
    for directory in releases() {
        let text = std::fs::read_to_string(directory.join("pg.helper.toml")).unwrap();
        let config: HelperConfig = toml::from_str(&text).unwrap();
        config.layout.try_into::<Layout>().unwrap();
    }
}
