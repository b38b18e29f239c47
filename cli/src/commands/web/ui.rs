//! `ui`: serves the page on loopback, with the login of the person who runs it.

use super::{Front, guard::Guard};
use crate::{
    context::Context,
    exit::{Exit, Failure},
    signals,
};
use axum::{Router, extract::Request, serve::ListenerExt};
use clap::Args;
use serde_json::json;
use std::net::Ipv4Addr;

/// Where to serve the page.
#[derive(Debug, Args)]
#[command(after_help = "\
The page acts with your login, so your browser needs no certificate. The printed address contains a key that
keeps other users of this machine out. The key expires when this command exits. The page stays live when a server fails.

Example:
  tenure ui
  tenure ui --port 7399")]
pub struct UiArgs {
    /// Port on 127.0.0.1; default: any free one
    #[arg(long)]
    port: Option<u16>,
}

pub(in crate::commands) async fn run(args: UiArgs, context: &Context) -> Result<Exit, Failure> {
    let mut stop = signals::Stop::new(true)?;
    context.cluster().await?;
    let port = args.port.unwrap_or(0);
    let failed = |why| {
        Failure::local(format!(
            "cannot serve on port {port}: {why}; try another --port"
        ))
    };
    let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    let listener = listener.map_err(failed)?;
    let mut key = [0; 16];
    getrandom::fill(&mut key).map_err(Failure::local)?;
    let key = format!("{:032x}", u128::from_le_bytes(key));
    // This command starts no browser: other users could read the key among the browser's arguments.
    let address = format!(
        "http://{}/#key={key}",
        listener.local_addr().map_err(failed)?
    );
    let front = Front::start(Guard::new(Vec::new(), Some(key)), context.global.clone())?;
    let text = || format!("Open {address}\nCtrl-C ends it.");
    context.out.line(&json!({ "address": address }), text)?;
    let router = Router::new().fallback(move |request: Request| front.clone().serve(None, request));
    let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
    tokio::select! {
        served = axum::serve(listener, router).into_future() => served.map_err(failed)?,
        _ = stop.next() => {}
    }
    Ok(Exit::Ok)
}
