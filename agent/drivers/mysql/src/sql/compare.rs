//! The reads with which a replica's agent compares it with its primary. They need
//! [`super::COMPARES`].
//!
//! No value of a row leaves the server, except its key. A *list of cells* has the columns `cell`,
//! which names a thing, and `digest`, which has checksums that are separated by commas.

use super::{COMPARES, Query, identifier, query, quoted};
use crate::compare::table::{Column, Key, KeyKind, Shape, TableName};
use crate::facts::dialect::Dialect;

/// In how many groups the rows of a table without a key are compared.
const GROUPS: u32 = 1_024;
const OF_APPLICATIONS: &str =
    "NOT IN ('mysql', 'sys', 'information_schema', 'performance_schema', 'tenure', 'lost+found')";

/// Prepares the session, and says whether its account has the privileges. The time zone would
/// change how a `TIMESTAMP` reads, and another isolation could lock rows, or show uncommitted ones.
pub(crate) fn begin() -> Query {
    let privileges = Vec::from_iter(COMPARES.privileges.split(", "));
    query(format!(
        "SET SESSION time_zone = '+00:00', wait_timeout = 600; SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED; \
         SELECT @@version AS version, COUNT(DISTINCT PRIVILEGE_TYPE) = {} AS allowed FROM information_schema.USER_PRIVILEGES \
         WHERE PRIVILEGE_TYPE IN ('{}') AND REPLACE(GRANTEE, '''', '') = CURRENT_USER()",
        privileges.len(),
        privileges.join("', '")
    ))
}

/// All transactions that a primary has logged.
pub(crate) fn logged(dialect: Dialect) -> Query {
    query(match dialect {
        Dialect::MariaDb => "SELECT @@global.gtid_binlog_pos AS done",
        // A commit is visible a moment before it leaves `gtid_owned`.
        Dialect::MySql => {
            "SELECT CONCAT_WS(',', NULLIF(REGEXP_REPLACE(@@global.gtid_owned, '#[0-9]+', ''), ''), @@global.gtid_executed) AS done"
        }
    })
}

/// Whether some statement waits for a table, which a long read of the agent may be holding.
///
/// Needs `PROCESS`.
pub(crate) fn waits_for_a_table() -> Query {
    query(
        "SELECT 1 FROM information_schema.PROCESSLIST WHERE STATE LIKE 'Waiting for table%' LIMIT 1",
    )
}

/// Ends a read on the agent's own connection. The server would go on with it after a disconnect.
pub(crate) fn end_own_read(connection: u32) -> Query {
    query(format!("KILL QUERY {connection}"))
}

/// For how many seconds the server has been running.
pub(crate) fn uptime() -> Query {
    query("SHOW GLOBAL STATUS LIKE 'Uptime'")
}

/// The schemas of the applications.
pub(crate) fn schemas() -> Query {
    query(format!(
        "SELECT SCHEMA_NAME AS name FROM information_schema.SCHEMATA WHERE SCHEMA_NAME {OF_APPLICATIONS} \
         AND SCHEMA_NAME NOT LIKE '#mysql50#%'"
    ))
}

/// About how many rows each table has.
pub(crate) fn sizes() -> Query {
    query(format!(
        "SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name, TABLE_ROWS AS size FROM information_schema.TABLES \
         WHERE TABLE_SCHEMA {OF_APPLICATIONS}"
    ))
}

/// The checksum of each value, as one text. No value can pass for two, however long it is.
fn each_checksum<'a>(values: impl IntoIterator<Item = &'a str>) -> String {
    let checksums = values
        .into_iter()
        .map(|value| format!("IFNULL(CRC32({value}), 'n')"));
    format!("CONCAT_WS(',', {})", Vec::from_iter(checksums).join(", "))
}

/// Where one kind of definition is listed.
struct Catalog {
    kind: &'static str,
    /// The column that names a definition.
    name: &'static str,
    /// The columns that are compared.
    values: &'static str,
    /// The column with its text in SQL, which the agent gets as `source`.
    source: Option<&'static str>,
    /// The table, and a condition that the schema's name completes.
    from: &'static str,
}

const CATALOGS: [Catalog; 8] = [
    Catalog {
        kind: "schema",
        name: "SCHEMA_NAME",
        values: "DEFAULT_COLLATION_NAME",
        source: None,
        from: "information_schema.SCHEMATA WHERE SCHEMA_NAME",
    },
    Catalog {
        kind: "columns",
        name: "TABLE_NAME",
        values: "COLUMN_NAME ORDINAL_POSITION COLUMN_TYPE IS_NULLABLE COLUMN_DEFAULT COLLATION_NAME EXTRA \
                 GENERATION_EXPRESSION",
        source: None,
        from: "information_schema.COLUMNS WHERE TABLE_SCHEMA",
    },
    Catalog {
        kind: "indexes",
        name: "TABLE_NAME",
        values: "INDEX_NAME NON_UNIQUE SEQ_IN_INDEX COLUMN_NAME SUB_PART",
        source: None,
        from: "information_schema.STATISTICS WHERE TABLE_SCHEMA",
    },
    Catalog {
        kind: "references",
        name: "TABLE_NAME",
        values: "COLUMN_NAME REFERENCED_TABLE_SCHEMA REFERENCED_TABLE_NAME REFERENCED_COLUMN_NAME",
        source: None,
        from: "information_schema.KEY_COLUMN_USAGE WHERE REFERENCED_TABLE_NAME IS NOT NULL AND TABLE_SCHEMA",
    },
    Catalog {
        kind: "actions",
        name: "TABLE_NAME",
        values: "REFERENCED_TABLE_NAME UPDATE_RULE DELETE_RULE",
        source: None,
        from: "information_schema.REFERENTIAL_CONSTRAINTS WHERE CONSTRAINT_SCHEMA",
    },
    // The server adds partitions by time itself.
    Catalog {
        kind: "partitions",
        name: "TABLE_NAME",
        values: "PARTITION_NAME SUBPARTITION_NAME PARTITION_METHOD PARTITION_EXPRESSION PARTITION_DESCRIPTION",
        source: None,
        from: "information_schema.PARTITIONS WHERE PARTITION_METHOD <> 'SYSTEM_TIME' AND TABLE_SCHEMA",
    },
    Catalog {
        kind: "view",
        name: "TABLE_NAME",
        values: "CHECK_OPTION DEFINER SECURITY_TYPE",
        source: Some("VIEW_DEFINITION"),
        from: "information_schema.VIEWS WHERE TABLE_SCHEMA",
    },
    Catalog {
        kind: "trigger",
        name: "TRIGGER_NAME",
        values: "EVENT_MANIPULATION EVENT_OBJECT_TABLE ACTION_TIMING ACTION_ORDER DEFINER",
        source: Some("ACTION_STATEMENT"),
        from: "information_schema.TRIGGERS WHERE TRIGGER_SCHEMA",
    },
];

/// Whether an event is on is left out, because that differs between a primary and its replicas.
const CATALOGS_OF_MARIADB: [Catalog; 4] = [
    // A reload renames the check of a JSON column that was renamed.
    Catalog {
        kind: "checks",
        name: "TABLE_NAME",
        values: "CHECK_CLAUSE",
        source: None,
        from: "information_schema.CHECK_CONSTRAINTS WHERE CONSTRAINT_SCHEMA",
    },
    Catalog {
        kind: "versioning",
        name: "TABLE_NAME",
        values: "TABLE_TYPE",
        source: None,
        from: "information_schema.TABLES WHERE TABLE_TYPE = 'SYSTEM VERSIONED' AND TABLE_SCHEMA",
    },
    Catalog {
        kind: "routine",
        name: "name",
        values: "type param_list `returns` security_type definer",
        source: Some("CONVERT(body_utf8 USING utf8mb4)"),
        from: "mysql.proc WHERE db",
    },
    Catalog {
        kind: "event",
        name: "name",
        values: "interval_value interval_field definer",
        source: Some("CONVERT(body_utf8 USING utf8mb4)"),
        from: "mysql.event WHERE db",
    },
];

const CATALOGS_OF_MYSQL: [Catalog; 4] = [
    Catalog {
        kind: "check",
        name: "CONSTRAINT_NAME",
        values: "CHECK_CLAUSE",
        source: None,
        from: "information_schema.CHECK_CONSTRAINTS WHERE CONSTRAINT_SCHEMA",
    },
    Catalog {
        kind: "routine",
        name: "ROUTINE_NAME",
        values: "ROUTINE_TYPE DTD_IDENTIFIER SECURITY_TYPE DEFINER",
        source: Some("ROUTINE_DEFINITION"),
        from: "information_schema.ROUTINES WHERE ROUTINE_SCHEMA",
    },
    Catalog {
        kind: "parameters",
        name: "SPECIFIC_NAME",
        values: "ORDINAL_POSITION PARAMETER_MODE PARAMETER_NAME DTD_IDENTIFIER",
        source: None,
        from: "information_schema.PARAMETERS WHERE SPECIFIC_SCHEMA",
    },
    Catalog {
        kind: "event",
        name: "EVENT_NAME",
        values: "INTERVAL_VALUE INTERVAL_FIELD DEFINER",
        source: Some("EVENT_DEFINITION"),
        from: "information_schema.EVENTS WHERE EVENT_SCHEMA",
    },
];

/// The cells of all definitions in a schema, each named by its kind, a space and its name. The
/// digest of a `table` is its engine.
pub(crate) fn definitions(dialect: Dialect, schema: &str) -> Query {
    let schema = quoted(schema);
    let cells = |catalog: &Catalog| {
        let Catalog {
            kind, name, from, ..
        } = catalog;
        let (cell, checksums) = (
            format!("CONCAT('{kind} ', {name})"),
            each_checksum(catalog.values.split(' ')),
        );
        match catalog.source {
            // An empty `source` would stand for none.
            Some(source) => format!(
                "SELECT {cell} AS cell, CRC32({checksums}) AS digest, CONCAT(' ', IFNULL({source}, '')) AS source \
                 FROM {from} = {schema}"
            ),
            None => format!(
                "SELECT {cell} AS cell, SUM(CRC32({checksums})) AS digest FROM {from} = {schema} \
                 GROUP BY CAST({cell} AS BINARY), 1"
            ),
        }
    };
    let of_dialect: &[Catalog] = match dialect {
        Dialect::MariaDb => &CATALOGS_OF_MARIADB,
        Dialect::MySql => &CATALOGS_OF_MYSQL,
    };
    let mut all = Vec::from_iter(CATALOGS.iter().chain(of_dialect).map(cells));
    all.push(format!(
        "SELECT CONCAT('table ', TABLE_NAME) AS cell, IF(TABLE_TYPE = 'SEQUENCE', TABLE_TYPE, ENGINE) AS digest \
         FROM information_schema.TABLES WHERE TABLE_SCHEMA = {schema} \
         AND TABLE_TYPE NOT LIKE '%VIEW' AND TABLE_TYPE NOT LIKE 'TEMPORARY%'"
    ));
    query(all.join("; "))
}

/// The columns of a table, and then those of its unique indexes.
pub(crate) fn shape(table: &TableName) -> Query {
    let of = format!(
        "WHERE TABLE_SCHEMA = {} AND TABLE_NAME = {}",
        quoted(&table.schema),
        quoted(&table.name)
    );
    query(format!(
        "SELECT COLUMN_NAME AS name, DATA_TYPE AS type, IS_NULLABLE AS nullable, EXTRA AS extra, \
         CHARACTER_SET_NAME AS charset, COLLATION_NAME AS collated FROM information_schema.COLUMNS {of} \
         ORDER BY ORDINAL_POSITION; \
         SELECT INDEX_NAME AS of_index, COLUMN_NAME AS name, SUB_PART IS NULL AND COLLATION = 'A' \
         AND INDEX_TYPE <> 'HASH' AS is_ordered FROM information_schema.STATISTICS {of} AND NON_UNIQUE = 0 \
         ORDER BY INDEX_NAME = 'PRIMARY' DESC, INDEX_NAME, SEQ_IN_INDEX"
    ))
}

/// The rows of a table whose keys are above `after`, and at most `up_to`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rows<'a> {
    pub(crate) shape: &'a Shape,
    pub(crate) after: Option<&'a Key>,
    pub(crate) up_to: Option<&'a Key>,
}

impl Rows<'_> {
    fn source(self) -> String {
        let table = &self.shape.table;
        let above = self.after.map(|key| self.beyond(key, ">", ">"));
        let below = self.up_to.map(|key| self.beyond(key, "<", "<="));
        let conditions = Vec::from_iter(["TRUE".to_owned()].into_iter().chain(above).chain(below));
        format!(
            "{}.{} WHERE {}",
            identifier(&table.schema),
            identifier(&table.name),
            conditions.join(" AND ")
        )
    }

    /// A comparison of rows, as in `(a, b) > (1, 2)`, would not use the index.
    fn beyond(self, key: &Key, strictly: &str, at_last: &str) -> String {
        let mut condition = None;
        for ((name, kind), value) in self.shape.key.iter().zip(key.parts()).rev() {
            let (name, value) = (identifier(name), key_literal(kind, value));
            condition = Some(match condition {
                None => format!("{name} {at_last} {value}"),
                Some(rest) => format!("({name} {strictly} {value} OR {name} = {value} AND {rest})"),
            });
        }
        condition.unwrap_or_default()
    }

    /// The text of a row's [`Key`], and the clause that sorts by it.
    fn key_and_order(self) -> (String, String) {
        let part = |(name, kind): &(String, KeyKind)| match kind {
            KeyKind::Number => identifier(name),
            KeyKind::Plain => format!("HEX(CONVERT(CONCAT({}) USING ascii))", identifier(name)),
            KeyKind::Text { .. } | KeyKind::Bytes => format!("HEX({})", identifier(name)),
        };
        let parts = Vec::from_iter(self.shape.key.iter().map(part));
        // Without its table, a name could mean an alias.
        let table = identifier(&self.shape.table.name);
        let names = self
            .shape
            .key
            .iter()
            .map(|(name, _)| format!("{table}.{}", identifier(name)));
        let names = Vec::from_iter(names);
        (
            format!("CONCAT_WS(' ', {})", parts.join(", ")),
            format!("ORDER BY {}", names.join(", ")),
        )
    }

    /// The key of the last of the first `count` rows, as `boundary`. No row if there are fewer.
    pub(crate) fn boundary(self, count: u64) -> Query {
        let ((key, order), source) = (self.key_and_order(), self.source());
        query(format!(
            "SELECT {key} AS boundary FROM {source} {order} LIMIT 1 OFFSET {}",
            count - 1
        ))
    }

    /// The checksum of a whole row. A short value enters as it is, which takes half the time.
    fn checksum(self) -> String {
        let value = |column: &Column| match column.is_short {
            true => format!("CAST({} AS BINARY)", identifier(&column.name)),
            false => format!("IFNULL(CRC32({}), 'n')", value_of(column)),
        };
        let values = Vec::from_iter(self.shape.columns.iter().map(value));
        format!("CRC32(CONCAT_WS(X'1F', {}))", values.join(", "))
    }

    /// One cell for all these rows.
    pub(crate) fn sum(self) -> Query {
        let (checksum, source) = (self.checksum(), self.source());
        query(format!(
            "SELECT 'all' AS cell, CONCAT_WS(':', COUNT(*), SUM({checksum})) AS digest FROM {source}"
        ))
    }

    /// One cell for each of the first `count` rows, with a checksum for each column.
    pub(crate) fn each(self, count: u64) -> Query {
        let ((key, order), source) = (self.key_and_order(), self.source());
        let names = Vec::from_iter(self.shape.columns.iter().map(value_of));
        let checksums = each_checksum(names.iter().map(String::as_str));
        query(format!(
            "SELECT {key} AS cell, {checksums} AS digest FROM {source} {order} LIMIT {count}"
        ))
    }

    /// One cell for each group of rows. Equal rows add up, so their number counts too.
    pub(crate) fn groups(self) -> Query {
        let (checksum, source) = (self.checksum(), self.source());
        query(format!(
            "SELECT checksum % {GROUPS} AS cell, CONCAT(COUNT(*), ':', SUM(checksum)) AS digest \
             FROM (SELECT {checksum} AS checksum FROM {source}) AS checksums GROUP BY 1"
        ))
    }
}

/// The text of a `FLOAT` has only six digits, and replication turns -0 into 0. The sum fixes both.
fn value_of(column: &Column) -> String {
    match column.is_float {
        true => format!("{} + 0e0", identifier(&column.name)),
        false => identifier(&column.name),
    }
}

/// A [`Key`] has only digits, so it cannot end the literal.
fn key_literal(kind: &KeyKind, value: &str) -> String {
    match kind {
        KeyKind::Number => value.to_owned(),
        KeyKind::Plain => format!("_ascii X'{value}'"),
        KeyKind::Bytes => format!("X'{value}'"),
        KeyKind::Text { charset, collation } => {
            format!(
                "CONVERT(X'{value}' USING {}) COLLATE {}",
                identifier(charset),
                identifier(collation)
            )
        }
    }
}
