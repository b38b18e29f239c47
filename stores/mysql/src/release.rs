//! Gives an instance back to the operator. A replica goes on with its account, which needs no agent.

use std::time::Duration;

use tenure_agent::driver::DESERTED;
use tenure_client::store::{StoreError, WriteAccess};

use crate::connection::{Connections, On};
use crate::facts::semisync::Former;
use crate::facts::status::Status;
use crate::sql;

/// MySQL takes up to a second to stop the thread that reads acknowledgements.
const RESTORED_WITHIN: Duration = Duration::from_secs(10);

const LEFT: &str = "remove read-only from the primary's option file, and skip-slave-start or skip-replica-start from each \
     replica's. Keep the accounts tenure-replica-*, because replication uses them. You may drop the agent's account \
     and the schema `tenure`";

async fn own_status(connections: &mut Connections) -> Result<Status, StoreError> {
    let dialect = connections.dialect().await;
    let dialect =
        dialect.map_err(|error| connections.about("reading the replication status", error))?;
    let own = connections.status(On::Acting, dialect).await;
    own.map_err(|error| connections.about("reading the replication status", error))?
}

/// `former` are the operator's semi-synchronous settings. Returns sentences on what was done, and on what is left.
pub(crate) async fn give_back(
    connections: &mut Connections,
    former: Former,
    access: &WriteAccess,
) -> Result<Vec<String>, StoreError> {
    let own = own_status(connections).await?;
    let primary = own
        .replica()
        .filter(|it| own.read_only && it.has_receiver())
        .and_then(|it| it.primary());
    if own.read_only && primary.is_none() {
        return Err(StoreError::Blocked(
                "this instance is fenced and replicates from no primary. Run the agent until `tenure status` shows \
                 the instance's role, then try again".to_owned(),
            ));
    }
    if primary.is_none() && own.semi.enabled && own.semi.clients == 0 {
        return Err(StoreError::Blocked(DESERTED.to_owned()));
    }

    if let Some(primary) = &primary {
        let theirs = connections.status(On::Other(primary), own.dialect).await;
        let theirs =
            theirs.map_err(|error| error.about(primary, "reading the replication status"))??;
        if theirs.semi.gap(1).is_none() && !former.acknowledges {
            return Err(StoreError::Blocked(format!(
                "commits on the primary {primary} wait for this replica's acknowledgements. Release the primary \
                     first"
            )));
        }
    }
    let mut all = vec![(
        "restoring the former semi-synchronous settings",
        sql::restore_semi_sync(own.semi.plugins, former),
    )];
    // A primary that was a replica once would follow its old primary again after a restart.
    if primary.is_none() && own.replica().is_some() {
        all.push((
            "removing old replication settings",
            sql::forget_primary(own.dialect),
        ));
    }
    for (what, change) in &all {
        let done = connections
            .execute_once(change, RESTORED_WITHIN, access)
            .await;
        done.map_err(|error| connections.about(what, error))?;
    }
    let role = primary.map_or("this instance stays the primary".to_owned(), |it| {
        format!("this instance keeps replicating from {it}")
    });
    let wait = if former.enabled { "on" } else { "off" };
    Ok(vec![
        role,
        format!("waiting for semi-synchronous replicas is {wait}"),
        LEFT.to_owned(),
    ])
}
