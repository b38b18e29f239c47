//! What a server's options mean for `read_only`. A spelling that is not known to turn it on counts
//! as one that turns it off.

use serde_json::Value;
use tenure_agent::driver::FenceStage;

/// Holds the place of `read-only` in Tenure's option file until the instance has a role. A server
/// ignores an unknown option with this prefix.
pub(super) const PLACEHOLDER: &str = "loose-tenure-placeholder";

/// The options in the output of `--print-defaults`, in their order. None if it is no such output.
pub(super) fn printed(output: &str) -> Option<Vec<String>> {
    let (_, all) = output.split_once("would have been started with the following arguments:")?;
    // Values are not quoted, and may have spaces.
    let all = all.replace("\n--", " --");
    let options = all.split(" --").skip(1);
    Some(Vec::from_iter(
        options.map(|option| format!("--{}", option.trim())),
    ))
}

/// The name of an option as the server compares it, and its value.
fn parts(option: &str) -> Option<(String, Option<&str>)> {
    let option = option.strip_prefix("--")?;
    let (name, value) = match option.split_once('=') {
        Some((name, value)) => (name, Some(value.trim())),
        None => (option, None),
    };
    let name = name.trim().to_ascii_lowercase().replace('_', "-");
    Some((name.trim_start_matches("loose-").to_owned(), value))
}

/// The value of the last option with this name.
pub(super) fn value_of<'a>(options: &'a [String], wanted: &str) -> Option<&'a str> {
    let mut all = options.iter().rev().filter_map(|option| parts(option));
    all.find(|(name, _)| name == wanted)?.1
}

/// Whether an option turns `read_only` on. None if it concerns something else.
pub(super) fn turns_on(option: &str) -> Option<bool> {
    let (name, value) = parts(option)?;
    let (prefix, rest) = name.split_at(name.find("read-o")?);
    // MariaDB accepts the beginning of a name.
    if !"read-only".starts_with(rest) {
        return None;
    }
    let value = value.map(str::to_ascii_lowercase);
    match (prefix, value.as_deref()) {
        ("", None | Some("1" | "on" | "true" | "no_lock" | "no_lock_no_admin"))
        | ("enable-", None) => Some(rest == "read-only"),
        ("" | "enable-", Some(_)) => Some(false),
        _ if prefix.starts_with("skip-") || prefix.starts_with("disable-") => {
            let is_this = prefix
                .split_terminator('-')
                .all(|word| ["skip", "disable", "loose"].contains(&word));
            is_this.then_some(false)
        }
        _ => None,
    }
}

/// Whether the last word of these options is `read-only`, or will be once the instance has a role.
pub(super) fn end_read_only(options: &[String], stage: FenceStage) -> bool {
    let says = |option: &String| match stage {
        FenceStage::BeforeRole if option.strip_prefix("--") == Some(PLACEHOLDER) => Some(true),
        FenceStage::BeforeRole | FenceStage::Managed => turns_on(option),
    };
    options.iter().rev().find_map(says) == Some(true)
}

/// Whether MySQL's `mysqld-auto.cnf`, which overrides all options, turns `read_only` off. The
/// variable's section differs between versions.
pub(super) fn is_persisted_off(file: &Value) -> bool {
    let is_off = |(name, entry): (&String, &Value)| match name.as_str() {
        "read_only" => !matches!(entry["Value"].as_str(), Some("ON" | "1")),
        _ => is_persisted_off(entry),
    };
    file.as_object().is_some_and(|all| all.iter().any(is_off))
}

/// Whether a statement of an init-file may change `read_only`.
pub(super) fn may_change(statements: &str) -> bool {
    let text = statements.to_ascii_lowercase();
    let mut words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words.any(|word| word == "read_only")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(text: &str) -> Vec<String> {
        let output =
            format!("mysqld would have been started with the following arguments:\n{text} \n");
        printed(&output).unwrap()
    }

    #[test]
    fn the_last_option_decides_in_any_spelling() {
        for (text, is_read_only) in [
            ("", false),
            ("--read-only", true),
            ("--read_only=0 --loose_READ_ONLY=On --port=1", true),
            (
                "--read-only=1 --innodb-read-only=0 --skip-transaction-read-only",
                true,
            ),
            ("--innodb-read-only=1 --transaction-read-only", false),
            ("--read-only=1 --read_only=OFF", false),
            ("--read-only=1 --read-onl=0", false),
            ("--read-only=1 --loose-skip-read-only", false),
            ("--read-only=1 --disable-read_only", false),
            ("--read-only=yes", false),
            ("--read-only=", false),
        ] {
            let found = end_read_only(&options(text), FenceStage::Managed);
            assert_eq!(found, is_read_only, "{text}");
        }
    }

    #[test]
    fn the_placeholder_counts_only_before_a_role_and_only_if_it_comes_last() {
        let last = options(&format!("--read-only=0 --{PLACEHOLDER}"));
        assert!(end_read_only(&last, FenceStage::BeforeRole));
        assert!(!end_read_only(&last, FenceStage::Managed));
        let early = options(&format!("--{PLACEHOLDER} --read-only=0"));
        assert!(!end_read_only(&early, FenceStage::BeforeRole));
    }

    #[test]
    fn other_output_names_no_options() {
        assert_eq!(printed("mysqld  Ver 9.6.0 --read-only"), None);
        let all = options("--init_file=/a b --port=1");
        assert_eq!(value_of(&all, "init-file"), Some("/a b"));
    }

    #[test]
    fn an_init_file_is_searched_for_this_variable_alone() {
        assert!(may_change("SET @@GLOBAL.Read_Only=0;"));
        assert!(!may_change("SET GLOBAL transaction_read_only = 0;"));
    }
}
