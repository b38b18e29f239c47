//! Adds a route and its OpenAPI description in one step. Both come from the types of the operation,
//! so they agree.

use crate::{
    callers::{Caller, Lane},
    failed, invalid,
};
use axum::{
    Extension, Json, Router,
    body::Bytes,
    extract::{Query, RawPathParams, rejection::RawPathParamsRejection},
    http::Uri,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use schemars::{JsonSchema, SchemaGenerator, generate::SchemaSettings};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value, json};
use std::sync::Arc;
use tenure_client::{
    Error,
    ops::{Ops, OpsError, WatchLine},
};

/// The parameters of a request, including those of its path.
enum Given {
    Query(Uri),
    /// The text of a JSON object.
    Object(Vec<u8>),
}

impl Given {
    fn parse<P: DeserializeOwned>(&self) -> Result<P, OpsError> {
        match self {
            Self::Query(uri) => Ok(Query::try_from_uri(uri).map_err(invalid)?.0),
            Self::Object(text) => Ok(Json::from_bytes(text).map_err(invalid)?.0),
        }
    }
}

/// An operation with its parameters, ready to run with a caller's rights.
type Prepared = Box<dyn FnOnce(Ops) -> BoxFuture<'static, Result<Response, Error>> + Send>;
/// Checks the parameters of one route.
type Prepare = Arc<dyn Fn(Given) -> Result<Prepared, OpsError> + Send + Sync>;

pub(crate) struct Api {
    router: Router,
    paths: Map<String, Value>,
    answers: SchemaGenerator,
}

impl Default for Api {
    fn default() -> Self {
        let mut settings = SchemaSettings::draft2020_12().for_serialize();
        settings.definitions_path = "/components/schemas".into();
        Self {
            router: Router::new(),
            paths: Map::new(),
            answers: settings.into_generator(),
        }
    }
}

impl Api {
    /// Adds `/v1/PATH`. A read is a GET with a query. Any other operation is a POST with a JSON
    /// object. The fields of `P` that `path` names in braces come from the path.
    pub(crate) fn add<P, A, F>(
        &mut self,
        lane: Lane,
        path: &str,
        summary: &str,
        operation: fn(Ops, P) -> F,
    ) where
        P: DeserializeOwned + JsonSchema + Send + 'static,
        A: Serialize + JsonSchema + Send + 'static,
        F: Future<Output = Result<A, Error>> + Send + 'static,
    {
        // Only this closure depends on the operation's types. With one handler type for each route,
        // the compiler would build axum's extractors and `Caller::run` once for each of them.
        let prepare = move |given: Given| -> Result<Prepared, OpsError> {
            let parameters = given.parse()?;
            Ok(Box::new(move |ops| {
                let answer = operation(ops, parameters);
                answer.map_ok(|answer| Json(answer).into_response()).boxed()
            }))
        };
        self.route(lane, path, Arc::new(prepare));
        let mut inline = SchemaSettings::draft2020_12();
        inline.inline_subschemas = true;
        let parameters = P::json_schema(&mut inline.into_generator()).into();
        let answer = self.answers.subschema_for::<A>().into();
        self.describe(lane.is_read(), path, summary, parameters, answer);
    }

    fn route(&mut self, lane: Lane, path: &str, prepare: Prepare) {
        let is_read = lane.is_read();
        let handler = move |Extension(caller): Extension<Caller>,
                            in_path: InPath,
                            uri: Uri,
                            body: Bytes| async move {
            let (given, is_stale) = if is_read {
                let (uri, is_stale) = query(in_path, &uri).map_err(failed)?;
                (Given::Query(uri), is_stale)
            } else {
                (
                    Given::Object(object(in_path, &uri, &body).map_err(failed)?),
                    false,
                )
            };
            let operation = prepare(given).map_err(failed)?;
            let run = |ops: Ops| operation(if is_stale { ops.stale() } else { ops });
            caller.run(lane, run).await.map_err(failed)
        };
        let route = if is_read { get(handler) } else { post(handler) };
        self.router = std::mem::take(&mut self.router).route(&format!("/v1/{path}"), route);
    }

    fn describe(
        &mut self,
        is_read: bool,
        path: &str,
        summary: &str,
        mut given: Value,
        answer: Value,
    ) {
        let in_path = |name: &str| path.contains(&format!("{{{name}}}"));
        let mut required = given["required"].as_array().cloned().unwrap_or_default();
        let mut parameters = Vec::new();
        if let Some(fields) = given["properties"].as_object_mut() {
            fields.retain(|name, schema| {
                let (place, required) = (
                    if in_path(name) { "path" } else { "query" },
                    required.contains(&json!(name)),
                );
                let is_parameter = is_read || in_path(name);
                parameters.extend(is_parameter.then(
                    || json!({ "name": name, "in": place, "required": required, "schema": schema }),
                ));
                !is_parameter
            });
        }
        let stale =
            "Answer from this server's own records, even without a quorum. They may be of any age.";
        parameters.extend(is_read.then(|| {
            json!({ "name": "stale", "in": "query", "required": false, "description": stale, "schema": { "type": "boolean" } })
        }));
        let mut operation = json!({
            "operationId": path.replace(['/', '-'], "_").replace('{', "by_").replace('}', ""),
            "summary": summary,
            "parameters": parameters,
            "responses": self.responses("The answer", "application/json", answer),
        });
        if !is_read {
            required.retain(|name| !name.as_str().is_some_and(in_path));
            given["required"] = required.into();
            operation["requestBody"] =
                json!({ "required": true, "content": { "application/json": { "schema": given } } });
        }
        let method = if is_read { "get" } else { "post" };
        self.paths
            .insert(format!("/v1/{path}"), json!({ method: operation }));
    }

    fn responses(&mut self, what: &str, kind: &str, schema: Value) -> Value {
        json!({
            "200": { "description": what, "content": { kind: { "schema": schema } } },
            "default": {
                "description": "Why the request failed, and what to do",
                "content": { "application/json": { "schema": self.answers.subschema_for::<OpsError>() } },
            },
        })
    }

    /// The routes, and the description of them, of the watch, and of the server's own checks.
    pub(crate) fn finish(mut self) -> (Router, Value) {
        let events = "Server-sent events. Each message is a line of `tenure cluster watch --json`. After the event \
            `reset`, forget all records. The event `progress` says that the state is complete up to its id.";
        let revision = json!({ "type": "integer", "description": "Resume after this revision" });
        let line = self.answers.subschema_for::<WatchLine>().into();
        let watch = json!({
            "operationId": "watch",
            "summary": "Follow every change as it happens",
            "parameters": [
                { "name": "service", "in": "query", "schema": { "type": "array", "items": { "type": "string" } } },
                { "name": "after", "in": "query", "schema": revision },
                { "name": "Last-Event-ID", "in": "header", "schema": revision },
            ],
            "responses": self.responses(events, "text/event-stream", line),
        });
        let check = |summary: &str| {
            let responses =
                json!({ "200": { "description": "Yes" }, "503": { "description": "No" } });
            json!({ "get": { "summary": summary, "responses": responses } })
        };
        let mut paths = Value::from(self.paths);
        paths["/v1/watch"] = json!({ "get": watch });
        paths["/status"] = check("Check that this server runs");
        paths["/ready"] = check("Check that a quorum has confirmed this server's state within 3 s");
        let described = json!({
            "openapi": "3.1.0",
            "info": { "title": "Tenure", "version": env!("CARGO_PKG_VERSION") },
            "paths": paths,
            "components": { "schemas": self.answers.take_definitions(true) },
        });
        (self.router, described)
    }
}

type InPath = Result<RawPathParams, RawPathParamsRejection>;

/// An address whose query also has the parameters of the path, and whether it asked for `stale`.
fn query(in_path: InPath, uri: &Uri) -> Result<(Uri, bool), OpsError> {
    let (mut all, mut is_stale) = ("/?".to_owned(), false);
    for pair in uri.query().unwrap_or_default().split('&') {
        match pair.split_once('=').unwrap_or((pair, "")) {
            ("stale", value @ ("" | "true" | "false")) => is_stale = value != "false",
            ("stale", _) => {
                return Err(invalid(format!("{pair}: the value must be true or false")));
            }
            (_, _) => all += &format!("&{pair}"),
        }
    }
    for (name, value) in &in_path.map_err(invalid)? {
        all += &format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
    }
    Ok((all.parse().map_err(invalid)?, is_stale))
}

/// The JSON object of a body, with the parameters of the path.
fn object(in_path: InPath, uri: &Uri, body: &[u8]) -> Result<Vec<u8>, OpsError> {
    if uri.query().is_some() {
        return Err(invalid(
            "a POST takes its parameters as a JSON object, not in the query string",
        ));
    }
    let fields = serde_json::from_slice(if body.is_empty() { b"{}" } else { body });
    let mut fields: Map<String, Value> =
        fields.map_err(|why| invalid(format!("the body must be a JSON object: {why}")))?;
    for (name, value) in &in_path.map_err(invalid)? {
        if fields.insert(name.to_owned(), value.into()).is_some() {
            return Err(invalid(format!(
                "{name:?} is part of the path, so it must not be in the body too"
            )));
        }
    }
    serde_json::to_vec(&fields).map_err(invalid)
}
