//! Packages that checks need and the distribution lacks. They go into `target/tools`, which needs no root.
//! Tests find them through `tests/src/tools.rs`.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::stage::{Failure, root};

/// The source of a package.
#[derive(Debug, Clone, Copy)]
pub enum Package {
    /// `NAME==VERSION` of PyPI, for `target/tools/python`.
    Pip(&'static str),
    /// `NAME@VERSION` of npm, for `target/tools/node`.
    Npm(&'static str),
    /// `NAME=VERSION` of conda-forge, for `target/tools/conda`.
    Conda(&'static str),
}

impl Package {
    /// The package's name and version.
    #[must_use]
    pub fn pinned(self) -> &'static str {
        let (Self::Pip(pinned) | Self::Npm(pinned) | Self::Conda(pinned)) = self;
        pinned
    }

    /// Whether this version is installed.
    #[must_use]
    pub fn is_there(self) -> bool {
        self.mark().exists()
    }

    fn mark(self) -> PathBuf {
        let name = self.pinned().replace('/', "-");
        root().join(format!("target/tools/{name}.installed"))
    }

    /// Installs the package, unless this version is installed. Retrying is safe.
    ///
    /// # Errors
    /// The installer is missing or fails.
    pub fn ensure(self) -> Result<(), Failure> {
        if self.is_there() {
            return Ok(());
        }
        let (folder, pinned) = (root().join("target/tools"), self.pinned());
        let (program, arguments) = self.installer(&folder);
        let repeat = format!("{program} {arguments} {pinned}");
        println!("==> {repeat}");
        let mut command = Command::new(program);
        command.args(arguments.split(' ')).arg(pinned);
        let status = command.current_dir(root()).stdin(Stdio::null()).status();
        let installed = status.and_then(|status| match status.success() {
            true => std::fs::write(self.mark(), ""),
            false => Err(std::io::Error::other(status.to_string())),
        });
        installed.map_err(|error| Failure {
            what: format!("{program} could not install {pinned}: {error}"),
            repeat,
        })
    }

    fn installer(self, folder: &Path) -> (&'static str, String) {
        match self {
            Self::Pip(_) => (
                "python3",
                "-m pip install --quiet --no-compile --upgrade --target target/tools/python".into(),
            ),
            Self::Npm(_) => (
                "npm",
                "install --loglevel=error --save-exact --no-package-lock --no-audit --no-fund \
                 --ignore-scripts --prefix target/tools/node"
                    .into(),
            ),
            Self::Conda(_) => {
                let exists = folder.join("conda/conda-meta").exists();
                let verb = if exists { "install" } else { "create" };
                let rest = "--quiet --yes --channel conda-forge --prefix ./target/tools/conda";
                ("micromamba", format!("{verb} {rest}"))
            }
        }
    }
}
