//! Tests of the catalog of copies: refusals, examples of repair, random sequences, and the balance
//! and stability of placement.
//!
//! | variable | what it sets |
//! |---|---|
//! | `TENURE_COPIES_SEEDS`, `TENURE_COPIES_SEED` | how many random sequences, and the first one's seed |
//! | `TENURE_COPIES_PLACED` | items placed to measure balance and movement (20,000 in the full tier's short form; 1,000,000 in release for the long one) |
//! | `TENURE_COPIES_ITEMS`, `TENURE_COPIES_NODES` | items (100) and nodes (100) in the figures of memory and speed: run them in release |
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_macros,
    clippy::disallowed_types,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "lengths come from the environment, figures look at the clock and at the process's memory and print what they saw; a test fails by unwrapping"
)]

mod acts;
mod balance;
mod choices;
mod figures;
mod repairs;
mod walk;
mod words;
mod writes;

use tenure_core::copies::{Catalog, Checksum, ItemName, Reported, TooFew};
use tenure_core::records::CopiesPolicy;
use tenure_core::values::{NodeId, Zone};

const REFUSE: TooFew = TooFew::Refuse { name: 3 };

fn number(variable: &str, otherwise: u64) -> u64 {
    let text = std::env::var(variable).ok();
    let number = text.map(|text| {
        text.parse()
            .unwrap_or_else(|_| panic!("{variable}={text} is not a number"))
    });
    number.unwrap_or(otherwise)
}

fn zone(of: u64) -> Option<Zone> {
    Some(Zone::new(&format!("zone-{of}")).unwrap())
}

/// A catalog with nodes 1 to `nodes` of equal weight, spread over `zones` zones.
fn catalog(nodes: u64, zones: u64) -> Catalog {
    let mut catalog = Catalog::new(CopiesPolicy::default());
    for node in 1..=nodes {
        catalog
            .add_node(NodeId(node), zone(node % zones), 100)
            .unwrap();
    }
    catalog
}

fn name(text: &str) -> ItemName {
    ItemName::new(text).unwrap()
}

fn sum(of: u64) -> Checksum {
    Checksum::new(&of.to_be_bytes()).unwrap()
}

fn nodes<const N: usize>(of: [u64; N]) -> Vec<NodeId> {
    of.into_iter().map(NodeId).collect()
}

/// A report of the write after version `replaces`.
fn wrote(item: &str, replaces: u64, storage_nodes: &[NodeId]) -> Reported {
    Reported {
        item: name(item),
        replaces,
        version: replaces + 1,
        checksum: Some(sum(replaces + 1)),
        size: 1_000,
        storage_nodes: storage_nodes.to_vec(),
        directories: Vec::new(),
    }
}

/// Places an item on these nodes and writes it once to all of them.
fn put(catalog: &mut Catalog, item: &str, on: &[NodeId]) {
    let wanted = u8::try_from(on.len()).unwrap();
    catalog.place(&name(item), wanted, on).unwrap();
    let answers = catalog.report(&[wrote(item, 0, on)]).unwrap();
    assert!(answers[0].is_ok(), "{answers:?}");
}
