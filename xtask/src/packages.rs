//! Packages that checks need and the distribution lacks. They go into `target/tools`, which needs
//! no root. Tests find them through `tests/kit/src/tools.rs`.

use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::{fs, io};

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
    /// Like `Conda`, in a directory of its own. So several versions of a program can stand side by
    /// side.
    Apart(&'static str),
}

impl Package {
    /// The package's name and version.
    #[must_use]
    pub fn pinned(self) -> &'static str {
        let (Self::Pip(pinned) | Self::Npm(pinned) | Self::Conda(pinned) | Self::Apart(pinned)) =
            self;
        pinned
    }

    /// Whether this version is installed.
    #[must_use]
    pub fn is_there(self) -> bool {
        self.mark().exists()
    }

    /// The directory into which a package of conda-forge goes.
    #[must_use]
    pub fn prefix(self) -> PathBuf {
        root().join(self.place())
    }

    fn place(self) -> String {
        match self {
            Self::Apart(pinned) => format!("target/stores/{}", pinned.replace('=', "-")),
            Self::Pip(_) | Self::Npm(_) | Self::Conda(_) => "target/tools/conda".to_owned(),
        }
    }

    fn mark(self) -> PathBuf {
        let name = self.pinned().replace('/', "-");
        // With one mark for both places, tests would run the system's Redis and report it as
        // Valkey.
        let directory = match self {
            Self::Apart(_) => self.prefix(),
            Self::Pip(_) | Self::Npm(_) | Self::Conda(_) => root().join("target/tools"),
        };
        directory.join(format!("{name}.installed"))
    }

    /// Installs the package, unless this version is installed. Retrying is safe.
    ///
    /// # Errors
    /// The installer is missing or fails.
    pub fn ensure(self) -> Result<(), Failure> {
        if self.is_there() {
            return Ok(());
        }
        let (pinned, (program, arguments)) = (self.pinned(), self.installer());
        let repeat = format!("{program} {arguments} {pinned}");
        println!("==> {repeat}");
        let mut command = Command::new(program);
        command.args(arguments.split(' ')).arg(pinned);
        command.current_dir(root()).stdin(Stdio::null());
        let status = match self {
            Self::Pip(_) => keeping_scripts(&mut command),
            Self::Npm(_) | Self::Conda(_) | Self::Apart(_) => command.status(),
        };
        let installed = status.and_then(|status| match status.success() {
            true => fs::write(self.mark(), ""),
            false => Err(io::Error::other(status.to_string())),
        });
        installed.map_err(|error| Failure {
            what: format!("{program} could not install {pinned}: {error}"),
            repeat,
        })
    }

    fn installer(self) -> (&'static str, String) {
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
            Self::Conda(_) | Self::Apart(_) => {
                let exists = self.prefix().join("conda-meta").exists();
                let verb = if exists { "install" } else { "create" };
                let rest = "--quiet --yes --channel conda-forge --prefix";
                ("micromamba", format!("{verb} {rest} ./{}", self.place()))
            }
        }
    }
}

/// Runs pip, which replaces the whole of `bin`. Without this, installing Envoy would remove
/// Patroni.
fn keeping_scripts(pip: &mut Command) -> io::Result<ExitStatus> {
    let (bin, kept) = (
        root().join("target/tools/python/bin"),
        root().join("target/tools/scripts"),
    );
    let copy_missing = |from: &PathBuf, to: &PathBuf| -> io::Result<()> {
        fs::create_dir_all(from)?;
        fs::create_dir_all(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            if from.join(&name).is_file() && !to.join(&name).exists() {
                fs::copy(from.join(&name), to.join(&name))?;
            }
        }
        Ok(())
    };
    copy_missing(&bin, &kept)?;
    let status = pip.status()?;
    copy_missing(&kept, &bin)?;
    fs::remove_dir_all(kept)?;
    Ok(status)
}
