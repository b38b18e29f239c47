//! A primary that answers a ping while all its threads are stuck.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;

use tenure_core::records::Cause;
use testkit::mariadb::config::{KEEPER, OPERATOR, WRITER};
use testkit::mariadb::link;

use super::deployment::{ALL, Deployment, Plan, eventually, rounds};
use super::sessions::Session;
use crate::stores::scenarios::the_disk_fills;
use testkit::mariadb::server::Mariadb;

/// A backup that stays in its last stage blocks all commits. The server still answers queries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_primary_whose_commits_all_hang_is_moved_although_it_answers() {
    let mut deployment = Deployment::with_production_timing().await;
    let load = deployment.busy().await;
    for _ in 0..rounds(1) {
        let (primary, epoch) = deployment.primary().await;
        let backup = Session::open(deployment.address(primary), KEEPER).await;
        for stage in ["START", "FLUSH", "BLOCK_DDL", "BLOCK_COMMIT"] {
            backup.tell(&format!("BACKUP STAGE {stage}")).await;
        }
        let answers: Vec<u64> = link::ask(deployment.address(primary), WRITER, "SELECT 1")
            .await
            .expect("it answers");
        assert_eq!(answers, [1]);
        let said = deployment
            .until("the hang is detected", || async {
                let said = deployment.remark(primary).await;
                said.contains("the test write gets no reply")
                    .then_some(said)
            })
            .await;
        println!("{said}");
        let receipt = deployment.moved(epoch, Cause::Stuck).await;
        load.acknowledged(200).await;
        deployment.rejoined(&receipt).await;
    }
    deployment.finish(load).await;
}

/// A file system on a file, which can be frozen.
struct Frozen {
    at: PathBuf,
    /// Thaws the disk when its stdin closes, which also happens when the test ends.
    guard: Mutex<Option<Child>>,
}

fn ran(program: &str, arguments: &[&str]) -> Result<(), String> {
    let output = Command::new(program).args(arguments).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    match output.status.success() {
        true => Ok(()),
        false => Err(format!(
            "{program}: {}",
            String::from_utf8_lossy(&output.stderr)
        )),
    }
}

impl Frozen {
    fn mount(directory: &Path) -> Frozen {
        let (image, at) = (directory.join("image"), directory.join("disk"));
        std::fs::create_dir(&at).expect("a directory");
        let file = std::fs::File::create(&image).expect("a file");
        file.set_len(512 << 20).expect("room");
        let (image, place) = (image.display().to_string(), at.display().to_string());
        let mounted = ran("mkfs.ext4", &["-q", "-F", &image])
            .and_then(|()| ran("mount", &["-o", "loop", &image, &place]));
        mounted.expect("a file system on a loop device");
        let guard = Mutex::new(None);
        Frozen { at, guard }
    }

    fn freeze(&self) {
        let mut guard = Command::new("sh");
        guard.args(["-c", "cat > /dev/null; exec fsfreeze -u \"$0\""]);
        let guard = guard.arg(&self.at).stdin(Stdio::piped()).spawn();
        *self.guard.lock().expect("not poisoned") = Some(guard.expect("sh can be run"));
        ran("fsfreeze", &["-f", &self.at.display().to_string()]).expect("the disk freezes");
    }

    /// Thaws the disk, if it is frozen.
    fn thaw(&self) {
        let guard = self.guard.lock().expect("not poisoned").take();
        if let Some(mut guard) = guard {
            drop(guard.stdin.take());
            let ended = guard.wait().expect("the guard exits");
            assert!(
                ended.success() || std::thread::panicking(),
                "the disk thaws"
            );
        }
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        // A process that waits for a frozen disk cannot even be killed.
        self.thaw();
        let unmounted = ran("umount", &["--lazy", &self.at.display().to_string()]);
        assert!(
            unmounted.is_ok() || std::thread::panicking(),
            "{unmounted:?}"
        );
    }
}

/// All writes hang on the disk, and cannot even be killed. So no replica may take over before the
/// lease expires.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd, root for loop devices"]
async fn a_primary_whose_disk_hangs_is_replaced_and_follows_after_the_thaw() {
    let place = tempfile::tempdir().expect("a directory");
    let disk = Frozen::mount(place.path());
    let mut deployment = Deployment::of(Plan {
        first: Some(disk.at.join("mariadbd")),
        ..Plan::default().production_timing()
    })
    .await;
    let load = deployment.busy().await;
    for _ in 0..rounds(1) {
        let (primary, epoch) = deployment.primary().await;
        assert_eq!(primary, 1, "the node with the separate disk");
        disk.freeze();
        let (_, next) = deployment.serves_after(epoch).await;
        let answers = link::ask::<u64>(deployment.address(primary), OPERATOR, "SELECT 1").await;
        println!(
            "a ping meanwhile: {answers:?}; {}",
            deployment.remark(primary).await
        );
        load.acknowledged(200).await;
        let receipt = deployment.receipt(next).await;
        println!("{:?}", receipt.account.evidence);
        assert_eq!(receipt.account.cause, Cause::Stuck);
        assert!(receipt.account.completeness.is_lossless(), "{receipt:?}");
        disk.thaw();
        deployment.rejoined(&receipt).await;
        // The old primary may catch up slowly, because its disk is a file.
        deployment.switchover_when_possible(Some(primary)).await;
        deployment.whole().await;
    }
    deployment.finish(load).await;
    drop(disk);
}

/// The `stop` program stops a server in order. MariaDB would then report success for commits that
/// no replica has.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd"]
async fn a_primary_whose_fence_fails_is_killed_before_its_stop_program_runs() {
    let directory = tempfile::tempdir().expect("a directory");
    let record = |node: u64| directory.path().join(node.to_string());
    let mut deployment = Deployment::unattended(Plan::default().production_timing()).await;
    for node in ALL {
        let pid = deployment.stores[&node].pid().expect("the server runs");
        let record = record(node).display().to_string();
        let script = format!("echo $(grep State: /proc/{pid}/status) > {record}");
        deployment.plan.agent = format!("stop = ['sh', '-c', '{script}']\n");
        deployment.start_agent(node).await;
    }
    deployment.serving().await;
    let (primary, _) = deployment.primary().await;
    deployment.freeze(primary);
    let state = eventually("the stop program has run", async || {
        let text = std::fs::read_to_string(record(primary)).ok();
        text.filter(|text| text.ends_with('\n'))
    })
    .await;
    // The server is this test's child. It is a zombie until the test has seen its exit.
    assert!(state == "\n" || state.contains("zombie"), "{state}");
    deployment.stop().await;
}

/// The initial data take a third of the disk, and a copy in progress takes another third. Some
/// versions wait for free space, and some exit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs mariadbd, root for mounts"]
async fn a_primary_whose_disk_is_full_is_replaced_and_follows_when_there_is_room() {
    the_disk_fills::<Mariadb>(Plan::default(), 192, &[Cause::Stuck, Cause::Exited]).await;
}
