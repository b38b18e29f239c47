//! Prints how long each action takes. No test here fails because of a time.

use std::time::{Duration, Instant};

use super::setup::{
    FENCE, Group, IDLE, PLAIN, following, lead, pausing, permission, position, promote, see_linked,
};

const ROUNDS: usize = 30;

/// Times of one kind of action.
struct Times(&'static str, Vec<Duration>);

impl Times {
    async fn take<T>(&mut self, doing: impl Future<Output = T>) -> T {
        let began = Instant::now();
        let done = doing.await;
        self.1.push(began.elapsed());
        done
    }
}

impl std::fmt::Display for Times {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut sorted = self.1.clone();
        sorted.sort();
        let at = |percent: usize| sorted[(sorted.len() - 1) * percent / 100];
        let (half, most, all) = (at(50), at(95), at(100));
        write!(
            f,
            "{:<28} p50 {half:>9.1?}  p95 {most:>9.1?}  max {all:>9.1?}",
            self.0
        )
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-server"]
async fn times() {
    let settings = PLAIN.replace("probe_every = '20ms'", "probe_every = '250ms'");
    let Group {
        servers,
        mut drivers,
    } = Group::start(3, &settings).await;
    let mut quiesce = Times("quiesce", Vec::new());
    let mut fence = Times("fence", Vec::new());
    let mut detach = Times("detach", Vec::new());
    let mut raise = Times("promote", Vec::new());
    let mut permit = Times("permit", Vec::new());
    let mut follow = Times("follow until linked", Vec::new());
    let mut look = Times("observe", Vec::new());
    let mut old = 0;
    for epoch in 2..=u64::try_from(ROUNDS + 1).unwrap() {
        let new = (old + 1) % 3;
        for driver in &mut drivers {
            look.take(driver.observe()).await;
        }

        let held = quiesce
            .take(drivers[old].carry_out(pausing(10_000), None))
            .await;
        position(held);
        position(fence.take(drivers[old].carry_out(FENCE, None)).await);
        for index in (0..3).filter(|index| *index != old) {
            position(detach.take(drivers[index].carry_out(IDLE, None)).await);
        }
        raise.take(promote(&mut drivers[new], epoch)).await;
        let all = permission(&servers);
        position(permit.take(drivers[new].carry_out(all, None)).await);
        for index in (0..3).filter(|index| *index != new) {
            let outcome = follow.take(async {
                let outcome = drivers[index]
                    .carry_out(following(epoch, &servers[new]), None)
                    .await;
                see_linked(&mut drivers[index]).await;
                outcome
            });
            assert!(outcome.await.is_ok());
        }
        old = new;
    }
    lead(&mut drivers[old], 99, &servers).await;
    for times in [look, quiesce, fence, detach, raise, permit, follow] {
        println!("{times}");
    }
}
