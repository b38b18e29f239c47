//! What a command learns of an instance while no agent needs to run: for `tenure adopt` and `tenure check`.

use tenure_core::{Endpoint, Severity};

/// What an instance says of itself, and what it lacks. Reading it changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Inspection {
    /// The store's version. None if the driver could not log in.
    pub version: Option<String>,
    /// The primary that the instance follows.
    pub follows: Option<Endpoint>,
    /// The addresses of the attached replicas.
    pub replicas: Vec<String>,
    /// What an operator must or should change.
    pub lacks: Vec<InspectionFinding>,
}

/// Something that an operator must change (critical), or should change (a warning).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InspectionFinding {
    /// How much it matters.
    pub severity: Severity,
    /// What is wrong, and what to do.
    pub what: String,
    /// The statements for the store's own client that repair it. [`InspectionFinding::PASSWORD`] stands for the agent's password.
    pub statements: Vec<String>,
}

impl InspectionFinding {
    /// Stands for the agent's password in a statement.
    pub const PASSWORD: &str = "THE-PASSWORD";

    /// Something without which the agent cannot keep its promises.
    pub fn critical(what: impl ToString) -> Self {
        Self {
            severity: Severity::Critical,
            what: what.to_string(),
            statements: Vec::new(),
        }
    }

    /// Something that works, with a risk.
    pub fn warning(what: impl ToString) -> Self {
        Self {
            severity: Severity::Warning,
            ..Self::critical(what)
        }
    }

    /// The same, with the statements that repair it.
    #[must_use]
    pub fn repaired_by(self, statements: Vec<String>) -> Self {
        Self { statements, ..self }
    }
}

impl From<InspectionFinding> for Inspection {
    /// An instance that could not be read.
    fn from(lack: InspectionFinding) -> Self {
        Self {
            lacks: vec![lack],
            ..Self::default()
        }
    }
}
