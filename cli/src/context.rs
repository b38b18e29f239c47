//! What every command is run with.

use crate::{
    args::Global,
    cluster::Cluster,
    exit::{Exit, Failure},
    output::{Out, escape, shape},
};
use serde::Serialize;
use tenure_core::Done;

/// What every command needs: the shared options and the output.
#[derive(Clone)]
pub struct Context {
    /// The options that every command shares.
    pub global: Global,
    /// The output format: tables or JSON.
    pub out: Out,
    /// The connection to use, if there is one already.
    cluster: Option<Cluster>,
}

impl Context {
    /// Builds the context from the shared options.
    pub fn new(global: Global) -> Self {
        let out = Out::new(global.json);
        Self {
            global,
            out,
            cluster: None,
        }
    }

    /// The context of a command that answers an HTTP request.
    pub fn connected(global: Global, cluster: Cluster) -> Self {
        Self {
            global,
            out: Out {
                json: true,
                width: None,
            },
            cluster: Some(cluster),
        }
    }

    /// Connects to the cluster.
    ///
    /// # Errors
    /// When no server answers; a retry is safe.
    pub async fn cluster(&self) -> Result<Cluster, Failure> {
        match &self.cluster {
            Some(cluster) => Ok(cluster.clone()),
            None => Cluster::connect(&self.global).await,
        }
    }

    /// Prints that a command was carried out.
    ///
    /// # Errors
    /// When stdout cannot be written to.
    pub fn done(&self, what: &str, done: Done) -> Result<Exit, Failure> {
        let shape = DoneShape {
            what,
            done: done.into(),
        };
        let text = || format!("{} (revision {})", escape(what), done.revision);
        self.out.show(&shape, text)?;
        Ok(Exit::Ok)
    }
}

/// What `--json` prints for a command that was carried out.
#[derive(Serialize)]
pub struct DoneShape<'a> {
    /// What was done, in words.
    pub what: &'a str,
    /// The answer of the cluster.
    #[serde(flatten)]
    pub done: shape::Done,
}
