//! A damaged or lost image is rebuilt from the log, or refused with advice.

use std::fs;
use std::path::Path;

use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use tenure_storage::types::log_id;
use tenure_storage::{ImageProbe, StorageError};

use super::fixture::{Fixture, a_world, add_node, copy_directory, data, entry, envelope, open};

/// The probe process, which may crash. It is an example of this package, which cargo builds with
/// the tests.
fn child() -> ImageProbe {
    let own = std::env::current_exe().expect("this program");
    let built = own
        .ancestors()
        .find(|above| above.join("examples").is_dir())
        .expect("the directory of the build");
    let program = built.join("examples").join("probe");
    assert!(
        program.is_file(),
        "{} is built with the tests",
        program.display()
    );
    ImageProbe::Command {
        program,
        args: vec![],
    }
}

/// A store with an image. With `purge`, the start of its log is purged.
async fn a_store(purge: bool) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.apply(a_world(500)).await;
    fixture.checkpoint().await;
    let last = fixture.next - 1;
    let entries: Vec<_> = (0..=last)
        .map(|index| entry(index, &envelope(add_node(index))))
        .collect();
    let log = &mut fixture.store().log;
    log.blocking_append(entries).await.expect("append");
    if purge {
        log.purge(log_id(1, last)).await.expect("purge");
        let vote = tenure_storage::types::Vote::new(1, 1);
        log.save_vote(&vote).await.expect("vote");
    }
    fixture.store = None;
    fixture
}

/// Deletes a row directly in the database.
#[expect(clippy::disallowed_methods, reason = "it unlocks at once")]
fn damage(image: &Path) {
    // sled's threads may hold the lock for a moment after the store is dropped. Opening would fail
    // then.
    let file = fs::File::open(image.join("db")).expect("sled's file");
    file.lock().expect("its lock");
    file.unlock().expect("unlocked");
    let db = sled::Config::new()
        .path(image)
        .segment_size(8 << 20)
        .open()
        .expect("database");
    let rows = db.open_tree("rows-1").expect("rows");
    let (key, _) = rows.iter().nth(700).expect("a row").expect("readable");
    rows.remove(key).expect("remove");
    db.flush().expect("flush");
}

fn names(directory: &Path) -> Vec<String> {
    let mut names: Vec<String> = fs::read_dir(directory)
        .expect("list")
        .map(|found| found.expect("entry").file_name().to_string_lossy().into())
        .collect();
    names.sort();
    names
}

#[tokio::test]
async fn an_intact_image_passes_the_probe() {
    let fixture = a_store(true).await;
    let store = open(fixture.temp.path(), child()).expect("opens");
    assert_eq!(store.set_aside, None);
    assert_eq!(store.reader.read(|state| state.instance_count()), 500);
}

#[tokio::test]
async fn a_damaged_image_is_set_aside_when_the_log_is_complete() {
    let fixture = a_store(false).await;
    let data = data(fixture.temp.path());
    damage(&data.join("image"));
    let store = open(fixture.temp.path(), child()).expect("opens");
    assert_eq!(store.set_aside, Some(data.join("image.damaged-1")));
    assert_eq!(store.reader.read(|state| state.nodes().len()), 0);
    assert_eq!(names(&data)[..2], ["identity", "image"]);
    drop(store);
    let again = open(fixture.temp.path(), child()).expect("opens");
    assert_eq!(again.set_aside, None);
}

#[tokio::test]
async fn a_damaged_image_is_refused_when_the_log_was_purged() {
    let fixture = a_store(true).await;
    let data = data(fixture.temp.path());
    damage(&data.join("image"));
    let refused = open(fixture.temp.path(), child()).expect_err("refused");
    let said = refused.to_string();
    for part in ["is damaged", "cannot be rebuilt", "new server id"] {
        assert!(said.contains(part), "{part} is not in: {said}");
    }
    assert_eq!(names(&data), ["identity", "image", "log"]);
}

/// Replaces the image by one with 16 MiB segments. sled miscounts such segments when full, so no
/// image may use them.
fn with_long_segments(image: &Path) {
    fs::remove_dir_all(image).expect("removed");
    let db = sled::Config::new().path(image).segment_size(16 << 20);
    let db = db.open().expect("database");
    db.insert("meta", b"of an earlier build").expect("insert");
    db.flush().expect("flush");
}

#[tokio::test]
async fn an_image_with_long_segments_is_set_aside_or_refused() {
    let fixture = a_store(false).await;
    let data_directory = data(fixture.temp.path());
    with_long_segments(&data_directory.join("image"));
    let store = open(fixture.temp.path(), child()).expect("opens");
    assert_eq!(
        store.set_aside,
        Some(data_directory.join("image.damaged-1"))
    );

    let fixture = a_store(true).await;
    with_long_segments(&data(fixture.temp.path()).join("image"));
    let refused = open(fixture.temp.path(), child()).expect_err("refused");
    let said = refused.to_string();
    assert!(said.contains("new server id"), "{said}");
}

/// After a damaged byte, sled silently drops the following data, or crashes. A server whose log
/// cannot replace those data must not start.
#[tokio::test]
async fn no_flipped_byte_makes_a_server_start_with_less_data() {
    let fixture = a_store(true).await;
    let image = data(fixture.temp.path()).join("image");
    let good = fixture.temp.path().join("good");
    copy_directory(&image, &good);
    let written = last_run_of_content(&fs::read(good.join("db")).expect("read"));
    let (mut refused, mut whole) = (0, 0);
    for at in (0..written).step_by(written / 24) {
        fs::remove_dir_all(&image).expect("remove");
        copy_directory(&good, &image);
        let mut bytes = fs::read(image.join("db")).expect("read");
        bytes[at] ^= 0xff;
        fs::write(image.join("db"), bytes).expect("write");
        match open(fixture.temp.path(), child()) {
            Ok(store) => {
                let count = store.reader.read(|state| state.instance_count());
                assert_eq!(count, 500, "byte {at}");
                whole += 1;
            }
            Err(error) => {
                let said = error.to_string();
                assert!(said.contains("new server id"), "byte {at}: {said}");
                refused += 1;
            }
        }
    }
    assert!(refused > 0, "{whole} were intact, none refused");
}

/// Where the first stretch of content ends: segments are mostly empty.
fn last_run_of_content(bytes: &[u8]) -> usize {
    let empty = |window: &[u8]| window.iter().all(|byte| *byte == 0);
    let blocks = bytes.chunks(64 * 1024).take_while(|block| !empty(block));
    blocks.map(<[u8]>::len).sum()
}

#[tokio::test]
async fn a_lost_image_is_detected() {
    for whole in [true, false] {
        let fixture = a_store(!whole).await;
        fs::remove_dir_all(data(fixture.temp.path()).join("image")).expect("remove");
        let opened = open(fixture.temp.path(), ImageProbe::None);
        match opened {
            Ok(store) => assert!(whole && store.set_aside.is_none()),
            Err(refused) => {
                assert!(
                    !whole && refused.to_string().contains("new server id"),
                    "{refused}"
                );
            }
        }
    }
}

#[tokio::test]
async fn an_empty_image_with_a_purged_log_is_refused() {
    let fixture = a_store(true).await;
    let image = data(fixture.temp.path()).join("image");
    fs::remove_dir_all(&image).expect("remove");
    fs::create_dir(&image).expect("create");
    let refused = open(fixture.temp.path(), ImageProbe::None).expect_err("refused");
    let said = refused.to_string();
    assert!(said.contains("is at the beginning"), "{said}");
    assert!(said.contains("new server id"), "{said}");
}

#[tokio::test]
async fn the_image_of_another_directory_is_refused() {
    let (mine, other) = (a_store(false).await, a_store(false).await);
    let image = data(mine.temp.path()).join("image");
    fs::remove_dir_all(&image).expect("remove");
    copy_directory(&data(other.temp.path()).join("image"), &image);
    let refused = open(mine.temp.path(), ImageProbe::None).expect_err("refused");
    assert!(matches!(refused, StorageError::Image(_)), "{refused}");
    let said = refused.to_string();
    assert!(said.contains("belongs to another data directory"), "{said}");
}

#[tokio::test]
async fn a_probe_that_cannot_start_does_not_count_as_damage() {
    let fixture = a_store(false).await;
    let probe = ImageProbe::Command {
        program: fixture.temp.path().join("no-such-program"),
        args: Vec::new(),
    };
    let refused = open(fixture.temp.path(), probe).expect_err("refused");
    assert!(refused.to_string().contains("no-such-program"), "{refused}");
    assert_eq!(
        names(&data(fixture.temp.path())),
        ["identity", "image", "log"]
    );
}
