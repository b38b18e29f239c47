//! Checks that a copy of all data can carry the primary's tables, and afterwards that it has.
//!
//! The GTIDs of a copy say that it is complete, whatever it contains. MySQL's clone plug-in, for
//! one, leaves every table empty that is not in InnoDB.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::Duration;

use tenure_agent::driver::net::ConnectionError;
use tenure_client::store::StoreError;
use tenure_core::values::Endpoint;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::answers::{Listing, MissingTables};
use crate::connection::Connector;
use crate::facts::CopyMethod;
use crate::facts::gtid::Gtids;
use crate::facts::lineage::SCHEMA;
use crate::facts::row::rows;
use crate::facts::tables::list;
use crate::sql;

/// How long a listing may take. MariaDB opens one file for each table.
const LISTED_WITHIN: Duration = Duration::from_secs(10);
const SYSTEM_SCHEMAS: [&str; 4] = ["mysql", "sys", "information_schema", "performance_schema"];

/// Engines whose rows are stored elsewhere, or not at all. A copy of the definition is all that
/// they need.
const WITHOUT_ROWS: [&str; 7] = [
    "MEMORY",
    "BLACKHOLE",
    "FEDERATED",
    "MRG_MyISAM",
    "SEQUENCE",
    "SPIDER",
    "S3",
];
const OF_BACKUP: [&str; 6] = ["InnoDB", "Aria", "MyISAM", "CSV", "ARCHIVE", "ROCKSDB"];
/// The endings of the files in which MySQL's other engines keep their rows.
const DATA_FILES: [(&str, &str); 3] = [("MYD", "MyISAM"), ("CSV", "CSV"), ("ARZ", "ARCHIVE")];

impl CopyMethod {
    fn carries(self, engine: &str) -> bool {
        let is_among = |engines: &[&str]| {
            engines
                .iter()
                .any(|listed| listed.eq_ignore_ascii_case(engine))
        };
        match self {
            Self::ClonePlugin => is_among(&["InnoDB"]) || is_among(&WITHOUT_ROWS),
            Self::MariadbBackup => is_among(&OF_BACKUP) || is_among(&WITHOUT_ROWS),
            Self::Program => true,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::ClonePlugin => "MySQL's clone plug-in",
            Self::MariadbBackup => "mariadb-backup",
            Self::Program => "the program `reclone`",
        }
    }
}

/// The tables of the applications on one server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Tables {
    /// The engine of each table that the agent's account can see, by `SCHEMA.TABLE`.
    engines: BTreeMap<String, String>,
    /// InnoDB's own list, which the account can always see. It spells some names differently.
    of_innodb: BTreeSet<String>,
    /// False if the agent's account can see only the tables of InnoDB.
    pub(crate) is_complete: bool,
    /// The server's transactions after the listing. They include those that created these tables.
    pub(super) done: Gtids,
}

impl Tables {
    pub(crate) async fn of(server: &Connector) -> Result<Self, StoreError> {
        let about = |error: ConnectionError| error.about(&server.endpoint, "listing the tables");
        let mut connection = server.open().await.map_err(about)?;
        let dialect = connection.dialect;
        let answers = connection
            .query(&sql::tables(dialect), LISTED_WITHIN)
            .await
            .map_err(about)?;
        connection.close().await;
        let listed = rows(&answers, 0).iter();
        let of_innodb = rows(&answers, 1)
            .iter()
            .map(|row| row.text("name").to_owned());
        let engines =
            listed.map(|row| (row.text("name").to_owned(), row.text("engine").to_owned()));
        let done = rows(&answers, 3).first();
        let done = done.and_then(|row| Gtids::read(dialect, row.text("done")));
        Ok(Self {
            done: done.ok_or_else(|| StoreError::Unreadable {
                what: "listing the tables".to_owned(),
                why: "the answer has no GTID position".to_owned(),
            })?,
            engines: engines.collect(),
            of_innodb: of_innodb.collect(),
            is_complete: !rows(&answers, 2).is_empty(),
        })
    }

    /// Says which tables `method` would not copy, and what helps. None if it copies them all.
    ///
    /// If the account cannot see every table, the files in this instance's `datadir` stand in for
    /// the list.
    pub(crate) fn left_behind_by(&self, method: CopyMethod, datadir: &Path) -> Option<String> {
        const GRANT: &str =
            "grant REFERENCES ON *.* to the agent's account, so that it sees all tables";
        // The other methods carry every engine that these files could show.
        let (engines, and_grant) = match (
            self.is_complete || method != CopyMethod::ClonePlugin,
            datadir,
        ) {
            (true, _) => (self.engines.clone(), String::new()),
            (false, datadir) => match outside_innodb(datadir) {
                Ok(engines) => (engines, format!("; then {GRANT}")),
                Err(error) => {
                    return Some(format!(
                        "the agent cannot tell whether all tables are in InnoDB (reading {} failed with {error}); \
                         {GRANT}",
                        datadir.display()
                    ));
                }
            },
        };
        let lost = engines.iter().filter(|(_, engine)| !method.carries(engine));
        let named = list(lost.map(|(name, engine)| format!("{name} ({engine})")))?;
        Some(format!(
            "{} does not copy the rows of {named}. Convert such tables to InnoDB on the primary, or set `reclone` to \
             a program that copies them{and_grant}",
            method.name()
        ))
    }

    /// Names the tables that `copy` lacks, of those that the primary had both `before` the copy and
    /// now.
    pub(crate) fn missing_in(&self, copy: &Self, before: &Self) -> Option<String> {
        list(
            self.beyond(copy)
                .intersection(&before.beyond(copy))
                .cloned(),
        )
    }

    /// The tables that `other` lacks. The agent's own do not count, because it replaces them at
    /// will.
    pub(crate) fn beyond(&self, other: &Self) -> BTreeSet<String> {
        // Rights may differ between instances, and a table that an account cannot see is not
        // missing.
        let names = |tables: &Self| -> BTreeSet<String> {
            let visible = tables.engines.keys();
            match (self.is_complete, other.is_complete) {
                (true, true) => visible.cloned().collect(),
                // Other rights than `REFERENCES` may show tables too.
                (false, false) => visible.chain(&tables.of_innodb).cloned().collect(),
                (true, false) | (false, true) => tables.of_innodb.clone(),
            }
        };
        let mut beyond = &names(self) - &names(other);
        beyond.retain(|name| {
            name.split_once('.')
                .is_none_or(|(schema, _)| schema != SCHEMA)
        });
        beyond
    }
}

/// Lists the tables of a replica and of its primary in the background, so that a primary that hangs
/// delays no failover. Dropping it stops the listing.
#[derive(Debug, Default)]
pub(crate) struct Lister(Option<JoinHandle<Result<MissingTables, StoreError>>>);

impl Drop for Lister {
    fn drop(&mut self) {
        self.0.iter().for_each(JoinHandle::abort);
    }
}

impl Lister {
    pub(crate) fn start(own: &Connector, primary: &Endpoint, pause: Duration) -> Self {
        let (primary, own) = (own.to(primary), own.clone());
        Self(Some(tokio::spawn(async move {
            sleep(pause).await;
            let own = Tables::of(&own).await?;
            let theirs = Tables::of(&primary).await?;
            Ok(MissingTables {
                names: theirs.beyond(&own),
                after: theirs.done,
            })
        })))
    }

    /// What the listing has come to. Its result is returned once.
    pub(super) async fn take(&mut self) -> Listing {
        let ended = match &mut self.0 {
            None => return Listing::Idle,
            Some(task) if !task.is_finished() => return Listing::Running,
            Some(task) => task.await,
        };
        self.0 = None;
        Listing::Ended(ended.unwrap_or_else(|error| Err(io::Error::other(error).into())))
    }
}

/// The tables outside InnoDB that have files in a data directory.
fn outside_innodb(datadir: &Path) -> io::Result<BTreeMap<String, String>> {
    let mut engines = BTreeMap::new();
    for entry in datadir.read_dir()? {
        let directory = entry?.path();
        let schema = directory.file_name().unwrap_or_default().to_string_lossy();
        if !directory.is_dir() || SYSTEM_SCHEMAS.contains(&&*schema) || schema == "lost+found" {
            continue;
        }
        for entry in directory.read_dir()? {
            let file = entry?.path();
            let ending = file.extension().unwrap_or_default();
            if let Some((_, engine)) = DATA_FILES.iter().find(|data_file| ending == data_file.0) {
                let table = file.file_stem().unwrap_or_default().to_string_lossy();
                engines.insert(format!("{schema}.{table}"), (*engine).to_owned());
            }
        }
    }
    Ok(engines)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tables(all: &[(&str, &str)]) -> Tables {
        let engines = all
            .iter()
            .map(|(name, engine)| ((*name).to_owned(), (*engine).to_owned()));
        Tables {
            engines: engines.collect(),
            of_innodb: BTreeSet::new(),
            is_complete: true,
            done: Gtids::none(crate::facts::dialect::Dialect::MariaDb),
        }
    }

    #[test]
    fn each_method_carries_only_the_engines_that_it_is_known_to() {
        let rows = [
            (CopyMethod::ClonePlugin, "InnoDB", true),
            (CopyMethod::ClonePlugin, "MEMORY", true),
            (CopyMethod::ClonePlugin, "MyISAM", false),
            (CopyMethod::ClonePlugin, "ROCKSDB", false),
            (CopyMethod::ClonePlugin, "", false),
            (CopyMethod::MariadbBackup, "MyISAM", true),
            (CopyMethod::MariadbBackup, "Columnstore", false),
            (CopyMethod::Program, "Columnstore", true),
        ];
        for (method, engine, is_carried) in rows {
            let found = tables(&[("app.t", engine)]).left_behind_by(method, Path::new("/none"));
            assert_eq!(
                found.is_none(),
                is_carried,
                "{method:?}, {engine}: {found:?}"
            );
        }
    }

    #[test]
    fn files_stand_in_for_tables_that_the_account_cannot_see() {
        let datadir = tempfile::tempdir().unwrap();
        let seen = Tables {
            is_complete: false,
            ..tables(&[])
        };
        let found = |datadir: &Path| seen.left_behind_by(CopyMethod::ClonePlugin, datadir);
        let create = |schema: &str, file: &str| {
            std::fs::create_dir_all(datadir.path().join(schema)).unwrap();
            std::fs::write(datadir.path().join(schema).join(file), "").unwrap();
        };
        create("mysql", "slow_log.CSV");
        create("app", "orders.ibd");
        assert_eq!(found(datadir.path()), None);
        create("app", "legacy.MYD");
        assert!(
            found(datadir.path())
                .unwrap()
                .contains("app.legacy (MyISAM)")
        );
        assert!(
            found(&datadir.path().join("none"))
                .unwrap()
                .contains("cannot tell")
        );
    }

    #[test]
    fn a_table_that_the_account_cannot_see_is_not_missed() {
        let primary = tables(&[("app.legacy", "MyISAM")]);
        let copy = Tables {
            is_complete: false,
            ..tables(&[])
        };
        assert_eq!(primary.missing_in(&copy, &primary), None);
    }

    #[test]
    fn a_visible_table_is_missed_even_if_others_may_be_hidden() {
        let partly = |all: &[(&str, &str)]| Tables {
            is_complete: false,
            ..tables(all)
        };
        let primary = partly(&[("app.legacy", "MyISAM")]);
        let missing = primary.missing_in(&partly(&[]), &primary);
        assert_eq!(missing.as_deref(), Some("app.legacy"));
    }

    #[test]
    fn tables_that_came_or_went_during_the_copy_are_not_missed() {
        let before = tables(&[("app.kept", ""), ("app.dropped", ""), ("app.lost", "")]);
        let now = tables(&[("app.kept", ""), ("app.new", ""), ("app.lost", "")]);
        let missing = now.missing_in(&tables(&[("app.kept", "")]), &before);
        assert_eq!(missing.as_deref(), Some("app.lost"));
    }
}
