//! Tries all that a fence and the start after it need, without changing anything.

use std::io::ErrorKind;
use std::path::Path;

use tenure_agent::driver::FenceStage;
use tenure_agent::driver::helper::HelperConfig;
use tenure_client::store::StoreError;

use super::places::{check_writable, near, parent, real};
use super::processes;
use crate::facts::Layout;

const ADOPT: &str = "Run `tenure adopt` as root";

/// Runs where the fence would, and with its rights. `postmaster` is the process that serves now.
pub(super) fn of_files(
    layout: &Layout,
    postmaster: i32,
    stage: FenceStage,
) -> Result<(), StoreError> {
    let (datadir, shown) = (real(&layout.datadir)?, layout.datadir.display());
    if !processes::could_stop(&datadir, postmaster) {
        return Err(StoreError::Blocked(format!(
            "the agent could not stop the server, because it does not find its processes in {shown}. That directory \
             must have the server's user and group. If you have moved the data, run `tenure adopt` as root"
        )));
    }
    let own_files = [&layout.datadir, &datadir].map(|name| near(name, Layout::PASSFILE));
    let directories = own_files.iter().map(|file| parent(file));
    for directory in [datadir.as_path()].into_iter().chain(directories) {
        check_directory(directory)?;
    }
    check_signal(&datadir, stage)
}

fn check_signal(datadir: &Path, stage: FenceStage) -> Result<(), StoreError> {
    let signal = datadir.join("standby.signal");
    if stage == FenceStage::Managed && !signal.exists() {
        return Err(StoreError::Blocked(format!(
            "after a restart the server would take writes, because {} is missing and the agent has not made it again. \
             Create it as the database's user",
            signal.display()
        )));
    }
    Ok(())
}

fn check_directory(directory: &Path) -> Result<(), StoreError> {
    let Err(why) = check_writable(directory) else {
        return Ok(());
    };
    let advice = match why.kind() == ErrorKind::ReadOnlyFilesystem {
        true => "Unless its disk is read-only, run `tenure adopt` as root",
        false => "Let that user write there, or run `tenure adopt` as root",
    };
    Err(StoreError::Blocked(format!(
        "the agent could not start the server again after a fence, because it cannot write in {} as the database's \
         user ({why}). {advice}",
        directory.display()
    )))
}

/// Checks that systemd could start the server, and would start it as a standby.
pub(super) async fn of_unit(config: &HelperConfig) -> Result<(), StoreError> {
    let shown = config.show_unit(&["LoadState", "ExecStartPre"]).await?;
    judge_unit(&config.unit, &shown).map_err(StoreError::Blocked)
}

fn judge_unit(unit: &str, shown: &str) -> Result<(), String> {
    let state = shown
        .lines()
        .find_map(|line| line.strip_prefix("LoadState="));
    let advice = match state {
        Some("loaded") if shown.contains("standby.signal") => return Ok(()),
        Some("loaded") => {
            return Err(format!(
                "after a power cut the server could start as a primary, because {unit} has lost Tenure's drop-in. {ADOPT}"
            ));
        }
        Some("masked") => format!("Run `systemctl unmask {unit}`"),
        Some(_) | None => {
            format!("Repair that unit, or name the right one as `unit` in agent.toml. {ADOPT} then")
        }
    };
    Err(format!(
        "the agent could not start the server again after a fence, because {unit} is {}. {advice}",
        state.unwrap_or("unknown")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_with_a_role_must_have_the_signal() {
        let datadir = tempfile::tempdir().unwrap();
        let check = |stage| check_signal(datadir.path(), stage).is_ok();
        assert!(check(FenceStage::BeforeRole) && !check(FenceStage::Managed));
        std::fs::write(datadir.path().join("standby.signal"), "").unwrap();
        assert!(check(FenceStage::Managed));
    }

    #[test]
    fn a_unit_must_be_loaded_and_make_the_server_a_standby() {
        let drop_in = "ExecStartPre={ path=/usr/bin/setpriv ; argv[]=touch /data/standby.signal }";
        let judge = |state, more| judge_unit("pg.service", &format!("{more}\nLoadState={state}\n"));
        assert_eq!(judge("loaded", drop_in), Ok(()));
        assert!(judge("loaded", "").unwrap_err().contains("drop-in"));
        assert!(judge("masked", "").unwrap_err().contains("unmask"));
        assert!(judge("not-found", drop_in).is_err());
        assert!(judge_unit("pg.service", "").is_err());
    }
}
