//! `raft digest`: checks that the servers have equal states.

use super::super::Context;
use super::servers;
use crate::{
    exit::{Exit, Failure},
    output::Out,
};
use serde::Serialize;
use tenure_core::Endpoint;

/// One server of `raft digest --json`. If the server does not answer, all fields but `api` and `error` are
/// null.
#[derive(Serialize)]
struct DigestShape {
    api: String,
    error: Option<String>,
    server: Option<u64>,
    applied: Option<u64>,
    revision: Option<u64>,
    digest: Option<String>,
}

pub(super) async fn run(context: &Context) -> Result<Exit, Failure> {
    let cluster = context.cluster().await?;
    let servers = servers(&cluster, context).await;
    let ask = |api: &Endpoint| {
        let (cluster, api) = (cluster.clone(), api.clone());
        async move { (cluster.digest(&api).await, api) }
    };
    let asked = futures::future::join_all(servers.iter().map(ask)).await;
    let shapes: Vec<DigestShape> = asked
        .into_iter()
        .map(|(digest, api)| {
            let error = digest.as_ref().err().cloned();
            let digest = digest.ok();
            DigestShape {
                api: api.to_string(),
                error,
                server: digest.as_ref().map(|digest| digest.server.0),
                applied: digest.as_ref().map(|digest| digest.applied.0),
                revision: digest.as_ref().map(|digest| digest.revision.0),
                digest: digest.map(|digest| digest.digest),
            }
        })
        .collect();
    context
        .out
        .show(&shapes, || digest_table(context.out, &shapes))?;
    Ok(compare(&shapes))
}

/// Writes continue while the servers answer, so their digests can belong to different log entries. Only
/// digests of the same entry are compared.
fn compare(shapes: &[DigestShape]) -> Exit {
    let answered: Vec<&DigestShape> = shapes
        .iter()
        .filter(|shape| shape.error.is_none())
        .collect();
    let differ =
        |a: &&DigestShape, b: &&DigestShape| a.applied == b.applied && a.digest != b.digest;
    if answered
        .iter()
        .any(|a| answered.iter().any(|b| differ(a, b)))
    {
        Exit::Critical
    } else if answered.is_empty() {
        Exit::Unknown
    } else if answered.len() < shapes.len() {
        Exit::Warning
    } else {
        Exit::Ok
    }
}

fn digest_table(out: Out, shapes: &[DigestShape]) -> String {
    let mut grid = out.grid(&["server", "api", "applied", "revision", "digest"]);
    for shape in shapes {
        let number = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |n| n.to_string());
        let said = shape.digest.clone().or_else(|| shape.error.clone());
        grid.row([
            number(shape.server),
            shape.api.clone(),
            number(shape.applied),
            number(shape.revision),
            said.unwrap_or_default(),
        ]);
    }
    grid.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(applied: u64, digest: &str) -> DigestShape {
        DigestShape {
            api: "h:1".to_owned(),
            error: None,
            server: Some(1),
            applied: Some(applied),
            revision: Some(applied),
            digest: Some(digest.to_owned()),
        }
    }

    #[test]
    fn only_states_at_the_same_entry_are_compared() {
        let silent = || DigestShape {
            error: Some("x".to_owned()),
            ..state(0, "")
        };
        assert_eq!(compare(&[state(5, "a"), state(5, "a")]), Exit::Ok);
        assert_eq!(compare(&[state(5, "a"), state(6, "b")]), Exit::Ok);
        assert_eq!(
            compare(&[state(5, "a"), state(6, "b"), state(5, "c")]),
            Exit::Critical
        );
        assert_eq!(compare(&[state(5, "a"), silent()]), Exit::Warning);
        assert_eq!(compare(&[silent()]), Exit::Unknown);
    }
}
