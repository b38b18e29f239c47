//! What the cells of `sql::compare::definitions` mean.

use std::collections::{BTreeMap, BTreeSet};

use super::suspects::{Cells, Place};
use crate::facts::tables::list;
use crate::settings::Settings;

/// The engines whose rows are stored on each server, and outlast its restart.
const WITH_ROWS: [&str; 6] = ["InnoDB", "ROCKSDB", "MyISAM", "Aria", "CSV", "ARCHIVE"];
/// The kinds of cells that are named after a table.
const OF_TABLES: [&str; 8] = [
    "table",
    "columns",
    "indexes",
    "references",
    "actions",
    "checks",
    "partitions",
    "versioning",
];

/// A table whose rows are compared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Defined {
    /// It changes with the table's definition.
    pub(super) digest: String,
    /// False if a crash can leave half a statement in it.
    pub(super) rolls_back: bool,
}

/// Which cells of one schema count.
pub(super) struct Filter<'a> {
    pub(super) settings: &'a Settings,
    pub(super) schema: &'a str,
    /// False if the two servers are of different release series, which spell definitions
    /// differently.
    pub(super) is_same_series: bool,
}

fn kind_and_name(cell: &str) -> (&str, &str) {
    cell.split_once(' ').unwrap_or((cell, ""))
}

impl Filter<'_> {
    pub(super) fn apply(&self, all: &Cells) -> Cells {
        let counts = |(cell, _): &(&String, &String)| match kind_and_name(cell) {
            (_, name) if self.settings.leaves_out(&format!("{}.{name}", self.schema)) => false,
            // A new server may come with an empty schema, such as `test`.
            ("schema", _) => all.len() > 1,
            ("indexes", _) if self.settings.accepts("indexes") => false,
            // A view has columns too, whose types MySQL works out when it is created.
            (kind, name) if OF_TABLES.contains(&kind) => all.contains_key(&format!("table {name}")),
            (_, _) => true,
        };
        let spelled = |(cell, digest): (&String, &String)| match self.is_same_series {
            true => (cell.clone(), digest.clone()),
            false => (cell.clone(), String::new()),
        };
        all.iter().filter(counts).map(spelled).collect()
    }

    /// The tables whose rows are compared, by their names.
    pub(super) fn tables(&self, all: &Cells) -> BTreeMap<String, Defined> {
        let table = |(cell, engine): (&String, &String)| {
            let name = cell.strip_prefix("table ")?;
            let place = WITH_ROWS
                .iter()
                .position(|known| known.eq_ignore_ascii_case(engine))?;
            let parts = OF_TABLES.map(|kind| {
                all.get(&format!("{kind} {name}"))
                    .map_or("", String::as_str)
            });
            let defined = Defined {
                digest: parts.join(" "),
                rolls_back: place < 2,
            };
            let is_left_out = self.settings.leaves_out(&format!("{}.{name}", self.schema));
            (!is_left_out).then(|| (name.to_owned(), defined))
        };
        all.iter().filter_map(table).collect()
    }
}

/// Names the definitions that differ. The parts of a table that differs as a whole are left out.
pub(super) fn describe(schema: &str, places: &[Place]) -> String {
    let cells = BTreeSet::from_iter(places.iter().map(|(cell, _)| kind_and_name(cell)));
    let phrase = |&(kind, name): &(&str, &str)| match kind {
        "schema" if cells.len() > 1 => None,
        "schema" => Some(format!("the schema {schema}")),
        "table" => Some(format!("the table {schema}.{name}")),
        _ if OF_TABLES.contains(&kind) && cells.contains(&("table", name)) => None,
        "columns" | "indexes" | "checks" | "partitions" | "versioning" => {
            Some(format!("the {kind} of {schema}.{name}"))
        }
        "references" | "actions" => Some(format!("the foreign keys of {schema}.{name}")),
        "parameters" => Some(format!("the routine {schema}.{name}")),
        _ => Some(format!("the {kind} {schema}.{name}")),
    };
    list(BTreeSet::from_iter(cells.iter().filter_map(phrase)).into_iter()).unwrap_or_default()
}
