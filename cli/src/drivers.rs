//! The drivers that this program has. No other file of the command line names one, which
//! `xtask/tests/drivers.rs` checks.

use tenure_agent::driver::DriverKind;
use tenure_agent::driver::machine::MachinePart;

/// The stores that this program can manage.
pub const STORES: &[DriverKind] = &[
    tenure_redis::KIND,
    tenure_mysql::KIND,
    tenure_postgres::KIND,
    tenure_copies::FILES,
    tenure_copies::GIT,
];

/// A driver whose stores `tenure adopt` takes over, and `tenure service leave` gives back.
#[derive(Debug, Clone, Copy)]
pub struct Database {
    pub driver: &'static str,
    /// Whether its proxy is a durable one, without which a failover can lose writes.
    pub has_durable_proxy: bool,
    pub machine: &'static MachinePart,
}

pub fn databases() -> impl Iterator<Item = Database> {
    STORES.iter().filter_map(|kind| {
        Some(Database {
            driver: kind.name,
            has_durable_proxy: kind.barriers.are_usual(),
            machine: kind.machine?,
        })
    })
}

/// None if there is no such driver, or if its store is no database.
pub fn database(driver: &str) -> Option<Database> {
    databases().find(|database| database.driver == driver)
}

/// How the name of a helper's configuration ends.
pub const HELPER_FILE: &str = "helper.toml";

/// How the names of the files end that `tenure adopt` writes for a service, and root relies on.
pub fn root_files() -> impl Iterator<Item = &'static str> {
    let logins = databases().filter_map(|database| Some(database.machine.helper?.login_file));
    logins.chain([HELPER_FILE])
}

/// The names of all databases for a message, as "A, B or C".
pub fn products() -> String {
    let all = databases().flat_map(|database| database.machine.products.iter().copied());
    match Vec::from_iter(all).as_slice() {
        [first @ .., last] if !first.is_empty() => format!("{} or {last}", first.join(", ")),
        few => few.concat(),
    }
}
