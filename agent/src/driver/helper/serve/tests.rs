//! The helper with a driver that exists only here, whose backups are tar files.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;

use super::*;
use crate::driver::BUILT_IN;
use crate::driver::datadir::{Aside, NEW};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Plain {
    datadir: PathBuf,
}

#[derive(Serialize, Deserialize)]
struct RemoveLog;

impl DataLayout for Plain {
    fn datadir(&self) -> &Path {
        &self.datadir
    }

    fn unpack_program(copy: &Path) -> Vec<String> {
        Vec::from(["tar", "-xC", copy.to_str().unwrap()].map(str::to_owned))
    }

    fn prepare_program(_: &Path) -> Vec<String> {
        vec!["true".to_owned()]
    }

    fn finish_swap(&self, _: Owner, _: Aside, _: &WriteAccess) -> Result<(), StoreError> {
        Ok(())
    }
}

impl BackupTasks for Plain {
    const PASSWORD_VARIABLE: &str = "PASSWORD";

    fn may_read(&self, path: &Path) -> bool {
        path == self.datadir.join("log")
    }

    fn backup_program(socket: &Path, _: &str) -> Vec<String> {
        let datadir = socket.parent().unwrap().to_str().unwrap();
        Vec::from(["tar", "-cC", datadir, "."].map(str::to_owned))
    }
}

impl HelperTasks for Plain {
    type Task = RemoveLog;
    type Answer = ();

    async fn carry_out(
        &self,
        _: RemoveLog,
        call: &HelperCall,
        _: &WriteAccess,
    ) -> Result<(), StoreError> {
        call.owner_of(&self.datadir)?;
        Ok(fs::remove_file(self.datadir.join("log"))?)
    }
}

/// A data directory with the files `log` and `key`, and the helper's configuration beside it.
struct Site {
    directory: TempDir,
    config: HelperConfig,
}

impl Site {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let datadir = directory.path().join("data");
        fs::create_dir(&datadir).unwrap();
        for name in ["log", "key"] {
            fs::write(datadir.join(name), name).unwrap();
        }
        let config = HelperConfig {
            driver: "plain".to_owned(),
            unit: "no-such-unit-of-a-test.service".to_owned(),
            user: rustix::process::geteuid().as_raw(),
            socket: datadir.join("socket"),
            layout: toml::Table::try_from(Plain { datadir }).unwrap(),
        };
        let site = Self { directory, config };
        let text = toml::to_string(&site.config).unwrap();
        fs::write(site.at("helper.toml"), text).unwrap();
        site
    }

    fn at(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn call(&self) -> HelperCall {
        HelperCall {
            config: self.config.clone(),
            file: File::open(self.at("helper.toml")).unwrap(),
        }
    }

    fn swap(datadir: PathBuf) -> Task {
        Task::Swap {
            aside: Aside::Old,
            layout: serde_json::to_value(Plain { datadir }).unwrap(),
        }
    }

    /// Carries out a task that `input` follows. Returns its output, or the text of its error.
    async fn run(&self, task: Task, input: &[u8]) -> Result<Vec<u8>, String> {
        let (mut agent, helper) = UnixStream::pair().unwrap();
        let (mut stream, mut output) = (BufReader::new(helper), Vec::new());
        let serving = async {
            let outcome = carry_out::<Plain>(task, &self.call(), &mut stream).await;
            send_outcome(&outcome.map_err(|why| why.to_string()), &mut stream).await
        };
        let asking = async {
            send_chunks(input, &mut agent).await?;
            send_outcome(&Ok(()), &mut agent).await?;
            receive(&mut agent, &mut output).await
        };
        let (answer, served) = tokio::join!(biased; asking, serving);
        served.unwrap();
        answer.map(|()| output).map_err(|why| why.to_string())
    }

    async fn refusal(&self, task: Task) -> String {
        self.run(task, &[]).await.unwrap_err()
    }
}

fn backup() -> Task {
    Task::Backup {
        user: String::new(),
        password: String::new(),
    }
}

fn remove_log() -> Task {
    Task::OfDriver(serde_json::to_value(RemoveLog).unwrap())
}

#[tokio::test]
async fn the_helper_refuses_a_configuration_that_another_user_can_change() {
    let site = Site::new();
    let file = site.at("helper.toml");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o660)).unwrap();
    let (mut agent, helper) = UnixStream::pair().unwrap();
    let task = line(&remove_log()).unwrap();
    agent.write_all(&task).await.unwrap();
    serve_helper(&BUILT_IN, &file, helper).await.unwrap();
    let refused = receive(agent, tokio::io::sink()).await.unwrap_err();
    assert!(
        refused.to_string().contains("users other than root"),
        "{refused}"
    );
}

#[test]
fn the_helper_refuses_a_driver_that_has_no_tasks() {
    let mut site = Site::new();
    for driver in ["command", "unknown"] {
        site.config.driver = driver.to_owned();
        let refused = operations_of(&site.call().config, &BUILT_IN)
            .unwrap_err()
            .to_string();
        assert!(refused.contains("no tasks for the driver"), "{refused}");
    }
}

#[tokio::test]
async fn the_helper_reads_only_the_files_that_the_driver_allows() {
    let site = Site::new();
    let log = site.run(Task::Read(site.at("data/log")), &[]).await;
    assert_eq!(log.unwrap(), b"log");
    let refused = site.refusal(Task::Read(site.at("data/key"))).await;
    assert!(refused.contains("does not know this file"), "{refused}");
}

#[tokio::test]
async fn no_task_touches_the_files_of_another_user() {
    let mut site = Site::new();
    fs::create_dir(site.at("data.tenure-old")).unwrap();
    site.config.user += 1;
    for task in [
        Task::Read(site.at("data/log")),
        backup(),
        Task::Receive(Aside::Old),
        Site::swap(site.at("data")),
        Task::UndoSwap(Aside::Old),
        remove_log(),
    ] {
        let refused = site.refusal(task).await;
        assert!(refused.contains("not belong to the database"), "{refused}");
    }
}

#[tokio::test]
async fn the_agent_cannot_name_the_directory_of_a_swap() {
    let site = Site::new();
    let refused = site.refusal(Site::swap(site.at("other"))).await;
    assert!(refused.contains("have moved"), "{refused}");
}

#[tokio::test]
async fn only_one_call_at_a_time_changes_the_data_directory() {
    let site = Site::new();
    let _earlier = site.call().lock().unwrap();
    for task in [
        Task::Receive(Aside::Old),
        Site::swap(site.at("data")),
        Task::UndoSwap(Aside::Old),
    ] {
        let refused = site.refusal(task).await;
        assert!(refused.contains("its previous task"), "{refused}");
    }
}

#[tokio::test]
async fn a_driver_gets_backups_and_its_own_tasks_done() {
    let (donor, receiver) = (Site::new(), Site::new());
    donor.run(remove_log(), &[]).await.unwrap();
    let stream = donor.run(backup(), &[]).await.unwrap();
    let receiving = receiver.run(Task::Receive(Aside::Old), &stream);
    receiving.await.unwrap();
    let copy = beside(&receiver.at("data"), NEW);
    assert_eq!(fs::read(copy.join("key")).unwrap(), b"key");
    assert!(!copy.join("log").exists());
}
