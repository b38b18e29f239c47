//! Where a server has its files.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::facts::row::Row;

/// Where a server has its files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layout {
    pub(crate) datadir: PathBuf,
    /// `log_bin_basename`.
    pub(crate) logs: PathBuf,
    pub(crate) log_index: PathBuf,
}

impl Layout {
    /// `places` is the answer to [`crate::sql::file_places`].
    pub(crate) fn new(datadir: &Path, places: &Row) -> Self {
        Self {
            datadir: datadir.to_owned(),
            logs: datadir.join(places.text("logs")),
            log_index: datadir.join(places.text("log_index")),
        }
    }
}
