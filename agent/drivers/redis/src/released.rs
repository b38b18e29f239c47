//! The agent goes on without a journal that it cannot read, so only this test notices a changed
//! format.

use std::path::Path;

use tenure_agent::driver::{InstanceAt, Journal};
use tenure_core::values::{Endpoint, ServiceName};

use crate::facts::notes::Notes;

#[test]
fn every_released_journal_is_read() {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/released");
    let paths = releases
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().path());
    for directory in paths.filter(|path| path.is_dir()) {
        let instance = InstanceAt {
            service: ServiceName::new("cache").unwrap(),
            endpoint: Endpoint::new("db-1:1").unwrap(),
            directory,
        };
        let (journal, _) = Journal::<Notes>::open(&instance);
        assert!(journal.notes().role.is_some(), "{instance:?}");
    }
}
