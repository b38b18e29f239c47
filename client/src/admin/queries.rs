//! Operators' queries. They do not change the state.

use super::{
    Admin, ClusterStatus, RaftStatus, ServerDigest, Target,
    types::{cluster_status, raft_status},
};
use crate::{
    Consistency, Error, Refusal,
    call::{self, Plan, Repeat, Route},
    copies::ObstacleReport,
    discovery::{all_parsed, read_plan},
    names,
    servers::Server,
};
use std::{sync::Arc, time::Duration};
use tenure_core::health::Finding;
use tenure_core::records::{HistoryEntry, NodeRef};
use tenure_core::state::topology::Topology;
use tenure_core::values::{LogIndex, Revision, ServerId, Timestamp};
use tenure_proto::v1;

/// For a health report, the leader waits for servers that do not answer, and for those that lag.
pub(crate) const HEALTH_WITHIN: Duration = Duration::from_secs(4);
/// A server that runs has answered by then, although it waits a second for those that do not.
const ASK_ALL_AFTER: Duration = Duration::from_millis(1_500);

impl Admin {
    /// Returns the leader's health: the servers, each primary and all problems. With
    /// [`Consistency::ANY_AGE`], any server answers. A finding then says what its answer lacks.
    ///
    /// # Errors
    /// [`Error::Deadline`], [`Error::Unreachable`], or [`Error::Refused`] with `TooStale`. A retry
    /// is safe.
    pub async fn status(&self, consistency: Consistency) -> Result<ClusterStatus, Error> {
        let mut plan = read_plan(&self.shared, consistency);
        plan.attempt = plan.attempt.max(HEALTH_WITHIN);
        if consistency == Consistency::Linearizable {
            plan.route = Route::Leader;
        }
        let request = v1::StatusRequest {
            consistency: consistency.to_wire(),
            service: String::new(),
        };
        let in_turn = call::ask(&self.shared, &plan, request.clone());
        if consistency != Consistency::ANY_AGE {
            return cluster_status(in_turn.await?);
        }
        // In turn, two frozen servers would use up the deadline before the one that runs is asked.
        let at_once = async {
            tokio::time::sleep(ASK_ALL_AFTER).await;
            let ask = async |server: Arc<Server>| {
                let route = Route::One(server);
                call::ask(&self.shared, &Plan { route, ..plan }, request.clone()).await
            };
            let all = self.shared.servers.all();
            futures_util::future::select_ok(all.iter().cloned().map(ask).map(Box::pin)).await
        };
        cluster_status(tokio::select! {
            biased;
            answer = in_turn => answer?,
            Ok((answer, _)) = at_once => answer,
        })
    }

    /// Returns the part of that health that is about one service, the worst finding first. The
    /// leader asks no other server for it.
    ///
    /// # Errors
    /// [`Error::Refused`] with `NotFound` for an unknown service; otherwise as for
    /// [`Admin::status`].
    pub async fn findings(&self, service: &str) -> Result<Vec<Finding>, Error> {
        let service = &names::service(service)?;
        let mut plan = read_plan(&self.shared, Consistency::Linearizable);
        plan.route = Route::Leader;
        let request = v1::StatusRequest {
            consistency: None,
            service: service.to_string(),
        };
        all_parsed(
            "findings",
            call::ask(&self.shared, &plan, request).await?.findings,
        )
    }

    /// Returns the commands that bring the cluster to a topology. Carry them out in order with
    /// [`Admin::execute`]. `remove` also removes what the topology does not name.
    ///
    /// # Errors
    /// [`Error::Invalid`] when the topology is invalid; otherwise as for [`Admin::status`].
    pub async fn plan(
        &self,
        topology: &Topology,
        remove: bool,
    ) -> Result<tenure_core::state::topology::TopologyPlan, Error> {
        let request = v1::PlanRequest {
            topology: Some(topology.into()),
            remove,
        };
        let plan = read_plan(&self.shared, Consistency::Linearizable);
        let wire = call::ask(&self.shared, &plan, request).await?;
        Ok(tenure_core::state::topology::TopologyPlan {
            steps: all_parsed("steps", wire.steps)?,
            blockers: wire.blockers.into_iter().map(v1::Reason::read).collect(),
        })
    }

    /// Returns the latest changes, newest first. `limit` is their maximum number.
    ///
    /// # Errors
    /// As for [`Admin::status`].
    pub async fn history(
        &self,
        limit: u32,
        consistency: Consistency,
    ) -> Result<Vec<HistoryEntry>, Error> {
        let plan = read_plan(&self.shared, consistency);
        let consistency = consistency.to_wire();
        let request = v1::HistoryRequest { limit, consistency };
        let wire = call::ask(&self.shared, &plan, request).await?;
        all_parsed("entries", wire.entries)
    }

    /// Returns one server's own view of the Raft group.
    ///
    /// # Errors
    /// [`Error::Refused`] with `NotFound` when the client knows no such server.
    /// [`Error::Unreachable`] when the server does not answer. A retry is safe.
    pub async fn raft_status(&self, server: Target) -> Result<RaftStatus, Error> {
        let plan = self.ask(server, self.shared.options.attempt).await?;
        let wire = call::ask(&self.shared, &plan, v1::RaftStatusRequest {}).await?;
        Ok(raft_status(wire))
    }

    /// Returns the digest of one server's own state.
    ///
    /// # Errors
    /// As for [`Admin::raft_status`].
    pub async fn digest(&self, server: Target) -> Result<ServerDigest, Error> {
        let plan = self.ask(server, self.shared.options.deadline).await?;
        let wire = call::ask(&self.shared, &plan, v1::DigestRequest {}).await?;
        Ok(ServerDigest {
            server: ServerId(wire.server),
            applied: LogIndex(wire.applied),
            revision: Revision(wire.revision),
            digest: wire.digest,
        })
    }

    /// Makes a server write a checkpoint now, so that its log can shrink. Returns the last log
    /// entry in the checkpoint.
    ///
    /// # Errors
    /// As for [`Admin::raft_status`]; [`Error::Refused`] when the server cannot write the
    /// checkpoint.
    pub async fn checkpoint(&self, server: Target) -> Result<LogIndex, Error> {
        let plan = self
            .ask(server, self.shared.options.change_deadline)
            .await?;
        let wire = call::ask(&self.shared, &plan, v1::CheckpointRequest {}).await?;
        Ok(LogIndex(wire.applied))
    }

    /// Fetches a backup, and passes the bytes of its file to `write`, in order. It needs no quorum.
    /// With a `passphrase` the keys of the CAs go along, encrypted. Call [`Admin::confirm_backup`]
    /// once the file is stored.
    ///
    /// # Errors
    /// As for [`Admin::status`], or the error of `write`. The file is incomplete then. A retry is
    /// safe.
    pub async fn backup<E: From<Error>>(
        &self,
        passphrase: Option<&str>,
        mut write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let within = self.shared.options.change_deadline;
        let mut plan = read_plan(&self.shared, Consistency::Linearizable);
        plan.deadline = self.shared.until(within);
        let passphrase = passphrase.unwrap_or_default().to_owned();
        let mut chunks = call::ask(&self.shared, &plan, v1::BackupRequest { passphrase }).await?;
        let ended =
            |why: &str| Error::unreadable(format!("the download of the backup ended early: {why}"));
        loop {
            match tokio::time::timeout(within, chunks.message()).await {
                Ok(Ok(Some(chunk))) => write(&chunk.data)?,
                Ok(Ok(None)) => return Ok(()),
                Ok(Err(status)) => return Err(ended(status.message()).into()),
                Err(_) => return Err(ended("the server stopped sending").into()),
            }
        }
    }

    /// Tells the cluster that a current backup is safely stored. Without this, the status goes on
    /// asking for one.
    ///
    /// `current_at` is the time in the backup's label. The backup may lack any later change, such
    /// as a new CA.
    ///
    /// # Errors
    /// As for [`Admin::status`]. A retry is safe.
    pub async fn confirm_backup(&self, current_at: Timestamp) -> Result<(), Error> {
        let plan = read_plan(&self.shared, Consistency::Linearizable);
        let request = v1::ConfirmBackupRequest {
            current_at_ms: current_at.0,
        };
        call::ask(&self.shared, &plan, request).await?;
        Ok(())
    }

    async fn ask(&self, target: Target, within: Duration) -> Result<Plan, Error> {
        let route = match target {
            Target::Any => Route::Any,
            Target::Id(id) => Route::One(self.server(id).await?),
            Target::At(api) => Route::One(self.shared.servers.visit(&api)),
        };
        Ok(Plan {
            route,
            repeat: Repeat::Harmless,
            deadline: self.shared.until(within.max(self.shared.options.deadline)),
            attempt: within,
        })
    }

    /// The server with this id. If the client does not know it, it refreshes the list of servers
    /// once.
    async fn server(&self, id: ServerId) -> Result<Arc<Server>, Error> {
        let servers = &self.shared.servers;
        if let Some(server) = servers.by_id(id) {
            return Ok(server);
        }
        for server in servers.all().iter() {
            if self
                .shared
                .refresh(server, self.shared.options.attempt)
                .await
                .is_ok()
            {
                break;
            }
        }
        servers.by_id(id).ok_or_else(|| {
            Error::refused(
                Refusal::NotFound,
                format!("there is no server {id}. Run `tenure raft status` to see the servers"),
            )
        })
    }

    /// Returns the items that prevent the drain or the removal of a node, for each service with
    /// copies there. `limit` is the maximum number of named items of each service; 0 means 20.
    ///
    /// # Errors
    /// [`Error::Refused`] with `NotFound` when the node does not exist; otherwise as for any read.
    /// A retry is safe.
    pub async fn obstacles(
        &self,
        node: &NodeRef,
        limit: u32,
    ) -> Result<Vec<ObstacleReport>, Error> {
        let shared = &self.shared;
        let request = v1::ObstaclesRequest {
            node: Some(node.into()),
            service: String::new(),
            limit,
        };
        let plan = read_plan(shared, Consistency::Linearizable);
        let wire = call::ask(shared, &plan, request).await?;
        Ok(wire.services.into_iter().map(obstacles).collect())
    }
}

fn obstacles(wire: v1::obstacles_response::OfService) -> ObstacleReport {
    ObstacleReport {
        service: wire.service,
        items: wire.items,
        drain: wire.drain,
        drain_items: wire.drain_items,
        removal: wire.removal,
        removal_items: wire.removal_items,
    }
}
