//! A proxy's last routes on disk. Without them, a proxy that restarts while all servers are down
//! would cut its clients off. An outdated route is safe, because a former primary is fenced.
//!
//! The claims have a file of their own, so that a proxy that is rolled back to 0.3.0 still reads
//! the routes. That version leaves the claims as they are, so they count only while the file of the
//! routes ends with the newline that it never writes.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use tenure_core::records::InstanceRole;
use tenure_core::values::Endpoint;
use tenure_host::durable;

use super::claim::Claim;
use super::routes::Routes;

const ROUTES_VERSION: u32 = 5;
const CLAIMS_VERSION: u32 = 1;

/// What is saved of some routes. The rest would be outdated at the next start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct SavedRoutes(Routes);

impl SavedRoutes {
    pub(super) fn of(routes: &Routes) -> Self {
        let mut claims = routes.claims.clone();
        for claim in claims.values_mut() {
            (claim.trust, claim.revoked_within) = (claim.trust.after_restart(), None);
        }
        Self(Routes {
            durability: routes.durability.clone(),
            is_final: routes.is_final,
            claims,
            ..Routes::to(routes.groups.clone())
        })
    }

    /// Syncs the files, because a power cut must not bring back routes from before the proxy became
    /// durable, or saw an instance go away.
    pub(super) fn write(&self, file: &Path) -> io::Result<()> {
        let Self(routes) = self;
        durable::create_private_directory(file.parent().unwrap_or(file))?;
        let claims = serde_json::to_vec(&(CLAIMS_VERSION, &routes.claims))?;
        durable::write(&claims_file(file), &claims)?;
        let (groups, durability) = (&routes.groups, &routes.durability);
        let mut bytes = serde_json::to_vec(&(ROUTES_VERSION, groups, durability, routes.is_final))?;
        bytes.push(b'\n');
        durable::write(file, &bytes)
    }
}

/// None if the file is missing or damaged.
pub(super) async fn load(file: &Path, role: InstanceRole) -> Option<Routes> {
    let bytes = tokio::fs::read(file).await.ok()?;
    let (version, groups, durability, is_final): (u32, _, _, _) =
        serde_json::from_slice(&bytes).ok()?;
    let mut routes = Routes {
        durability,
        is_final,
        ..Routes::to(groups)
    };
    let claims = load_claims(file).await.filter(|_| bytes.ends_with(b"\n"));
    let has_data = match &claims {
        Some(claims) => !claims.is_empty(),
        None => role != InstanceRole::Peer && !is_final,
    };
    routes.claims = claims.unwrap_or_default();
    // Nobody can be asked about such a target, but the proxy still sees it go away.
    for target in routes.kept.iter().filter(|_| has_data) {
        routes.claims.entry(target.clone()).or_default();
    }
    (version == ROUTES_VERSION).then_some(routes)
}

async fn load_claims(file: &Path) -> Option<BTreeMap<Endpoint, Claim>> {
    let bytes = tokio::fs::read(claims_file(file)).await.ok()?;
    let (version, claims): (u32, _) = serde_json::from_slice(&bytes).ok()?;
    (version == CLAIMS_VERSION).then_some(claims)
}

fn claims_file(file: &Path) -> PathBuf {
    file.with_extension("claims")
}

#[cfg(test)]
mod tests {
    use tenure_core::failover::vouching::Trust;

    use super::*;
    use crate::proxy::routes::Durability;

    #[tokio::test]
    async fn a_doubt_outlasts_a_restart_and_the_routes_outlast_a_rollback() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("db.primary.plain.0.json");
        let target = Endpoint::new("db-1:3306").unwrap();
        let mut routes = Routes::to(vec![vec![target.clone()]]);
        let trust =
            async || load(&file, InstanceRole::Primary).await.unwrap().claims[&target].trust;
        for (before, after) in [(Trust::Served, Trust::Unasked), (Trust::Away, Trust::Away)] {
            routes.claims.entry(target.clone()).or_default().trust = before;
            SavedRoutes::of(&routes).write(&file).unwrap();
            assert_eq!(trust().await, after);
        }

        // This is how 0.3.0 reads and writes the file.
        let released: (u32, Vec<Vec<Endpoint>>, Option<Durability>, bool) =
            serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        assert_eq!(released, (5, routes.groups, None, false));
        std::fs::write(&file, serde_json::to_vec(&released).unwrap()).unwrap();
        assert_eq!(trust().await, Trust::Unasked);
    }
}
