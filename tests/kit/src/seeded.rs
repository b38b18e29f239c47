//! A seeded run: its length, its seed, and the command that repeats it after a failure.

/// How many steps a run has, and the seed that determines them.
#[derive(Debug, Clone)]
pub struct Seeded {
    /// The number of steps.
    pub steps: u32,
    /// The seed that determines the steps.
    pub seed: u64,
    command: &'static str,
}

impl Seeded {
    /// Reads both from the environment, as `PREFIX_STEPS` and `PREFIX_SEED`. The full tier sets
    /// neither: then the run has `by_default` steps and the seed 1.
    ///
    /// `command` repeats a run when `--steps N --seed N` follows it.
    ///
    /// # Panics
    /// When a variable is set and is not a number.
    #[must_use]
    pub fn from_env(prefix: &str, by_default: u32, command: &'static str) -> Self {
        let steps = number(&format!("{prefix}_STEPS"));
        Self {
            steps: steps.map_or(by_default, |steps| {
                u32::try_from(steps).expect("a number of steps")
            }),
            seed: number(&format!("{prefix}_SEED")).unwrap_or(1),
            command,
        }
    }
}

impl Drop for Seeded {
    fn drop(&mut self) {
        let Self {
            steps,
            seed,
            command,
        } = self;
        eprintln!("to repeat: {command} --steps {steps} --seed {seed}");
    }
}

/// The number in an environment variable, if the variable is set.
///
/// # Panics
/// When the value is not a number.
#[must_use]
pub fn number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    let number = text.parse().ok();
    assert!(number.is_some(), "{name} = {text:?} is not a number");
    number
}
