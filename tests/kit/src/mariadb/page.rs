//! Reads settings and statements from the operators' documentation. Tests use them, so the page
//! stays correct.

use super::dialect::Dialect;

const PAGE: &str = include_str!("../../../../docs/reference/mysql.md");
const ENDS: &str = "```";
/// The page's placeholder for the password.
const PASSWORD: &str = "'...'";

/// The block of the page that begins with this text, without the text. Empty when there is none.
#[must_use]
pub fn block(begins: &str) -> &'static str {
    let rest = PAGE.split_once(begins).map_or("", |(_, rest)| rest);
    rest.split(ENDS).next().unwrap_or_default()
}

/// The page's statements that create the agent's account. The first one turns off binary logging.
#[must_use]
pub fn agents_account(dialect: Dialect, password: &str) -> Vec<String> {
    let text = match dialect {
        Dialect::MariaDb => block("```sql\n-- MariaDB\n"),
        Dialect::MySql => block("```sql\n-- MySQL\n"),
    };
    let password = format!("'{}'", password.replace('\'', "''"));
    let one_line = |statement: &str| {
        let words: Vec<&str> = statement.split_whitespace().collect();
        words.join(" ").replace(PASSWORD, &password)
    };
    let all = text.split(';').map(one_line);
    all.filter(|statement| !statement.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::super::config::AGENT;
    use super::*;

    #[test]
    fn the_agent_gets_what_the_page_says_and_no_more() {
        for dialect in [Dialect::MariaDb, Dialect::MySql] {
            let all = agents_account(dialect, AGENT.password);
            let create = format!(
                "CREATE USER 'tenure'@'%' IDENTIFIED BY '{}'",
                AGENT.password.replace('\'', "''")
            );
            let begins = ["SET SESSION sql_log_bin = 0".to_owned(), create];
            assert_eq!(all.get(..2), Some(&begins[..]), "{dialect:?}");
            let mut grants = all[2..].iter();
            assert!(grants.len() >= 2, "{all:?}");
            let is_grant = |statement: &String| {
                statement.starts_with("GRANT ") && statement.contains(" TO 'tenure'@'%'")
            };
            assert!(grants.all(is_grant), "{all:?}");
            let has_all = |statement: &String| {
                statement.contains("ALL PRIVILEGES ON *.*") || statement.contains("SUPER")
            };
            assert!(!all.iter().any(has_all), "{all:?}");
        }
    }

    #[test]
    fn the_page_says_how_mysql_is_configured() {
        let text = block("```ini\n[mysqld]\n");
        for line in ["gtid-mode = ON", "read-only = 1", "skip-replica-start"] {
            assert!(text.contains(line), "{line} is not in {text:?}");
        }
    }
}
