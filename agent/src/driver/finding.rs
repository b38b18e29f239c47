//! What an inspection or a comparison of instances asks an operator to change.

use tenure_core::health::Severity;

/// Something that an operator must change (critical), or should change (a warning).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InspectionFinding {
    /// How much it matters.
    pub severity: Severity,
    /// What is wrong, and what to do.
    pub what: String,
    /// The statements for the store's own client that repair it. [`InspectionFinding::PASSWORD`]
    /// stands for the agent's password.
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
