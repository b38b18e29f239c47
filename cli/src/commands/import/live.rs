//! Corrects what a file says by what the running Sentinels see.

use super::sentinel::Setup;
use tenure_core::values::Endpoint;
use tenure_redis::{SentinelView, ask_sentinel};

/// The Sentinels do not agree that a primary works, so no import is possible now.
#[derive(Debug, thiserror::Error)]
#[error(
    "not every Sentinel sees {primary} as the working primary of {name}. Repeat the import when they \
             agree"
)]
pub(super) struct Disagreement {
    name: String,
    primary: Endpoint,
}

/// Asks every Sentinel about every primary. Returns notes, or why no import is possible now.
pub(super) async fn correct(setup: &mut Setup) -> Result<Vec<String>, Disagreement> {
    let (mut notes, sentinels) = (Vec::new(), setup.sentinels.clone());
    let owned = |key| setup.get(key).map(str::to_owned);
    let (username, password) = (
        owned("sentinel-user"),
        owned("sentinel-pass").or(owned("requirepass")),
    );
    for index in 0..setup.monitored.len() {
        let (name, mut views) = (setup.monitored[index].name.clone(), Vec::new());
        for at in &sentinels {
            match ask_sentinel(at, username.clone(), password.clone(), &name).await {
                Ok(view) => views.push(view),
                Err(why) => notes.push(format!(
                    "Could not ask the Sentinel at {at} about {name} ({why})."
                )),
            }
        }
        notes.extend(apply(setup, index, &views)?);
    }
    Ok(notes)
}

/// Takes the instances from the views. Leaves out each instance and Sentinel that none of them sees
/// up.
pub(super) fn apply(
    setup: &mut Setup,
    index: usize,
    views: &[SentinelView],
) -> Result<Vec<String>, Disagreement> {
    let monitored = &mut setup.monitored[index];
    let name = &monitored.name;
    let Some(primary) = views.first().map(|view| view.primary.0.clone()) else {
        return Ok(vec![format!(
            "No Sentinel has confirmed the instances of {name}. sentinel.conf may still list dead \
             instances, so remove those from the topology."
        )]);
    };
    if views
        .iter()
        .any(|view| view.primary != (primary.clone(), true))
    {
        let name = name.clone();
        return Err(Disagreement { name, primary });
    }
    let (replicas, dead) = by_health(views.iter().flat_map(|view| &view.replicas));
    monitored.instances = [vec![primary], replicas].concat();
    let (_, gone) = by_health(views.iter().flat_map(|view| &view.sentinels));
    setup.sentinels.retain(|sentinel| !gone.contains(sentinel));
    let note = |endpoint| {
        format!("{endpoint} is left out, because the Sentinels of {name} see it as down.")
    };
    Ok(dead.iter().chain(&gone).map(note).collect())
}

/// The endpoints that some Sentinel sees up, and the others.
fn by_health<'a>(
    seen: impl Iterator<Item = &'a (Endpoint, bool)>,
) -> (Vec<Endpoint>, Vec<Endpoint>) {
    let mut all = std::collections::BTreeMap::new();
    for (endpoint, is_up) in seen {
        *all.entry(endpoint).or_insert(false) |= is_up;
    }
    all.keys()
        .copied()
        .cloned()
        .partition(|endpoint| all[endpoint])
}
