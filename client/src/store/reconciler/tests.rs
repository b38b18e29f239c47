//! The loop, with a store whose facts are a number.

use tenure_core::ServiceName;

use super::*;
use crate::driver::{InstanceAt, PresenceSender};

/// Its goal is reached at 3. Step 0 destroys something, and the others add one.
struct Counter {
    value: u32,
    /// The value at which the store refuses a step, or only an operator can help.
    refuses_at: Option<u32>,
    held_at: Option<u32>,
    instance: InstanceAt,
    journal: Journal<()>,
}

fn counter(directory: &tempfile::TempDir, value: u32) -> Reconciler<Counter> {
    let instance = InstanceAt {
        service: ServiceName::new("s").unwrap(),
        endpoint: Endpoint::new("a:1").unwrap(),
        directory: directory.path().to_owned(),
    };
    let journal = Journal::of(&instance);
    Reconciler::new(Counter {
        value,
        refuses_at: None,
        held_at: None,
        instance,
        journal,
    })
}

impl ReconciledStore for Counter {
    type Facts = (u32, bool);
    type Step = u32;
    type Notes = ();

    async fn read(&mut self, _: &StoreGoal) -> Result<(u32, bool), DriverError> {
        Ok((self.value, self.held_at == Some(self.value)))
    }

    fn next_step(facts: &(u32, bool), _: &StoreGoal, _: &Attempt<u32>) -> Next<u32> {
        let (what, why) = ("a reset".to_owned(), "it is 0".to_owned());
        match *facts {
            (_, true) => Next::Blocked("stuck".to_owned()),
            (0, _) => Next::Destroy(
                Intent {
                    what,
                    why,
                    detail: String::new(),
                },
                0,
            ),
            (3, _) => Next::Reached(ActionResult::Done),
            (value, _) => Next::Step(value),
        }
    }

    async fn run(&mut self, step: &u32, _: &(u32, bool)) -> Result<(), DriverError> {
        let on_disk = Journal::<()>::of(&self.instance);
        assert!(
            *step != 0 || on_disk.open().is_some(),
            "the intent comes first"
        );
        if self.refuses_at == Some(*step) {
            return Err(DriverError::Refused {
                what: "a step".to_owned(),
                answer: "no".to_owned(),
            });
        }
        self.value += 1;
        Ok(())
    }

    fn ended(&mut self, _: &StoreGoal, result: Result<&(u32, bool), &DriverError>) {
        if result.is_ok() {
            self.journal.close();
        }
    }

    async fn fence(&mut self, _: bool) -> Result<Position, DriverError> {
        Ok(Position::Unknown)
    }

    async fn sees(&mut self, _: &Endpoint) -> Result<bool, DriverError> {
        Ok(true)
    }

    async fn look(&mut self, _: bool) -> Result<(u32, bool), Box<Observation>> {
        Ok((self.value, false))
    }

    fn repairs(_: &(u32, bool)) -> Vec<Repair<u32>> {
        vec![
            Repair::new("a setting", 1),
            Repair::new("the fence", 1).of_fence(),
        ]
    }

    async fn report(&mut self, _: (u32, bool), _: bool) -> Observation {
        Observation::nothing()
    }

    fn journal(&mut self) -> &mut Journal<()> {
        &mut self.journal
    }

    fn supervisor(&mut self) -> Option<&mut Supervisor> {
        None
    }

    fn presence(&mut self) -> PresenceWatch {
        PresenceSender::new().watch()
    }
}

const PROMOTE: Action = Action::Promote {
    epoch: Epoch(1),
    write_acks: 1,
    strict: true,
};

#[tokio::test]
async fn an_error_is_a_refusal_only_if_no_step_was_sent() {
    let directory = tempfile::tempdir().unwrap();
    for (held_at, refuses_at, is_unknown) in [
        (Some(1), None, false),
        (Some(2), None, true),
        (None, Some(1), true),
    ] {
        let mut driver = counter(&directory, 1);
        (driver.store.held_at, driver.store.refuses_at) = (held_at, refuses_at);
        let error = driver.act(PROMOTE).await.unwrap_err();
        assert_eq!(error.is_unknown(), is_unknown, "{error:?}");
    }
}

#[tokio::test]
async fn steps_without_effect_end_the_action() {
    let directory = tempfile::tempdir().unwrap();
    let error = counter(&directory, 4).act(PROMOTE).await.unwrap_err();
    assert!(error.to_string().contains("has had no effect"), "{error}");
}

#[tokio::test]
async fn the_third_destruction_for_one_reason_waits_for_an_operator() {
    let directory = tempfile::tempdir().unwrap();
    for _ in 0..2 {
        let mut driver = counter(&directory, 0);
        // A retry of an act that has not ended does not count.
        driver.store.refuses_at = Some(0);
        driver.act(PROMOTE).await.unwrap_err();
        driver.store.refuses_at = None;
        driver.act(PROMOTE).await.unwrap();
        assert!(
            driver
                .observe()
                .await
                .note
                .as_str()
                .contains("a reset, because it is 0")
        );
        driver.store.journal.flush().await.unwrap();
    }
    let mut driver = counter(&directory, 0);
    assert!(!driver.act(PROMOTE).await.unwrap_err().retry_helps());
    driver.set_maintenance(true);
    driver.set_maintenance(false);
    driver.act(PROMOTE).await.unwrap();
}

#[tokio::test]
async fn in_maintenance_only_the_fence_is_repaired() {
    let directory = tempfile::tempdir().unwrap();
    for (in_maintenance, steps) in [(false, 2), (true, 1)] {
        let mut driver = counter(&directory, 0);
        driver.set_maintenance(in_maintenance);
        driver.observe().await;
        assert_eq!(driver.store.value, steps);
    }
}

#[tokio::test]
async fn a_destruction_waits_for_the_end_of_maintenance_and_a_restarted_agent_reports_it() {
    let directory = tempfile::tempdir().unwrap();
    let reported = async || {
        let seen = counter(&directory, 3).observe().await;
        seen.facts.destroyed.map(|it| it.to_string())
    };
    let mut driver = counter(&directory, 0);
    driver.set_maintenance(true);
    assert!(driver.act(PROMOTE).await.unwrap_err().retry_helps());
    assert_eq!((driver.store.value, reported().await), (0, None));
    driver.set_maintenance(false);
    driver.act(PROMOTE).await.unwrap();
    assert!(
        reported()
            .await
            .unwrap()
            .starts_with("the agent began a reset at 20")
    );
}

#[tokio::test]
async fn an_unreadable_journal_makes_the_instance_unknown_until_an_operator_has_looked() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("s.journal"), "{ half a jour").unwrap();
    let mut driver = counter(&directory, 0);
    assert!(matches!(
        driver.act(PROMOTE).await,
        Err(DriverError::Blocked(_))
    ));
    assert_eq!(driver.store.value, 0, "nothing was destroyed");
    assert!(driver.observe().await.facts.never_primary);

    // A readable journal has replaced the damaged one by now. That must not count as good news.
    driver.store.journal.close();
    driver.store.journal.flush().await.unwrap();
    let mut restarted = counter(&directory, 3);
    assert!(restarted.observe().await.facts.never_primary);

    restarted.set_maintenance(true);
    restarted.set_maintenance(false);
    assert!(!restarted.observe().await.facts.never_primary);
}
