//! Starts a storage node, and then runs its port, its checks and its sweeps side by side.

use crate::{
    Error, port,
    storage_node::{CHECK_EVERY, DirectoryState, StorageServer},
};
use std::sync::Arc;
use tenure_host::file_lock::FileLock;
use tenure_proto::net::Incoming;
use tokio::time::sleep;

impl StorageServer {
    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>, listen: &str) {
        let (_directory_lock, incoming) = loop {
            match self.start(listen).await {
                Ok(started) => break started,
                Err(error) => self.set_directory_state(DirectoryState::Broken(error)),
            }
            sleep(CHECK_EVERY).await;
        };
        self.set_directory_state(DirectoryState::Unknown);
        tokio::join!(
            port::serve(self.clone(), incoming),
            self.check_forever(),
            self.probe_neighbour_forever(),
            self.sweep_forever()
        );
    }

    async fn start(self: &Arc<Self>, listen: &str) -> Result<(FileLock, Incoming), Error> {
        let directory_lock = self.open_directory().await?;
        let incoming = port::listen(listen, self.gateway.client.credentials()).await?;
        Ok((directory_lock, incoming))
    }
}
