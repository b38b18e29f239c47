use super::*;
use crate::peer::WriteAttempt;
use proptest::prelude::*;

#[derive(Debug, Clone)]
enum Event {
    /// A writer stages these data on the catalog's version, and may win.
    Write {
        data: u8,
        wins: bool,
    },
    Read,
    /// The latest commit is lost in a power cut.
    Forget,
    /// An order to drop a version that has been replaced since.
    LateDrop,
    /// The commit of a version that has been replaced since.
    LateCommit,
}

fn event() -> impl Strategy<Value = Event> {
    let write = (0..3_u8, any::<bool>()).prop_map(|(data, wins)| Event::Write { data, wins });
    prop_oneof![4 => write, 2 => Just(Event::Read), 1 => Just(Event::Forget), 1 => Just(Event::LateDrop), 1 => Just(Event::LateCommit)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_reader_and_the_trash_get_the_catalogs_version_whatever_losers_and_late_requests_do(events in prop::collection::vec(event(), 1..16)) {
        let (directory, name) = (tempfile::tempdir().unwrap(), ItemName::new("a/b").unwrap());
        let local_store = LocalStore::new(ItemKind::Files, directory.path().to_owned());
        local_store.write_marker(Era(0)).unwrap();
        let mut catalog = Vec::<(VersionId, u8)>::new();
        for (write, event) in (0..).zip(events.into_iter().chain([Event::Read])) {
            let (base, replaced) = (catalog.last().copied(), catalog.iter().rev().nth(1).map(|entry| entry.0));
            match (event, base, replaced) {
                (Event::Write { data, wins }, ..) => {
                    local_store.receive(write, &mut [data].as_slice()).unwrap();
                    let write = WriteAttempt { write_id: write, base: base.map(|base| base.0), fresh: Vec::new(), version: catalog.len() as u64 + 1 };
                    let stored = local_store.lock(&name).unwrap().stage(&write, None).unwrap();
                    catalog.extend(wins.then_some((stored.id, data)));
                }
                (Event::Read, Some((id, data)), _) => prop_assert_eq!(local_store.open(&name, id).unwrap().next_chunk().unwrap(), [data]),
                (Event::Forget, ..) => {
                    let item = local_store.lock(&name).unwrap();
                    item.latest().unwrap().into_iter().for_each(|latest| item.set_state(latest, VersionState::Staged).unwrap());
                }
                (Event::LateDrop, _, Some(id)) => prop_assert!(local_store.lock(&name).unwrap().drop_up_to(id.version, Disposal::Delete).unwrap().is_some()),
                (Event::LateCommit, _, Some(id)) => local_store.lock(&name).unwrap().commit(id).unwrap(),
                (Event::Read | Event::LateDrop | Event::LateCommit, ..) => {}
            }
        }
        if let Some((id, _)) = catalog.last() {
            local_store.lock(&name).unwrap().drop_up_to(id.version, Disposal::Trash).unwrap();
            prop_assert!(local_store.trash().unwrap().iter().any(|entry| entry.id == *id));
        }
    }

    #[test]
    fn no_name_leads_out_of_the_directory(text in "([./%a-]|\\.git|\\.tenure){1,8}", is_git: bool) {
        let kind = if is_git { ItemKind::Git } else { ItemKind::Files };
        let (local_store, name) = (LocalStore::new(kind, "/srv".into()), ItemName::new(&text).unwrap());
        if let Ok(item) = local_store.lock(&name) {
            let inside = item.root.to_str().unwrap().strip_prefix("/srv/").unwrap();
            prop_assert!(inside.split('/').all(|part| !matches!(part, "" | "." | "..")) && !inside.starts_with(".tenure/"), "{inside}");
        }
    }
}
