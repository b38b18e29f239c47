//! The answers of a server, as rows of text.

use std::collections::BTreeMap;

/// One row of an answer, by column names in lower case. It leaves out NULL.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Row(BTreeMap<String, String>);

impl FromIterator<(String, String)> for Row {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(columns: I) -> Self {
        Self(columns.into_iter().collect())
    }
}

impl Row {
    #[cfg(test)]
    pub(crate) fn of(pairs: &[(&str, &str)]) -> Self {
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        Self(pairs.iter().map(owned).collect())
    }

    /// Adds rows that have the columns `name` and `value`.
    pub(crate) fn with(&self, rows: &[Row]) -> Self {
        let pairs = rows.iter().map(|row| {
            (
                row.text("name").to_lowercase(),
                row.text("value").to_owned(),
            )
        });
        Self(self.0.clone().into_iter().chain(pairs).collect())
    }

    pub(crate) fn text(&self, column: &str) -> &str {
        self.0.get(column).map_or("", String::as_str)
    }

    /// The value of a row with one column, whatever its name.
    pub(crate) fn first(&self) -> &str {
        self.0.values().next().map_or("", String::as_str)
    }

    /// None if the value is NULL, missing, or not a number.
    pub(crate) fn number(&self, column: &str) -> Option<u64> {
        self.0.get(column)?.parse().ok()
    }

    /// Whether a variable is on, in any of the ways in which servers write that.
    pub(crate) fn is_on(&self, column: &str) -> bool {
        matches!(self.text(column), "1" | "ON" | "on" | "Yes" | "YES")
    }
}

/// The answers to some statements: the rows of each.
pub(crate) type ResultSets = Vec<Vec<Row>>;

/// The rows of one statement. None of them if there is no such statement.
pub(crate) fn rows(answers: &ResultSets, index: usize) -> &[Row] {
    answers.get(index).map(Vec::as_slice).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_and_non_numeric_values_are_none() {
        let row = Row::of(&[("a", "7"), ("b", "x"), ("c", "ON")]);
        assert_eq!(
            (row.number("a"), row.number("b"), row.number("d")),
            (Some(7), None, None)
        );
        assert!(row.is_on("c") && !row.is_on("a1") && row.text("d").is_empty());
    }
}
