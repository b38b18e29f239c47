//! Transcripts of the protocol, stored beside this file. There is one for each row of the evidence
//! table, and for each way to move or keep a primary.
//!
//! `UPDATE_EXPECT=1 cargo test -p tenure-core-tests transcripts` rewrites them. A changed
//! transcript means a changed protocol: read the difference before you commit.

mod cases;

use super::world::{Setup, World};
use std::path::PathBuf;
use tenure_core::values::Millis;

/// One transcript.
pub struct Case {
    /// The name of the file.
    name: &'static str,
    /// What happens, in a sentence.
    title: &'static str,
    /// What the world begins with.
    setup: fn() -> Setup,
    /// The scenario. It fails if an awaited condition never becomes true.
    happens: fn(&mut World),
}

const LEGEND: &str = "\
Three servers, s1 leads; three nodes, n1 is primary in epoch 1, n2 and n3 follow it; clients wait for one replica.
Milliseconds since the transcript began. !: an event of the scenario. sN: a server's log. log: a committed entry.
nN: an agent's action on its instance, and when the instance may take writes. =: the receipt.
";

fn directory() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("failover/transcripts")
}

fn transcript(case: &Case) -> String {
    let mut world = World::new(&(case.setup)());
    world.run_until(Millis(3_000), World::is_whole);
    world.writing = true;
    world.run(Millis(300));
    world.listen();
    (case.happens)(&mut world);
    // A gap in the writes is measured only at the next acknowledgement.
    world.run(Millis(100));
    let lost = world.lost();
    assert_eq!(
        lost,
        Vec::<u64>::new(),
        "{} lost acknowledged writes",
        case.name
    );
    let gap = world.checks.longest_gap.0;
    let (title, message) = (case.title, world.narration.text());
    format!(
        "{title}\n\n{LEGEND}\n{message}\nLongest time without an acknowledged write: {gap} ms.\n"
    )
}

#[test]
fn transcripts_match_the_stored_files() {
    for case in cases::ALL {
        let path = directory().join(format!("{}.txt", case.name));
        expect_test::expect_file![path].assert_eq(&transcript(case));
    }
}

#[test]
fn every_transcript_has_its_case() {
    let known = |name: &str| cases::ALL.iter().any(|case| case.name == name);
    for entry in std::fs::read_dir(directory()).expect("the directory exists") {
        let path = entry.expect("a readable entry").path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let is_text = path.extension().is_some_and(|extension| extension == "txt");
        assert!(!is_text || known(&name), "{name}.txt has no case");
    }
}
