//! Recognises statements that are logged as transactions but change no data.
//!
//! Such a statement on a replica stops its replication. If it counted as a change, the agent would have to
//! copy all data. Instead the agent removes it from the log. A statement that is not listed here counts as a
//! change.

/// Whether a logged statement changes no data. A checksum may follow it.
pub(super) fn changes_nothing(statement: &[u8]) -> bool {
    let text = String::from_utf8_lossy(statement).to_uppercase();
    let mut words = text.split(|it: char| it.is_whitespace() || it == ';');
    let mut next = || words.by_ref().find(|word| !word.is_empty()).unwrap_or("");
    match next() {
        "FLUSH" => true,
        // `ANALYZE UPDATE ...` also runs its statement.
        "ANALYZE" | "OPTIMIZE" => matches!(next(), "TABLE" | "TABLES"),
        "DROP" => match next() {
            "TEMPORARY" => true,
            // A session that ends drops its temporary tables like this.
            "/*!40005" => next() == "TEMPORARY",
            _ => false,
        },
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_statements_count_as_harmless() {
        let table = [
            ("FLUSH PRIVILEGES", true),
            ("flush  privileges\u{1}\u{2}\u{3}\u{4}", true),
            ("analyze table app.t", true),
            ("OPTIMIZE TABLE app.t", true),
            ("DROP /*!40005 TEMPORARY */ TABLE IF EXISTS `t`", true),
            ("DROP TEMPORARY TABLE t", true),
            ("ANALYZE UPDATE app.t SET a = 1", false),
            ("DROP TABLE app.t", false),
            ("REPAIR TABLE app.t", false),
            ("/* a */ FLUSH PRIVILEGES", false),
            ("", false),
        ];
        for (statement, harmless) in table {
            let found = changes_nothing(statement.as_bytes());
            assert_eq!(found, harmless, "{statement}");
        }
    }
}
