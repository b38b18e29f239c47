//! `dev`: passes its arguments to the demo.

use crate::{
    context::Context,
    exit::{CommandError, Exit},
};
pub use tenure_demo::{DemoOptions as DevArgs, DemoProcess as DevPart};

pub async fn run(args: DevArgs, context: &Context) -> Result<Exit, CommandError> {
    if context.out.json {
        return Err(CommandError::invalid(
            "`tenure dev` has no JSON output. Run it without --json",
        ));
    }
    tenure_demo::run(args).await.map_err(CommandError::local)?;
    Ok(Exit::Ok)
}

pub async fn part(part: DevPart) -> Result<Exit, CommandError> {
    part.run().await.map_err(CommandError::local)?;
    Ok(Exit::Ok)
}
