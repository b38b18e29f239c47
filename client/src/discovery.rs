//! Reads of services, their instances and their primaries.

use crate::{
    Error,
    call::{self, Plan, Repeat, Route},
    names,
    servers::Server,
    shared::Shared,
};
use futures_util::future::BoxFuture;
use std::{sync::Arc, time::Duration};
use tenure_core::records::{Assignment, Instance, NodeRecord, NodeRef, Service};
use tenure_core::state::{Filter, Record};
use tenure_core::values::{Millis, Revision, ServerId};
use tenure_proto::{ParseError, filter_to_wire, v1};
use tonic::Status;

/// How up to date an answer must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[expect(clippy::exhaustive_enums, reason = "callers must handle every case")]
pub enum Consistency {
    /// The answer contains every change that was committed before the call.
    #[default]
    Linearizable,
    /// The server may answer from its own state, up to a maximum age. This works without a leader.
    Local {
        /// The maximum age of the state.
        max_age: Duration,
    },
}

impl Consistency {
    /// The server's own state, of any age.
    pub const ANY_AGE: Self = Self::Local {
        max_age: Duration::MAX,
    };

    pub(crate) fn to_wire(self) -> Option<v1::Consistency> {
        match self {
            Self::Linearizable => None,
            Self::Local { max_age } => Some(v1::Consistency {
                local_max_age_ms: Some(u64::try_from(max_age.as_millis()).unwrap_or(u64::MAX)),
            }),
        }
    }
}

/// The header of every answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Header {
    /// The revision of the answer.
    pub revision: Revision,
    /// The answer is at most this old: it contains every change that was committed earlier.
    pub age: Millis,
    /// The server that answered.
    pub server: ServerId,
}

impl Header {
    pub(crate) fn from_wire(wire: Option<v1::Header>) -> Result<Self, Error> {
        let wire = wire.ok_or_else(|| Error::unreadable("the header is missing"))?;
        Ok(Self {
            revision: Revision(wire.revision),
            age: Millis(wire.age_ms),
            server: ServerId(wire.server),
        })
    }
}

/// All records of one service.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Resolved {
    /// The revision and the age of the answer.
    pub header: Header,
    /// The service and its policy.
    pub service: Service,
    /// The assigned primary. None for kinds of service without a primary.
    pub assignment: Option<Assignment>,
    /// All instances of the service, each with its latest report.
    pub instances: Vec<Instance>,
    /// The nodes of the instances.
    pub nodes: Vec<NodeRecord>,
    /// The pins of those nodes.
    pub pins: Vec<tenure_core::records::Pin>,
}

impl Resolved {
    /// The instance that is assigned as primary, if there is one.
    #[must_use]
    pub fn primary(&self) -> Option<&Instance> {
        let member = self.assignment.as_ref()?.primary?;
        self.instances
            .iter()
            .find(|instance| instance.node == member.node)
    }
}

/// Records of one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listed {
    /// The revision and the age of the answer.
    pub header: Header,
    /// The records in key order.
    pub records: Vec<Record>,
}

/// Reads records. [`Client::discovery`](crate::Client::discovery) returns it.
#[derive(Clone)]
pub struct Discovery {
    shared: Arc<Shared>,
}

pub(crate) fn read_plan(shared: &Shared, consistency: Consistency) -> Plan {
    let route = match consistency {
        Consistency::Linearizable if !shared.options.spread_reads => Route::Read,
        Consistency::Linearizable | Consistency::Local { .. } => Route::Any,
    };
    Plan {
        route,
        repeat: Repeat::Harmless,
        deadline: shared.until(shared.options.deadline),
        attempt: shared.options.attempt,
    }
}

pub(crate) fn parsed<W, T: TryFrom<W, Error = ParseError>>(
    field: &str,
    wire: Option<W>,
) -> Result<T, Error> {
    let wire = wire.ok_or_else(|| Error::unreadable(ParseError::new(field, "is missing")))?;
    T::try_from(wire).map_err(|why| Error::unreadable(why.within(field)))
}

pub(crate) fn all_parsed<W, T: TryFrom<W, Error = ParseError>>(
    field: &str,
    wire: Vec<W>,
) -> Result<Vec<T>, Error> {
    let all: Result<_, ParseError> = wire.into_iter().map(T::try_from).collect();
    all.map_err(|why| Error::unreadable(why.within(field)))
}

impl Discovery {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// Returns all records of one service.
    ///
    /// # Errors
    /// [`Error::Refused`] with `NotFound` when the service does not exist, or with `TooStale` when
    /// no server is up to date enough. [`Error::Deadline`] or [`Error::Unreachable`] when no server
    /// answered. A retry is always safe.
    pub async fn resolve(
        &self,
        service: &str,
        consistency: Consistency,
    ) -> Result<Resolved, Error> {
        let service = &names::service(service)?;
        let plan = read_plan(&self.shared, consistency);
        let request = v1::ResolveRequest {
            service: service.as_str().to_owned(),
            consistency: consistency.to_wire(),
        };
        let wire = call::ask(&self.shared, &plan, request).await?;
        let assignment = match wire.assignment {
            Some(assignment) => Some(parsed("assignment", Some(assignment))?),
            None => None,
        };
        Ok(Resolved {
            header: Header::from_wire(wire.header)?,
            service: parsed("service", wire.service)?,
            assignment,
            instances: all_parsed("instances", wire.instances)?,
            nodes: all_parsed("nodes", wire.nodes)?,
            pins: all_parsed("pins", wire.pins)?,
        })
    }

    /// Returns one instance, with the revision and the age of the answer.
    ///
    /// # Errors
    /// As for [`Discovery::resolve`].
    pub async fn instance(
        &self,
        service: &str,
        node: &NodeRef,
        consistency: Consistency,
    ) -> Result<(Header, Instance), Error> {
        let service = &names::service(service)?;
        let plan = read_plan(&self.shared, consistency);
        let request = v1::GetInstanceRequest {
            service: service.as_str().to_owned(),
            node: Some(node.into()),
            consistency: consistency.to_wire(),
        };
        let wire = call::ask(&self.shared, &plan, request).await?;
        Ok((
            Header::from_wire(wire.header)?,
            parsed("instance", wire.instance)?,
        ))
    }

    /// Returns the records that match a filter, all of one revision.
    ///
    /// # Errors
    /// As for [`Discovery::resolve`], but without `NotFound`.
    pub async fn list(&self, filter: &Filter, consistency: Consistency) -> Result<Listed, Error> {
        self.list_around(filter, None, consistency).await
    }

    /// With a node, the server may leave out the records that have nothing to do with it.
    pub(crate) async fn list_around(
        &self,
        filter: &Filter,
        node: Option<&NodeRef>,
        consistency: Consistency,
    ) -> Result<Listed, Error> {
        let (kinds, services) = filter_to_wire(filter);
        let request = v1::ListRequest {
            node: node.map(Into::into),
            kinds,
            services,
            consistency: consistency.to_wire(),
        };
        let time_limit = self.shared.options.attempt;
        let plan = Plan {
            attempt: self.shared.options.deadline,
            ..read_plan(&self.shared, consistency)
        };
        let send = |server| list_at(server, request.clone(), time_limit);
        let answer = call::call(&self.shared, &plan, send).await;
        let (header, records) = answer.map_err(|failure| failure.error)?;
        let known = records.into_iter().filter(|record| record.kind.is_some());
        Ok(Listed {
            header: Header::from_wire(header)?,
            records: all_parsed("records", known.collect())?,
        })
    }
}

/// The latest header of a list, and the records of all its parts.
type Parts = (Option<v1::Header>, Vec<v1::Record>);

/// Reads all parts of a list. `time_limit` is the timeout of each part.
fn list_at(
    server: Arc<Server>,
    request: v1::ListRequest,
    time_limit: Duration,
) -> BoxFuture<'static, Result<Parts, Status>> {
    Box::pin(async move {
        let silent = |_| {
            server.avoid(true);
            Status::deadline_exceeded(format!("the server at {} does not answer", server.api()))
        };
        let mut client = server.discovery();
        let answer = tokio::time::timeout(time_limit, client.list(request)).await;
        let mut parts = answer.map_err(silent)??.into_inner();
        let (mut header, mut records) = (None, Vec::new());
        while let Some(part) = tokio::time::timeout(time_limit, parts.message())
            .await
            .map_err(silent)??
        {
            header = part.header.or(header);
            records.extend(part.records);
        }
        Ok((header, records))
    })
}
