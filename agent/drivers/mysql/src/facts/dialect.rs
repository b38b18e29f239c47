//! Tells MariaDB from MySQL. They have different names for the same things, which `sql.rs` knows.

/// Whether an instance is MariaDB or MySQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// GTIDs are `domain-server-sequence`.
    MariaDb,
    /// GTIDs are `uuid:interval`.
    MySql,
}

impl Dialect {
    /// For how many replicas semi-synchronous replication can wait at most.
    pub(crate) fn acks_max(self) -> Option<u32> {
        (self == Self::MariaDb).then_some(1)
    }

    /// Recognises the dialect by the version that an instance reports.
    pub(crate) fn of(version: &str, comment: &str) -> Self {
        let said = format!("{version} {comment}").to_lowercase();
        if said.contains("mariadb") {
            Self::MariaDb
        } else {
            Self::MySql
        }
    }
}

/// Whether a version is `wanted` or later.
pub(crate) fn at_least(version: &str, wanted: (u32, u32)) -> bool {
    let mut parts = version
        .split(['.', '-'])
        .map_while(|part| part.parse().ok());
    (parts.next().unwrap_or(0), parts.next().unwrap_or(0)) >= wanted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mariadb_and_mysql_are_distinguished() {
        let table = [
            (
                "10.11.19-MariaDB-0+deb12u1-log",
                "Debian 12",
                Dialect::MariaDb,
            ),
            (
                "11.4.2",
                "mariadb.org binary distribution (MariaDB)",
                Dialect::MariaDb,
            ),
            ("8.0.36", "MySQL Community Server - GPL", Dialect::MySql),
            (
                "8.0.35-27",
                "Percona Server (GPL), Release 27",
                Dialect::MySql,
            ),
        ];
        for (version, comment, dialect) in table {
            assert_eq!(Dialect::of(version, comment), dialect, "{version}");
        }
        assert!(at_least("8.4.0", (8, 4)) && at_least("9.0.1", (8, 4)));
        assert!(!at_least("8.0.36", (8, 4)) && !at_least("", (8, 4)));
    }
}
