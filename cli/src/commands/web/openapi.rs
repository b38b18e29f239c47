//! The OpenAPI description. Parameters come from the definitions of the commands, and answers from their types.

use super::routes::{ROUTES, Route, name};
use clap::{Arg, ArgAction};
use serde_json::{Value, json};
use std::any::TypeId;

/// `cargo xtask fix` writes this file from the Rust types.
const SCHEMAS: &str = include_str!("generated/schemas.json");

pub(super) fn describe(parser: &clap::Command) -> Value {
    let mut paths = json!({
        "/v1/watch": { "get": watch() },
        "/status": check("Check that this server runs"),
        "/ready": check("Check that a quorum has confirmed this server's state within 3 s"),
    });
    for route in ROUTES {
        paths[format!("/v1/{}", route.path)][route.method.to_lowercase()] =
            operation(route, parser);
    }
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Tenure", "version": env!("CARGO_PKG_VERSION") },
        "paths": paths,
        "components": { "schemas": serde_json::from_str::<Value>(SCHEMAS).unwrap_or_default() },
    })
}

fn operation(route: &Route, parser: &clap::Command) -> Value {
    let definition = route.definition(parser);
    let words: Vec<&str> = route.words().collect();
    let (mut parameters, mut fields, mut needed) = (Vec::new(), json!({}), Vec::new());
    for argument in definition
        .get_arguments()
        .filter(|it| route.takes(name(it)))
    {
        let (name, required) = (name(argument), argument.is_required_set());
        let schema = schema_of(argument);
        if route.in_path(name) || route.method == "GET" {
            let place = if route.in_path(name) { "path" } else { "query" };
            parameters
                .push(json!({ "name": name, "in": place, "required": required, "schema": schema }));
        } else {
            fields[name] = schema;
            needed.extend(required.then_some(name));
        }
    }
    let printed = format!("What `{} --json` prints", words.join(" "));
    let mut operation = json!({
        "operationId": words[1..].join("_").replace("--", "").replace('-', "_"),
        "summary": definition.get_about().map(ToString::to_string),
        "x-command": words.join(" "),
        "parameters": parameters,
        "responses": responses(&printed, "application/json", route.answer),
    });
    operation["responses"]["200"]["headers"]["Tenure-Exit"] =
        json!({ "description": "The exit code of the command", "schema": { "type": "integer" } });
    if route.method == "POST" {
        operation["requestBody"]["required"] = true.into();
        operation["requestBody"]["content"]["application/json"]["schema"] =
            json!({ "type": "object", "properties": fields, "required": needed });
    }
    operation
}

fn schema_of(argument: &Arg) -> Value {
    let parsed = argument.get_value_parser().type_id();
    let mut schema = if matches!(argument.get_action(), ArgAction::Append) {
        json!({ "type": "array", "items": { "type": "string" } })
    } else if parsed == TypeId::of::<bool>() {
        json!({ "type": "boolean" })
    } else if parsed == TypeId::of::<u32>() || parsed == TypeId::of::<u64>() {
        json!({ "type": "integer" })
    } else {
        json!({ "type": "string" })
    };
    schema["description"] = argument.get_help().map(ToString::to_string).into();
    schema
}

fn responses(what: &str, kind: &str, answer: &str) -> Value {
    let named = |name: &str| json!({ "$ref": format!("#/components/schemas/{name}") });
    let schema = match answer.strip_prefix("Vec<") {
        Some(item) => json!({ "type": "array", "items": named(item.trim_end_matches('>')) }),
        None => named(answer),
    };
    json!({
        "200": { "description": what, "content": { kind: { "schema": schema } } },
        "default": {
            "description": "Why the request failed, and what to do",
            "content": { "application/json": { "schema": named("ErrorShape") } },
        },
    })
}

fn watch() -> Value {
    let events = "Server-sent events. Each message is a line of `tenure watch --json`. After the event \
        `reset`, forget all records. The event `progress` says that the state is complete up to its id.";
    let revision = json!({ "type": "integer", "description": "Resume after this revision" });
    json!({
        "operationId": "watch",
        "summary": "Follow every change as it happens",
        "parameters": [
            { "name": "service", "in": "query", "schema": { "type": "array", "items": { "type": "string" } } },
            { "name": "after", "in": "query", "schema": revision },
            { "name": "Last-Event-ID", "in": "header", "schema": revision },
        ],
        "responses": responses(events, "text/event-stream", "LineShape"),
    })
}

fn check(summary: &str) -> Value {
    let responses = json!({ "200": { "description": "Yes" }, "503": { "description": "No" } });
    json!({ "get": { "summary": summary, "responses": responses } })
}
