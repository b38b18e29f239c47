//! The caller of a request.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, OnceLock};

use tenure_core::access::Principal;
use tenure_core::values::Note;
use tenure_identity::Presented;
use tenure_proto::net::Remote;
use tonic::Request;

use crate::permit::Permit;

/// The other end of a request's connection. Each request has it among its extensions. The default
/// is an anonymous client.
#[derive(Clone, Default)]
pub(crate) struct Caller {
    pub(crate) permit: Option<Permit>,
    /// The caller's secure connection. None in an open cluster.
    pub(crate) remote: Option<Arc<Remote>>,
    /// The caller's display name. The authorizer sets it after accepting the caller's key.
    pub(crate) name: Arc<OnceLock<String>>,
    /// Whether `anonymous_may_see` makes this caller a reader.
    pub(crate) is_anonymous: bool,
    /// The certificate and the address of a caller for whom a server speaks. Such a caller has no
    /// `remote`.
    pub(crate) named: Option<Arc<(Presented, IpAddr)>>,
}

/// The author of a change.
#[derive(Debug, Clone)]
pub(crate) struct Author {
    /// The identity whose rights apply. None for the leader itself, and in an open cluster.
    pub(crate) by: Option<Principal>,
    /// The author's name in the history.
    pub(crate) actor: Note,
    pub(crate) from: IpAddr,
}

impl Caller {
    pub(crate) fn of<T>(request: &Request<T>) -> Caller {
        request.extensions().get().cloned().unwrap_or_default()
    }

    /// The claims of the caller's certificate. Do not trust them before the authorizer has checked
    /// them.
    pub(crate) fn presented(&self) -> Option<&Presented> {
        match &self.named {
            Some(named) => Some(&named.0),
            None => self.remote.as_ref()?.presented(),
        }
    }

    pub(crate) fn address(&self) -> IpAddr {
        if let Some(named) = &self.named {
            return named.1;
        }
        self.remote
            .as_ref()
            .map_or(Ipv4Addr::UNSPECIFIED.into(), |remote| remote.address())
    }

    /// The caller's display name, such as "user ann". None for anonymous clients, and in an open
    /// cluster.
    pub(crate) fn name(&self) -> Option<&str> {
        self.name.get().map(String::as_str)
    }

    /// The caller as the author of a change. `remark` is the unverified name that the caller
    /// supplied.
    pub(crate) fn author(&self, remark: Note) -> Author {
        let from = self.address();
        let actor = match (self.name(), remark.as_str()) {
            (None, _) => remark,
            (Some(name), "") => Note::truncated(&format!("{name} from {from}")),
            (Some(name), remark) => Note::truncated(&format!("{name} from {from} ({remark})")),
        };
        let by = self
            .presented()
            .map(|presented| presented.principal.clone());
        Author { by, actor, from }
    }
}

impl Permit {
    /// The permit of the connection that brought a request.
    pub(crate) fn of<T>(request: &Request<T>) -> Option<Permit> {
        Caller::of(request).permit
    }
}
