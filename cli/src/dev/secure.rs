//! `dev --secure`: the demo cluster with identities. Its servers share an authority, and its nodes join by invites.

use super::{folder::Folder, store::NODES};
use crate::{cluster::Cluster, exit::Failure};
use std::path::PathBuf;
use tenure_client::Options;
use tenure_client::access::{Invitation, Place, Terms};
use tenure_core::{ServiceName, access::Role};
use tenure_server::Config;

/// Gives every server the authority's key if `wanted` is set. A folder that has the key stays secure.
/// Returns the login of an admin, which server 1 writes at its start. None for an open cluster.
pub fn prepare(folder: &Folder, wanted: bool) -> Result<Option<PathBuf>, Failure> {
    let config = |id| Config::load(&folder.config(id)).map_err(Failure::invalid);
    let first = config(1)?;
    if wanted && !first.is_secure() {
        let key = first.authority_keys_file();
        tenure_server::new_authority(&key).map_err(Failure::local)?;
        for id in folder.ids().skip(1) {
            let copy = config(id)?.authority_keys_file();
            let made = copy.parent().map_or(Ok(()), std::fs::create_dir_all);
            made.and_then(|()| std::fs::copy(&key, &copy))
                .map_err(Failure::local)?;
        }
    }
    Ok(first.is_secure().then(|| first.login_file()))
}

/// The nodes whose agent has no login file yet, each with the path of that file.
pub fn missing_logins(folder: &Folder) -> Result<Vec<(&'static str, PathBuf)>, Failure> {
    let mut missing = Vec::new();
    for node in NODES {
        let config = tenure_agent::Config::load(&folder.agent_config(node));
        missing.push((node, config.map_err(Failure::invalid)?.login_file()));
    }
    missing.retain(|(_, file)| !file.exists());
    Ok(missing)
}

/// Invites the nodes, and lets them join.
pub async fn enrol(
    cluster: &Cluster,
    service: ServiceName,
    nodes: Vec<(&str, PathBuf)>,
) -> Result<(), Failure> {
    for (node, file) in nodes {
        let terms = Terms {
            services: vec![service.clone()],
            ..Terms::new(Role::Node, node)
        };
        let line = cluster.client().access().invite(&terms).await?;
        Invitation::parse(&line)?
            .join(Place::Invited, &file, Options::default())
            .await?;
    }
    Ok(())
}
