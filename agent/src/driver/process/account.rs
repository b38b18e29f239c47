//! What the system's user database says of a database's user.

use std::path::PathBuf;
use std::process::Command;

use tenure_client::store::StoreError;

/// An entry of the user database. Only root can change it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserEntry {
    /// The id of the primary group.
    pub group: u32,
    /// The home directory.
    pub home: PathBuf,
}

impl UserEntry {
    /// Looks a user up by its id, also in a directory service. It blocks.
    ///
    /// # Errors
    /// There is no such user. A retry is safe.
    pub fn find(user: u32) -> Result<Self, StoreError> {
        let failed = |why: String| StoreError::Local {
            what: format!("cannot look up the database's user ({user})"),
            why,
        };
        let mut getent = Command::new("getent");
        let found = getent.args(["passwd", &user.to_string()]).output();
        let found = found.map_err(|why| failed(why.to_string()))?;
        let parse = |line: &str| {
            let mut fields = line.split(':');
            Some(Self {
                group: fields.nth(3)?.parse().ok()?,
                home: fields.nth(1)?.into(),
            })
        };
        parse(&String::from_utf8_lossy(&found.stdout))
            .ok_or_else(|| failed("`getent passwd` does not know it".to_owned()))
    }
}
