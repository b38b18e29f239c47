//! Gives a replica the login for one attempt to attach. [`crate::facts::account`] says why.

use crate::settings::Login;
use tenure_client::store::StoreError;

const SECRET_BYTES: usize = 32;

/// The operator's password for replication, or else a new one.
pub(super) fn password(shared: &Login) -> Result<String, StoreError> {
    shared.secret().map_or_else(fresh_secret, Ok)
}

/// A random password of 256 bits, in hexadecimal.
fn fresh_secret() -> Result<String, StoreError> {
    let mut bytes = [0; SECRET_BYTES];
    getrandom::fill(&mut bytes).map_err(|error| StoreError::Local {
        what: "cannot generate a password for the replica".to_owned(),
        why: error.to_string(),
    })?;
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_passwords_are_alike() {
        let one = fresh_secret().unwrap();
        assert_eq!(one.len(), 2 * SECRET_BYTES);
        assert_ne!(one, fresh_secret().unwrap());
    }
}
