//! `blobstore CONFIG` runs one node of the store until SIGTERM or SIGINT.

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use tenure_blobstore::config::Config;
use tenure_blobstore::files::Files;
use tenure_blobstore::node::{Node, folder_number};
use tenure_blobstore::{orders, serve, sweep};
use tenure_client::Endpoint;
use tenure_client::{Client, Holder, HolderOptions, Options};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .init();
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            tracing::error!(%why, "ended");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args_os().skip(1);
    let (Some(path), None) = (arguments.next(), arguments.next()) else {
        return Err("name the configuration: blobstore CONFIG".into());
    };
    let config = Config::load(&PathBuf::from(path))?;
    let mut stop = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        ended = serve_items(config) => ended,
        _ = stop.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
    }
}

/// Reads the data folder and opens the port before the node joins. The cluster may send orders and readers at
/// once.
async fn serve_items(config: Config) -> Result<(), Box<dyn Error>> {
    let folder = folder_number(&config.data_dir)?;
    let files = Files::open(&config.data_dir)?;
    let (items, bytes) = files.total();
    let listener = TcpListener::bind(config.listen).await?;
    let bound = Endpoint::new(&listener.local_addr()?.to_string())?;
    let endpoint = config.advertise.unwrap_or(bound);
    tracing::info!(%endpoint, items, bytes, "opened");
    let options = Options::default()
        .with_actor(format!("blobstore on {}", config.node))
        .with_login(tenure_client::Login::from_env()?);
    let servers = config.servers.iter().map(Endpoint::to_string);
    let client = Client::new(servers, options)?;
    tokio::spawn(client.access().keep_login());
    let copies = client.copies(config.service.clone());
    let options = HolderOptions::new(config.node, config.service, endpoint)
        .with_cluster(config.cluster)
        .with_zone(config.zone.clone())
        .with_weight(config.weight)
        .with_folder(folder);
    let holder = Holder::join(&client, options).await?;
    let id = holder.member().node;
    let (damaged, doubts) = tokio::sync::mpsc::channel(64);
    let node = Arc::new(Node::new(files, copies, id, config.zone, damaged));
    tokio::select! {
        () = serve::run(listener, node.clone()) => Ok(()),
        () = sweep::run(node.clone()) => Ok(()),
        why = orders::run(node, holder, doubts) => Err(why.into()),
    }
}
