//! Takes a push: `git receive-pack` reads it on this node, and it then becomes a write like any
//! other.

use super::StorageServer;
use crate::{
    Condition, Error, ErrorKind,
    disk::DeleteOnDrop,
    git::{self, Exchange, Push, ReceivePack, RefChange},
    item::VersionId,
    peer::Effort,
    random,
    stream::{self, Pipe, Reader},
};
use axum::body::Body;
use std::{fs::File, sync::Arc};
use tenure_core::copies::ItemName;
use tokio::runtime::Handle;

/// A push that is about to be read.
pub(crate) struct IncomingPush {
    pub(super) server: Arc<StorageServer>,
    pub(super) git: ReceivePack,
    is_of_new_repository: bool,
    _scratch: DeleteOnDrop,
}

impl StorageServer {
    /// Makes the scratch repository for a push to the version `at`, or to a new repository.
    pub(crate) async fn expect_push(
        self: &Arc<Self>,
        name: &ItemName,
        at: Option<VersionId>,
        effort: Effort,
        by: String,
    ) -> Result<IncomingPush, Error> {
        let server = self.clone();
        self.with_item(name, move |item| {
            let local_store = &server.local_store;
            // Once git has begun to read, no other node can take over.
            if effort == Effort::Usual && local_store.is_nearly_full() {
                return Err(ErrorKind::Full.error("the disk is nearly full"));
            }
            let scratch = DeleteOnDrop(local_store.work_directory(random()?));
            if at.is_some() {
                item.current(at)?;
                git::borrow(&scratch.0, &item.root)?;
            } else {
                git::prepare(&scratch.0, None)?;
            }
            let git = ReceivePack {
                scratch: scratch.0.clone(),
                own_hooks: local_store.hooks_directory(),
                operator_hooks: server.hooks.programs.clone(),
                name: item.name.clone(),
                by,
            };
            Ok(IncomingPush {
                server,
                git,
                is_of_new_repository: at.is_none(),
                _scratch: scratch,
            })
        })
        .await
    }
}

impl IncomingPush {
    /// Blocks until git has answered the client.
    pub(crate) fn serve(
        self,
        exchange: Exchange,
        input: Reader,
        output: &mut Pipe,
    ) -> Result<(), Error> {
        let runtime = Handle::current();
        let mut applied = None;
        let outcome = self.git.serve(exchange, input, output, |changes, pack| {
            applied = Some((
                changes.to_vec(),
                runtime.block_on(self.write(changes, pack))?,
            ));
            Ok(())
        });
        // The client waits neither for the operator's program nor for the deletion of the scratch
        // repository.
        let worked = self.git.pre_receive_outcome();
        runtime.spawn(async move {
            if let Some(worked) = worked {
                self.server
                    .hooks
                    .record("pre_receive", &self.git.name, worked);
            }
            let push = Arc::new(self);
            push.conclude(exchange, applied).await;
            tokio::task::spawn_blocking(move || drop(push));
        });
        outcome
    }

    /// Returns the new version.
    async fn write(&self, changes: &[RefChange], pack: Option<File>) -> Result<u64, Error> {
        let push = Push::new(self.git.by.clone(), changes.to_vec());
        let mut pack = pack
            .map_or_else(Body::empty, stream::read_from)
            .into_data_stream();
        let written = self
            .server
            .gateway
            .write(&self.git.name, &mut pack, Some(&push), Condition::Any)
            .await?;
        Ok(written.version)
    }

    async fn conclude(
        self: &Arc<Self>,
        exchange: Exchange,
        applied: Option<(Vec<RefChange>, u64)>,
    ) {
        let repository = &self.git.name;
        if let Some((changes, version)) = applied {
            tracing::info!(%repository, version, by = self.git.by, refs = changes.len(), "a push was stored");
            self.announce(version).await;
        } else if exchange != Exchange::Advertise && !self.is_of_new_repository {
            // Git may have refused the push because of this node's own objects.
            self.server.spot_check(repository.clone());
        }
    }
}
