//! Generated pushes with odd or hostile contents. Each must be refused as a whole, or leave a
//! repository that can be cloned from every node and passes verification, without any repair.
//!
//! A plain bare repository gets the same pushes. What Tenure accepts, plain git must accept by
//! default, with the same refs as the result. What Tenure refuses, plain git must refuse with
//! `receive.fsckObjects`.
//!
//! `TENURE_PUSHES_SEED` sets the seed, and `TENURE_PUSHES_ONLY` selects the kinds whose names
//! contain its text. To see which kind has damaged a repository, give each its own with
//! `TENURE_PUSHES_BATCH=1`.

mod draft;
mod kinds;
mod repository;
mod wire;

use tenure_dice::Dice;
use testkit::deployment::storage_nodes::{GIT, Wanted};
use testkit::seeded::number;

use draft::{Draft, shuffle};
use repository::{Outcome, Repository};

/// The number of pushes after which a repository is cloned and verified.
const BATCH: u64 = 25;

/// Tries all kinds in a random order, and again until it has made this many pushes.
async fn run(at_least: usize) {
    let deployment = super::start(Wanted {
        services: &[GIT],
        ..Wanted::THREE
    })
    .await;
    let seed = number("TENURE_PUSHES_SEED").unwrap_or(1);
    let batch = number("TENURE_PUSHES_BATCH").unwrap_or(BATCH);
    let only = std::env::var("TENURE_PUSHES_ONLY").unwrap_or_default();
    let (mut dice, mut kinds) = (Dice::new(seed), kinds::all());
    kinds.retain(|kind| kind.name.contains(&only));
    assert!(!kinds.is_empty(), "no kind has {only:?} in its name");

    let (mut outcomes, mut failures) = (Vec::new(), Vec::new());
    let mut repository = Repository::create(&deployment, 0).await;
    while outcomes.len() < at_least {
        shuffle(&mut dice, &mut kinds);
        for kind in &kinds {
            if repository.has_diverged || repository.pushes >= batch {
                failures.extend(repository.check().await.err());
                repository = Repository::create(&deployment, outcomes.len()).await;
            }
            let mut draft = Draft::new(dice.number(), repository.main);
            (kind.build)(&mut draft);
            let mut route = Dice::new(dice.number());
            for push in draft.finish() {
                let outcome = repository.push(&kind.name, &push, &mut route).await;
                outcomes.push(outcome.clone().ok());
                failures.extend(outcome.err().map(|why| format!("{}: {why}", kind.name)));
                if repository.has_diverged {
                    break;
                }
            }
        }
    }
    failures.extend(repository.check().await.err());

    let count = |outcome| {
        outcomes
            .iter()
            .filter(|other| **other == Some(outcome))
            .count()
    };
    let (all, accepted, refused) = (
        outcomes.len(),
        count(Outcome::Accepted),
        count(Outcome::Refused),
    );
    println!(
        "{all} pushes of {} kinds: {accepted} accepted, {refused} refused",
        kinds.len()
    );
    assert!(
        failures.is_empty(),
        "with seed {seed}:\n{}",
        failures.join("\n")
    );
    // Both sides would agree about the pushes of a generator that makes only garbage.
    assert!(!only.is_empty() || accepted.min(refused) > all / 5);
    deployment.stop().await;
}

#[tokio::test]
#[ignore = "needs git, curl"]
async fn each_kind_of_odd_push_is_refused_or_harmless() {
    run(1).await;
}

#[tokio::test]
#[ignore = "slow, needs git, curl"]
async fn a_thousand_odd_pushes_are_refused_or_harmless() {
    run(1000).await;
}
