//! An action of the driver ends halfway, as it does after a timeout. Its retry must reach the same result.

use std::task::Poll;

use tenure_agent::driver::{self, Driver, InstanceAt};
use tenure_core::agent::{Action, ActionResult};
use tenure_core::{Endpoint, Presence, Rejoin};
use testkit::mariadb::config::AGENT;

use super::site::{Site, service};

impl Site {
    fn endpoint(&self, node: u64) -> Endpoint {
        Endpoint::new(&self.address(node).to_string()).expect("an address")
    }

    /// Makes a driver that goes on from the files of a node's agent. That agent must not run.
    fn bare_driver(&self, node: u64) -> Box<dyn Driver> {
        let folder = self.agent_config(node).state_dir.join("services");
        let instance = InstanceAt {
            service: service(),
            endpoint: self.endpoint(node),
            folder: folder.join(service().as_str()),
        };
        let settings = format!("password = {:?}", AGENT.password);
        driver::parse("mysql", instance, settings.parse().expect("TOML")).expect("valid")
    }
}

/// Runs a future until it has waited `waits` times. None if it needs more.
async fn within_waits<T>(mut waits: u32, doing: impl Future<Output = T>) -> Option<T> {
    let mut doing = std::pin::pin!(doing);
    let polled = std::future::poll_fn(|context| match doing.as_mut().poll(context) {
        Poll::Ready(done) => Poll::Ready(Some(done)),
        Poll::Pending if waits == 0 => Poll::Ready(None),
        Poll::Pending => {
            waits -= 1;
            Poll::Pending
        }
    });
    polled.await
}

/// Repeats an action until it succeeds. Each attempt is interrupted one step later than the one before.
async fn step_by_step(driver: &mut dyn Driver, action: Action) -> ActionResult {
    let mut last = None;
    for waits in 0..1_000 {
        driver.observe().await;
        last = within_waits(waits, driver.act(action.clone())).await;
        if let Some(Ok(done)) = last {
            return done;
        }
    }
    panic!("no attempt has succeeded: {last:?}");
}

/// One of the attempts ends just after it has attached the old primary.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follow_that_is_interrupted_at_each_step_still_says_how_the_old_primary_returned() {
    let mut site = Site::start().await;
    let (old, epoch) = site.primary().await;
    site.kill(old);
    let (new, epoch) = site.serves_after(epoch).await;
    site.drop_agent(old);
    site.start_store(old);
    let mut driver = site.bare_driver(old);
    site.until("the old primary runs", async || {
        (driver.observe().await.presence == Presence::Running).then_some(())
    })
    .await;

    let primary = site.endpoint(new);
    let followed = step_by_step(&mut *driver, Action::Follow { epoch, primary }).await;
    let is_behind = matches!(followed, ActionResult::Follows(Some((Rejoin::Behind, _))));
    assert!(is_behind, "{followed:?}");

    drop(driver);
    site.start_agent(old).await;
    site.whole().await;
    site.all_alike().await;
    site.stop().await;
}
