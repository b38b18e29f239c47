//! The accounts with which replicas log in at their primary.
//!
//! An account is for one replica and one run of the primary's process. Its name contains both. The
//! primary's agent makes the account, without a password, after it has promoted that run. The
//! replica's agent sets a random password right before its instance attaches, and does not keep it.
//! This has two effects:
//!
//! * A restarted primary, which may be empty, accepts no replica before its agent has checked it.
//!   This holds even if `CONFIG REWRITE` saved the accounts of an earlier run in the configuration
//!   file.
//! * No password can leak, because no agent keeps one. Setting a password takes the agents' own
//!   login.

/// The prefix of every replica's account.
pub(crate) const PREFIX: &str = "tenure-replica@";
/// How many characters of the run id are in the account's name.
const RUN_LETTERS: usize = 16;

/// The account of the replica at this address, for one run of the primary.
pub(crate) fn account_of(host: &str, port: u16, run: &str) -> String {
    let run = run.get(..RUN_LETTERS).unwrap_or(run);
    format!("{PREFIX}{host}:{port}/{run}")
}

/// The address of the replica that an account is for.
pub(crate) fn replica_of(account: &str) -> &str {
    let address = account.trim_start_matches(PREFIX);
    address
        .rsplit_once('/')
        .map_or(address, |(address, _)| address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_names_its_replica_and_the_run_of_the_primary() {
        let run = "0123456789abcdef0123456789abcdef01234567";
        let account = account_of("10.0.0.2", 6379, run);
        assert_eq!(account, "tenure-replica@10.0.0.2:6379/0123456789abcdef");
        assert_eq!(replica_of(&account), "10.0.0.2:6379");
        assert_eq!(replica_of("tenure-replica@10.0.0.2:6379"), "10.0.0.2:6379");
    }
}
