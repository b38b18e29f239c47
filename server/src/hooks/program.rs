//! Runs a hook's program, with the message on its standard input.

use std::process::Stdio;

use serde_json::Value;
use tokio::process::Command;

/// Parts of the message that the program also gets in its environment. So a shell script needs no
/// JSON parser.
const VARIABLES: [(&str, &str); 7] = [
    ("TENURE_EVENT_ID", "/id"),
    ("TENURE_EVENT_KIND", "/kind"),
    ("TENURE_EVENT_TEXT", "/text"),
    ("TENURE_SERVICE", "/service"),
    ("TENURE_PRIMARY", "/primary/endpoint"),
    ("TENURE_PRIMARY_NODE", "/primary/node"),
    ("TENURE_EPOCH", "/primary/epoch"),
];

/// Succeeds if the program exits with 0. Its standard error goes to that of the server.
pub(super) async fn run(
    program: &str,
    arguments: &[String],
    message: &Value,
) -> Result<(), String> {
    let variables = VARIABLES.map(|(name, pointer)| {
        let value = message.pointer(pointer).filter(|value| !value.is_null());
        let text = value.map(|value| {
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
        });
        // No program can start with a zero byte in its environment. One such note would block the
        // queue.
        (name, text.unwrap_or_default().replace('\0', ""))
    });
    let failed = |error: std::io::Error| format!("cannot run {program}: {error}");
    let mut command = Command::new(program);
    command.args(arguments).envs(variables);
    command.stdin(Stdio::piped()).stdout(Stdio::null());
    let input = format!("{message}\n");
    let ended = tenure_host::program::run(&mut command, input.as_bytes(), 0).await;
    let status = ended.map_err(failed)?.status;
    match status.success() {
        true => Ok(()),
        false => Err(format!("{program} failed with {status}")),
    }
}
