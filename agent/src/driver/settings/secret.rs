//! Passwords. Each remembers its file, so that the agent can read a changed password.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use aws_lc_rs::hmac;

use super::super::SettingsError;
use super::super::settings::read_private;

/// A password. All clones share it: when one of them reads the file again, all have the new
/// password.
#[derive(Clone)]
pub struct Secret {
    text: Arc<RwLock<String>>,
    /// The setting that names the file, and the file. None when the settings hold the password
    /// itself.
    file: Option<(String, PathBuf)>,
    /// If set, the password is derived from `text` for this account.
    account: Option<String>,
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl Secret {
    /// A password from the settings themselves.
    pub fn given(text: String) -> Self {
        Self {
            text: Arc::new(RwLock::new(text)),
            file: None,
            account: None,
        }
    }

    /// Reads a password from a file that holds nothing else. `key` is the setting that names the
    /// file.
    pub fn load(key: String, path: &Path) -> Result<Self, SettingsError> {
        let text = load(&key, path)?;
        Ok(Self {
            text: Arc::new(RwLock::new(text)),
            file: Some((key, path.to_owned())),
            account: None,
        })
    }

    /// The password as it was read last.
    pub fn text(&self) -> String {
        let text = self.text.read().unwrap_or_else(PoisonError::into_inner);
        let Some(account) = &self.account else {
            return text.clone();
        };
        let key = hmac::Key::new(hmac::HMAC_SHA256, text.as_bytes());
        let tag = hmac::sign(&key, account.as_bytes());
        let digits = tag
            .as_ref()
            .iter()
            .take(14)
            .map(|byte| format!("{byte:02x}"));
        // MySQL limits a replica's password to 32 characters. The prefix satisfies password
        // policies.
        format!("Tn1-{}", digits.collect::<String>())
    }

    /// Derives the password of an account that the agent makes. Every agent with this secret
    /// derives the same one. A replica stores its password in plain text, so that password must
    /// open no other account.
    pub fn of_account(&self, account: &str) -> Self {
        Self {
            account: Some(account.to_owned()),
            ..self.clone()
        }
    }

    /// Reads the file again. True if the password has changed.
    ///
    /// # Errors
    /// [`SettingsError`] if the file cannot be read. The password stays as it was, and a retry is
    /// safe.
    pub fn read_again(&self) -> Result<bool, SettingsError> {
        let Some((key, path)) = &self.file else {
            return Ok(false);
        };
        let fresh = load(key, path)?;
        let mut text = self.text.write().unwrap_or_else(PoisonError::into_inner);
        let changed = *text != fresh;
        *text = fresh;
        Ok(changed)
    }
}

/// A secret from the settings, or from a file that holds nothing else. None if neither is set.
pub fn read_secret(
    key: &str,
    given: Option<String>,
    file: Option<&PathBuf>,
) -> Result<Option<Secret>, SettingsError> {
    match (given, file) {
        (Some(_), Some(path)) => Err(SettingsError(format!(
            "{key} and {key}_file = {:?} are both set. Keep only one",
            path.display().to_string()
        ))),
        (Some(secret), None) => Ok(Some(Secret::given(secret))),
        (None, Some(path)) => Secret::load(format!("{key}_file"), path).map(Some),
        (None, None) => Ok(None),
    }
}

fn load(key: &str, path: &Path) -> Result<String, SettingsError> {
    let text = String::from_utf8(read_private(key, path)?).map_err(|_| {
        let path = path.display().to_string();
        SettingsError(format!("{key} = {path:?} does not contain UTF-8 text"))
    })?;
    let text = text.trim_end_matches(['\r', '\n']);
    // A failed rotation may leave the file empty. Anybody could compute the passwords that derive
    // from that.
    if text.is_empty() {
        return Err(SettingsError(format!(
            "{key} = {path:?} is empty. Write the password into that file"
        )));
    }
    Ok(text.to_owned())
}

/// A user's name and password. `Name` is `Option<String>` for a store that has a default user.
#[derive(Clone, Default)]
pub struct StoreLogin<Name> {
    /// The user's name.
    pub username: Name,
    /// None if the store asks for none.
    pub password: Option<Secret>,
}

impl<Name> StoreLogin<Name> {
    /// The password as it was read last.
    pub fn secret(&self) -> Option<String> {
        self.password.as_ref().map(Secret::text)
    }

    /// Reads the password's file again after a refused login. True if the password has changed, so
    /// that a retry can help.
    pub fn has_changed(&self) -> bool {
        let read = self.password.as_ref().map(Secret::read_again);
        match read.transpose() {
            Ok(changed) => changed.unwrap_or(false),
            Err(why) => {
                tracing::warn!(%why, "cannot reload the password file, so the agent keeps the previous password. Fix \
                    the file; the agent reads it again whenever the store refuses its login");
                false
            }
        }
    }
}

impl<Name: fmt::Debug> fmt::Debug for StoreLogin<Name> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({:?})", self.username)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agents_of_all_versions_derive_the_same_password() {
        let secret = Secret::given("one".to_owned());
        assert_eq!(
            secret.of_account("a").text(),
            "Tn1-6e4c64cb4d213c28e1708f2d357b"
        );
        assert_ne!(secret.of_account("a").text(), secret.of_account("b").text());
    }

    #[test]
    fn a_reloaded_password_reaches_all_clones() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_owned();
        std::fs::write(&path, "one\n").unwrap();
        let secret = Secret::load("password_file".to_owned(), &path).unwrap();
        let clone = secret.clone();
        assert_eq!(
            (secret.read_again(), secret.text()),
            (Ok(false), "one".to_owned())
        );
        std::fs::write(&path, "two\n").unwrap();
        assert_eq!(
            (secret.read_again(), clone.text()),
            (Ok(true), "two".to_owned())
        );
        std::fs::write(&path, "\n").unwrap();
        assert!(secret.read_again().is_err() && clone.text() == "two");
        std::fs::remove_file(&path).unwrap();
        assert!(secret.read_again().is_err() && clone.text() == "two");
        assert_eq!(format!("{secret:?}"), "Secret");
    }
}
