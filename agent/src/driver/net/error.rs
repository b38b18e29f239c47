//! The reasons why a store did not answer, or did not obey a command.

use std::time::Duration;

use tenure_core::values::Endpoint;

use tenure_client::store::StoreError;

/// Why the agent cannot observe an instance, although the instance may serve its clients well.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Denial {
    /// The instance refuses the agent's name, password or certificate.
    Login(String),
    /// The instance has no connection left.
    Full(String),
    /// The agent's user lacks a right that the observation needs.
    Rights(String),
    /// The agent itself lacks something, such as a file descriptor or a name server.
    Own(String),
}

impl std::fmt::Display for Denial {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Login(why) if why.starts_with("TLS") => write!(
                f,
                "{why}. Check the store's certificate and the agent's `tls` settings"
            ),
            Self::Login(why) => write!(
                f,
                "the store refuses the agent's login ({why}). The store must have the password that the agent is given in password_file"
            ),
            Self::Full(why) => write!(
                f,
                "the store has no connection left for the agent ({why}). Find the clients that keep connections \
                 open, or raise the store's limit"
            ),
            Self::Rights(why) => write!(
                f,
                "the agent's account in the store lacks a privilege ({why}). Grant it to that account"
            ),
            Self::Own(why) => write!(
                f,
                "the agent cannot connect to the store because of a problem on its own machine ({why}). Check DNS, \
                 free memory and ports, and the limit of open files there"
            ),
        }
    }
}

/// Why an instance did not answer, or did not obey a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConnectionError {
    /// No process listens on the port.
    Refused,
    /// The instance cannot be reached, or the connection broke.
    Unreachable(String),
    /// The instance did not answer in time.
    Timeout(Duration),
    /// The agent cannot observe the instance. That says nothing about how the instance serves its
    /// clients.
    Denied(Denial),
    /// The instance answered with an error.
    Server {
        /// The error's number. 0 in a store without such numbers.
        code: u16,
        /// The error's text.
        message: String,
    },
}

impl ConnectionError {
    /// The error of a change that must go to the claimed connection for steps, which has ended.
    #[must_use]
    pub fn claim_lost() -> Self {
        Self::Unreachable("the connection for steps has ended".to_owned())
    }

    /// Whether the instance answered, even with an error. A process that hangs does not answer.
    pub fn is_answer(&self) -> bool {
        match self {
            Self::Denied(Denial::Login(_) | Denial::Full(_) | Denial::Rights(_))
            | Self::Server { .. } => true,
            Self::Denied(Denial::Own(_))
            | Self::Refused
            | Self::Unreachable(_)
            | Self::Timeout(_) => false,
        }
    }

    /// Turns this into the error of an action. `what` names the action.
    pub fn about(self, endpoint: &Endpoint, what: &str) -> StoreError {
        let endpoint = endpoint.as_str().to_owned();
        match self {
            Self::Refused => StoreError::Unreachable {
                endpoint,
                why: "connection refused".to_owned(),
            },
            Self::Unreachable(why) => StoreError::Unreachable { endpoint, why },
            Self::Timeout(within) => StoreError::timed_out(format!("{what} at {endpoint}"), within),
            Self::Denied(denial) => StoreError::Refused {
                what: format!("the login at {endpoint}"),
                answer: denial.to_string(),
            },
            error @ Self::Server { .. } => StoreError::Refused {
                what: format!("{what} at {endpoint}"),
                answer: error.to_string(),
            },
        }
    }
}

impl std::error::Error for ConnectionError {}

impl std::fmt::Display for ConnectionError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused => write!(f, "connection refused"),
            Self::Unreachable(why) => write!(f, "{why}"),
            Self::Timeout(within) => write!(
                f,
                "no response within {}",
                tenure_core::values::Millis::from(*within)
            ),
            Self::Denied(denial) => write!(f, "{denial}"),
            Self::Server { code: 0, message } => write!(f, "{message}"),
            Self::Server { code, message } => write!(f, "{message} (error {code})"),
        }
    }
}
