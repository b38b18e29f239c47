//! A file that Tenure adds to a database's configuration.

use std::path::PathBuf;

/// A configuration file of a database that belongs to root, and that anybody may read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OptionFile {
    /// Where the server reads it.
    pub path: PathBuf,
    /// Its text. A comment that begins with `#` is put in front.
    pub text: &'static str,
}
