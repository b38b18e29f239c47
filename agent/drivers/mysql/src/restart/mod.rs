//! Makes a restarted server read-only, and checks that it would be.
//!
//! Only the server's own program knows which files and groups it reads, so the agent asks that
//! (`server.rs`), and judges the options that it names (`options.rs`). With a helper, the last word
//! comes from an option file of Tenure's own (`files.rs`).

mod files;
mod options;
mod server;

use std::path::PathBuf;

use tenure_agent::driver::FenceStage;
use tenure_agent::driver::disk::on_disk;
use tenure_agent::driver::helper::HelperConfig;
use tenure_agent::driver::machine::{PreparedFiles, ReleasedServer};
use tenure_client::store::{StoreError, WriteAccess};

use files::{OperatorFile, OwnFile};
pub(crate) use server::PROGRAMS;
use server::{Hazard, Server};

/// The message for an operator. `for_files` repairs option files that leave the server writable.
fn explained(hazard: Hazard, for_files: &str) -> StoreError {
    const WRITABLE: &str = "after a restart the server would take writes, because";
    StoreError::Blocked(match hazard {
        Hazard::Files => format!(
            "{WRITABLE} its option files do not set read-only, or turn it off again. Run {for_files}"
        ),
        Hazard::CommandLine(option) => format!(
            "{WRITABLE} its command line has {option}. Remove that, and restart the server as a replica"
        ),
        Hazard::Unit { unit, option } => {
            format!(
                "{WRITABLE} {unit} passes it {option}. Remove that with `systemctl edit {unit}`"
            )
        }
        Hazard::Persisted => {
            format!(
                "{WRITABLE} read_only is persisted as OFF. Run `RESET PERSIST read_only` as an administrator"
            )
        }
        Hazard::InitFile(file) => format!(
            "after a restart the server may take writes, because its init-file {} changes read_only. Remove that statement",
            file.display()
        ),
        Hazard::Unknown(why) => format!(
            "it is unknown whether the server would take writes after a restart, because {why}. Fix that, or put \
             `read-only = 1` into its option file yourself and set on_restart = \"leave\" (see docs/reference/mysql.md)"
        ),
    })
}

const ADOPT: &str = "`tenure adopt` as root";

/// The trial in the helper.
pub(crate) async fn try_in_unit(
    config: &HelperConfig,
    stage: FenceStage,
) -> Result<(), StoreError> {
    let trying = async { Server::in_unit(config).await?.check(stage).await };
    trying.await.map_err(|hazard| explained(hazard, ADOPT))
}

/// The trial without a helper, of the process with this id and data directory. Nobody writes the
/// option files then, so they must be right from the start.
pub(crate) async fn try_process(found: Option<(i32, PathBuf)>) -> Result<(), StoreError> {
    let unseen = || Hazard::Unknown("the agent does not see its process".to_owned());
    let server = found
        .ok_or_else(unseen)
        .and_then(|(process, datadir)| Server::of_process(process, datadir))
        .map_err(|hazard| explained(hazard, ADOPT))?;
    let checked = server.check(FenceStage::Managed).await;
    checked.map_err(|hazard| {
        let (lines, file) = (
            format!("[{}]\\nread-only = 1", server.group()),
            server.last_file(),
        );
        explained(hazard, &files::command_to_append(&lines, &file))
    })
}

/// Makes the server start read-only from now on, as root.
pub(crate) async fn arm(config: &HelperConfig, access: &WriteAccess) -> Result<(), StoreError> {
    let server = Server::in_unit(config).await;
    let server = server.map_err(|hazard| explained(hazard, ADOPT))?;
    OwnFile::of(&config.unit).arm(&server.group(), access)
}

async fn lacks_last_word(server: &Server) -> bool {
    server.check(FenceStage::BeforeRole).await == Err(Hazard::Files)
}

/// Gives Tenure's option file the last word, as root. It has no effect until it is armed.
pub(crate) async fn prepare(
    config: &HelperConfig,
    access: &WriteAccess,
) -> Result<PreparedFiles, StoreError> {
    let own = OwnFile::of(&config.unit);
    let mut prepared = PreparedFiles {
        writes_in: vec![own.directory().to_owned()],
        ..PreparedFiles::default()
    };
    // The trial says why, unless the operator answers for the restart.
    let Ok(server) = Server::in_unit(config).await else {
        return Ok(prepared);
    };
    own.prepare(&server.group(), access)?;
    let (last, line) = (server.last_file(), own.include_line());
    let read = |file: PathBuf, user| on_disk(move || OperatorFile::read(&file, user));
    if lacks_last_word(&server).await {
        let by_hand = explained(Hazard::Files, &files::command_to_append(&line, &last));
        let Ok(before) = read(last.clone(), config.user).await else {
            return Err(by_hand);
        };
        before.end_with(&line, access)?;
        if lacks_last_word(&server).await {
            before.restore(access)?;
            return Err(StoreError::Blocked(format!(
                "after a restart the server would take writes, because an option file that it reads after {} turns \
                 read-only off. Remove that line, which `{} --verbose --help` helps to find",
                last.display(),
                server.program().display()
            )));
        }
        prepared.changes.push(format!(
            "Added the line `{line}` to the end of {}. If Puppet, Ansible or the like writes that file, add the line to \
             its template.",
            last.display()
        ));
    }
    let now = read(last, config.user).await.ok();
    prepared.configuration = now
        .filter(|file| file.has(&line))
        .map(|file| file.as_store_file());
    Ok(prepared)
}

/// Gives the operator's option file its former text back, as root.
pub(crate) fn release(
    server: &ReleasedServer<'_>,
    access: &WriteAccess,
) -> Result<Vec<String>, StoreError> {
    let own = OwnFile::of(&server.helper.unit);
    let Some(included_in) = server.configuration else {
        if server.may_follow && own.is_armed() {
            let file = own.path().display();
            return Ok(vec![format!(
                "{file} stays, so that this replica starts read-only"
            )]);
        }
        return own.remove(access).map(|()| Vec::new());
    };
    let (file, line) = (included_in.path.display(), own.include_line());
    let removed = OperatorFile::read(&included_in.path, server.helper.user)
        .and_then(|present| present.remove(&line, access));
    let mut said = vec![match removed {
        Ok(()) => {
            format!("{file} no longer has the line `{line}`. Remove it from any template too")
        }
        Err(why) => format!("remove the line `{line}` from {file} yourself ({why})"),
    }];
    own.remove(access)?;
    if server.may_follow {
        said.push(format!(
            "to make this replica start read-only, put `read-only = 1` into {file}"
        ));
    }
    Ok(said)
}
