//! `dev`: passes its arguments to the demo.

use crate::{
    context::Context,
    exit::{Exit, Failure},
};
pub use tenure_demo::{Options as DevArgs, Part as DevPart};

pub async fn run(args: DevArgs, context: &Context) -> Result<Exit, Failure> {
    if context.out.json {
        return Err(Failure::invalid("`dev` prints no JSON: leave --json out"));
    }
    tenure_demo::run(args).await.map_err(Failure::local)?;
    Ok(Exit::Ok)
}

pub async fn part(part: DevPart) -> Result<Exit, Failure> {
    part.run().await.map_err(Failure::local)?;
    Ok(Exit::Ok)
}
