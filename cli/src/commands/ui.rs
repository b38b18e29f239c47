//! `ui`: serves the web UI on loopback, with the credentials file of the person who runs it.

use crate::{
    context::Context,
    exit::{CommandError, Exit},
    home::Reach,
    signals,
};
use clap::Args;
use serde_json::json;
use std::net::Ipv4Addr;
use tenure_web::HttpHandler;

/// Where to serve the web UI.
#[derive(Debug, Args)]
#[command(after_help = "\
The web UI uses your credentials file, so your browser needs no certificate. The printed address
contains a secret key that keeps other users of this machine out, and that expires when this command
exits. If a server fails, the web UI continues with another.

Example:
  tenure ui
  tenure ui --port 7399")]
pub struct UiArgs {
    /// Port on 127.0.0.1 [default: any free port]
    #[arg(long)]
    port: Option<u16>,
}

pub(super) async fn run(args: UiArgs, context: &Context) -> Result<Exit, CommandError> {
    let mut stop = signals::Stop::new(true)?;
    context.ops().await?;
    let reach = Reach::find(&context.global).await?;
    let port = args.port.unwrap_or(0);
    let failed = |why| {
        CommandError::local(format!(
            "cannot serve the web UI on port {port}: {why}. Try another port with --port"
        ))
    };
    let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    let listener = listener.map_err(failed)?;
    let mut key = [0; 16];
    getrandom::fill(&mut key).map_err(CommandError::local)?;
    let key = format!("{:032x}", u128::from_le_bytes(key));
    // This command starts no browser: other users could read the key among the browser's arguments.
    let address = format!(
        "http://{}/#key={key}",
        listener.local_addr().map_err(failed)?
    );
    let handler = HttpHandler::of_person(
        reach.servers.clone(),
        context.options(&reach)?.for_any_distance(),
        key,
    )
    .map_err(failed)?;
    let text = || format!("Open {address}\nPress Ctrl-C to stop the web UI.");
    context.out.line(&json!({ "address": address }), text)?;
    tokio::select! {
        served = handler.serve(listener) => served.map_err(failed)?,
        _ = stop.next() => {}
    }
    Ok(Exit::Ok)
}
