use super::super::DirectoryOwner;
use super::*;

fn directory(path: &Path) -> DataDirectory {
    let identity = DirectoryOwner {
        cluster: "prod-1".into(),
        server: 3,
    };
    DataDirectory::open(path, identity).expect("opens")
}

/// Starts a server whose log ends at `batch`, and stops it.
fn start(path: &Path, batch: u64) -> Reached {
    let mut past = DirectoryHistory::open(&directory(path)).expect("is not older");
    past.begin(batch).expect("begins");
    past.reached(batch)
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("directory");
    for entry in fs::read_dir(from).expect("list") {
        let entry = entry.expect("entry");
        let to = to.join(entry.file_name());
        if entry.file_type().expect("type").is_dir() {
            copy(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).expect("copy");
        }
    }
}

#[test]
fn a_directory_that_was_copied_is_refused_and_one_that_was_renamed_is_not() {
    let temp = tempfile::tempdir().expect("temp");
    let at = |name| temp.path().join(name);
    start(&at("a"), 5);
    fs::rename(at("a"), at("b")).expect("rename");
    start(&at("b"), 6);
    copy(&at("b"), &at("copy"));
    let refused = DirectoryHistory::open(&directory(&at("copy"))).expect_err("a copy");
    assert!(matches!(refused, OpenError::Copied { .. }), "{refused}");
    accept_directory(&at("copy")).expect("accepted");
    start(&at("copy"), 6);
}

#[test]
fn an_old_copy_over_the_existing_files_is_refused() {
    let temp = tempfile::tempdir().expect("temp");
    let at = |name| temp.path().join(name);
    start(&at("a"), 5);
    copy(&at("a"), &at("copy"));
    for batch in 6..9 {
        start(&at("a"), batch);
        let there = fs::read(at("a").join(FILE.name)).expect("there");
        fs::write(
            at("a").join(FILE.name),
            fs::read(at("copy").join(FILE.name)).expect("old"),
        )
        .expect("over it");
        let refused = DirectoryHistory::open(&directory(&at("a"))).expect_err("an old file");
        assert!(matches!(refused, OpenError::Copied { .. }), "{refused}");
        fs::write(at("a").join(FILE.name), there).expect("back");
    }
}

#[test]
fn a_copy_does_not_contain_a_later_position() {
    let temp = tempfile::tempdir().expect("temp");
    let at = |name| temp.path().join(name);
    let first = start(&at("a"), 5);
    copy(&at("a"), &at("copy"));
    accept_directory(&at("copy")).expect("accepted");
    let later = Reached { batch: 9, ..first };
    let second = start(&at("a"), 9);

    let mut honest = DirectoryHistory::open(&directory(&at("a"))).expect("the original");
    honest.begin(12).expect("begins");
    for moment in [
        first,
        later,
        second,
        Reached {
            batch: 12,
            ..second
        },
    ] {
        assert!(honest.contains(moment, 12), "{moment:?}");
    }
    // The log did not reach this batch in that start.
    assert!(!honest.contains(Reached { batch: 10, ..first }, 12));

    let mut old = DirectoryHistory::open(&directory(&at("copy"))).expect("accepted");
    old.begin(5).expect("begins");
    assert!(old.contains(first, 5));
    // This stays so, however long the copy's log becomes.
    for moment in [later, second] {
        assert!(
            !old.contains(moment, 5) && !old.contains(moment, 100),
            "{moment:?}"
        );
    }
}

#[test]
fn a_position_of_a_dropped_start_counts_only_up_to_the_oldest_kept_start() {
    let temp = tempfile::tempdir().expect("temp");
    let first = start(temp.path(), 5);
    let mut past = DirectoryHistory::open(&directory(temp.path())).expect("opens");
    past.starts = (0..1_000).map(|id| Start { id, after: 7 }).collect();
    past.begin(8).expect("begins");
    assert_eq!(past.starts.len(), STARTS_MAX);
    assert!(past.contains(first, 8));
    assert!(!past.contains(Reached { batch: 8, ..first }, 8));
    DirectoryHistory::open(&directory(temp.path())).expect("a full file can be read");
}

#[test]
fn a_directory_that_was_found_to_be_older_stays_refused() {
    let temp = tempfile::tempdir().expect("temp");
    start(temp.path(), 5);
    let past = DirectoryHistory::open(&directory(temp.path())).expect("opens");
    let seen = Seen {
        directory_id: 1,
        reached: Reached { start: 2, batch: 3 },
    };
    past.keep_others([(1, seen)].into()).expect("kept");
    past.outdate("server 1 knows more").expect("marked");
    drop(past);
    let refused = DirectoryHistory::open(&directory(temp.path())).expect_err("marked");
    assert!(
        refused.to_string().contains("server 1 knows more"),
        "{refused}"
    );
    accept_directory(temp.path()).expect("accepted");
    let past = DirectoryHistory::open(&directory(temp.path())).expect("accepted");
    assert_eq!(past.others().get(&1), Some(&seen));
}
