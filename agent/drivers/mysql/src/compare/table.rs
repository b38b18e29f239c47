//! What the comparison must know of a table: its columns, and a key by which to cut it into chunks.

use std::cmp::Ordering;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::facts::row::{ResultSets, Row, rows};

/// How many characters of a key's text a message shows. A key may be a secret, such as a token.
const SHOWN_MAX: usize = 4;
const NUMBERS: [&str; 7] = [
    "tinyint",
    "smallint",
    "mediumint",
    "int",
    "bigint",
    "decimal",
    "year",
];
/// The types that read as ASCII, and compare with such a text.
const PLAIN: [&str; 7] = [
    "date",
    "datetime",
    "timestamp",
    "time",
    "uuid",
    "inet4",
    "inet6",
];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct TableName {
    pub(crate) schema: String,
    pub(crate) name: String,
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.schema, self.name)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Column {
    pub(crate) name: String,
    /// Whether it is never NULL, and never so long that a row's text could outgrow a packet.
    pub(crate) is_short: bool,
    pub(crate) is_float: bool,
}

/// How a column of a key is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum KeyKind {
    Number,
    Plain,
    Bytes,
    Text { charset: String, collation: String },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Shape {
    pub(crate) table: TableName,
    /// Without the generated ones, which may depend on the time.
    pub(crate) columns: Vec<Column>,
    /// Empty if no index orders the rows.
    pub(crate) key: Vec<(String, KeyKind)>,
}

/// The values of a key, separated by spaces. All but numbers are in hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Key(String);

impl Key {
    /// None if the text has anything else, because it goes into a statement.
    pub(crate) fn read(text: &str) -> Option<Self> {
        let is_allowed = |byte: u8| byte.is_ascii_hexdigit() || b" .-".contains(&byte);
        (text.bytes().all(is_allowed) && !text.contains("--")).then(|| Self(text.to_owned()))
    }

    pub(crate) fn parts(&self) -> Vec<&str> {
        self.0.split(' ').collect()
    }
}

/// None for a type whose values do not sort as they compare, such as `ENUM`, or do not survive as
/// text, such as `FLOAT`.
fn key_kind(column: &Row) -> Option<KeyKind> {
    match column.text("type") {
        _ if column.is_on("nullable") => None,
        kind if NUMBERS.contains(&kind) => Some(KeyKind::Number),
        kind if PLAIN.contains(&kind) => Some(KeyKind::Plain),
        "binary" | "varbinary" => Some(KeyKind::Bytes),
        "char" | "varchar" => Some(KeyKind::Text {
            charset: column.text("charset").to_owned(),
            collation: column.text("collated").to_owned(),
        }),
        _ => None,
    }
}

impl Shape {
    /// Reads the answers to `sql::compare::shape`. None if there is no such table.
    pub(crate) fn read(table: &TableName, answers: &ResultSets) -> Option<Self> {
        let is_stored = |column: &&Row| {
            !column
                .text("extra")
                .replace("DEFAULT_GENERATED", "")
                .contains("GENERATED")
        };
        let stored = Vec::from_iter(rows(answers, 0).iter().filter(is_stored));
        let part = |part: &Row| {
            let name = part.text("name");
            let column = stored.iter().find(|column| column.text("name") == name)?;
            let kind = key_kind(column).filter(|_| part.is_on("is_ordered"))?;
            Some((name.to_owned(), kind))
        };
        let mut indexes =
            rows(answers, 1).chunk_by(|one, next| one.text("of_index") == next.text("of_index"));
        let key = indexes.find_map(|index| index.iter().map(part).collect::<Option<Vec<_>>>());
        let column = |column: &&Row| Column {
            name: column.text("name").to_owned(),
            is_short: key_kind(column).is_some(),
            is_float: ["float", "double"].contains(&column.text("type")),
        };
        (!stored.is_empty()).then(|| Self {
            table: table.clone(),
            columns: stored.iter().map(column).collect(),
            key: key.unwrap_or_default(),
        })
    }

    /// Names the rows with these keys, in which the columns with these numbers differ.
    pub(crate) fn describe(&self, cells: &[(String, usize)]) -> String {
        let keys = cells.iter().map(|(key, _)| key.as_str());
        let range = keys
            .clone()
            .min_by(|a, b| order(a, b))
            .zip(keys.max_by(|a, b| order(a, b)));
        let Some((first, last)) = range.filter(|_| !self.key.is_empty()) else {
            return format!("the rows of {}", self.table);
        };
        let names = Vec::from_iter(self.key.iter().map(|(name, _)| name.as_str())).join("/");
        let range = match first == last {
            true => self.show(first),
            false => format!("{} to {}", self.show(first), self.show(last)),
        };
        let is_one_column =
            self.columns.len() > 1 && cells.iter().all(|(_, column)| *column == cells[0].1);
        let column = self.columns.get(cells[0].1).filter(|_| is_one_column);
        let what = column.map_or("the rows".to_owned(), |column| {
            format!("the column {}", column.name)
        });
        format!("{what} of {} (first at {names} {range})", self.table)
    }

    fn show(&self, key: &str) -> String {
        let part = |((_, kind), value): (&(String, KeyKind), &str)| {
            let pairs = value.as_bytes().chunks(2).flat_map(str::from_utf8);
            let bytes = Vec::from_iter(pairs.flat_map(|pair| u8::from_str_radix(pair, 16)));
            let text = String::from_utf8_lossy(&bytes);
            let is_legible =
                str::from_utf8(&bytes).is_ok_and(|text| !text.contains(char::is_control));
            let start =
                |text: &str| format!("{}...", String::from_iter(text.chars().take(SHOWN_MAX)));
            match kind {
                KeyKind::Number => value.to_owned(),
                KeyKind::Plain if text.len() < 32 => text.into_owned(),
                KeyKind::Plain | KeyKind::Text { .. } if is_legible => start(&text),
                KeyKind::Plain | KeyKind::Text { .. } | KeyKind::Bytes => {
                    format!("0x{}", start(value))
                }
            }
        };
        Vec::from_iter(self.key.iter().zip(key.split(' ')).map(part)).join("/")
    }
}

/// Orders the texts of two keys, and numbers by their values.
fn order(a: &str, b: &str) -> Ordering {
    let part = |part: &str| (part.parse::<i128>().ok(), part.to_owned());
    a.split(' ').map(part).cmp(b.split(' ').map(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(columns: &[(&str, &str, &str)], indexes: &[(&str, &str)]) -> Shape {
        let column = |(name, kind, nullable): &(&str, &str, &str)| {
            Row::of(&[("name", name), ("type", kind), ("nullable", nullable)])
        };
        let part = |(index, name): &(&str, &str)| {
            Row::of(&[("of_index", index), ("name", name), ("is_ordered", "1")])
        };
        let table = TableName {
            schema: "app".to_owned(),
            name: "t".to_owned(),
        };
        let answers = vec![
            columns.iter().map(column).collect(),
            indexes.iter().map(part).collect(),
        ];
        Shape::read(&table, &answers).unwrap()
    }

    #[test]
    fn the_key_is_the_first_index_that_orders_every_row() {
        let columns = [
            ("kind", "enum", "NO"),
            ("maybe", "int", "YES"),
            ("id", "int", "NO"),
        ];
        let unfit = [("PRIMARY", "id"), ("PRIMARY", "kind"), ("a", "maybe")];
        assert_eq!(shape(&columns, &unfit).key, []);
        let found = shape(&columns, &[&unfit[..], &[("b", "id")]].concat());
        assert_eq!(found.key, [("id".to_owned(), KeyKind::Number)]);
    }

    #[test]
    fn a_message_has_the_range_of_keys_but_no_whole_text() {
        let columns = [
            ("id", "int", "NO"),
            ("token", "varchar", "NO"),
            ("n", "int", "NO"),
        ];
        let shape = shape(&columns, &[("PRIMARY", "id"), ("PRIMARY", "token")]);
        let cells = [("10 736563726574".to_owned(), 2), ("9 61".to_owned(), 2)];
        assert_eq!(
            shape.describe(&cells),
            "the column n of app.t (first at id/token 9/a... to 10/secr...)"
        );
    }

    #[test]
    fn a_key_cannot_end_its_literal() {
        assert!(Key::read("-1.5 6F").is_some());
        assert_eq!([Key::read("1' OR '1"), Key::read("1 -- ")], [None, None]);
    }
}
