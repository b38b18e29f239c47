use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

use futures::StreamExt;
use tenure_proto::net::{Listener, Security};
use tokio::io::AsyncReadExt;
use tokio::time::sleep;

use crate::{Process, is_running, run};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn the_clocks_of_the_standard_library_follow_virtual_time_on_this_thread_only() {
    run(async || {
        let (began, wall) = (Instant::now(), SystemTime::now());
        sleep(60 * SECOND).await;
        assert_eq!(began.elapsed(), 60 * SECOND);
        assert_eq!(wall.elapsed().unwrap(), 60 * SECOND);

        let early = Process::start(None);
        early.set_wall_ahead(3_600);
        let shown = early.call(async { SystemTime::now() }).await;
        assert_eq!(shown.duration_since(wall).unwrap().as_secs(), 3_660);
    });
    assert!(!is_running());
}

#[test]
fn a_frozen_process_misses_time_and_a_killed_one_loses_its_tasks_and_ports() {
    run(async || {
        let (process, ticks) = (Process::start(None), Rc::new(Cell::new(0)));
        let counter = ticks.clone();
        process.spawn(async move {
            loop {
                sleep(SECOND).await;
                counter.set(counter.get() + 1);
            }
        });
        let address = SocketAddr::from(([127, 0, 0, 1], 7_400));
        process
            .call(async move {
                let incoming = Listener::bind(address).await.unwrap().incoming();
                tokio::spawn(incoming.collect::<Vec<_>>());
            })
            .await;
        let mut connection = Security::Plain.open("127.0.0.1:7400").await.unwrap();

        process.freeze();
        sleep(10 * SECOND).await;
        assert_eq!(ticks.get(), 0);
        process.thaw();
        sleep(SECOND / 2).await;
        assert_eq!(ticks.get(), 1);

        drop(process);
        sleep(10 * SECOND).await;
        assert_eq!(ticks.get(), 1);
        let end = connection.read_u8().await.unwrap_err();
        assert_eq!(end.kind(), ErrorKind::UnexpectedEof);
        let refused = Security::Plain.open("127.0.0.1:7400").await.err();
        assert_eq!(refused.unwrap().kind(), ErrorKind::ConnectionRefused);
    });
}

#[test]
#[should_panic(expected = "the test's own words")]
fn a_panic_fails_the_test() {
    run(async || {
        let process = Process::start(None);
        process.call(async { panic!("the test's own words") }).await
    });
}

#[test]
fn each_run_has_the_same_random_numbers_and_other_threads_have_their_own() {
    let number = || RandomState::new().hash_one(());
    let (first, second) = (run(async || number()), run(async || number()));
    assert_eq!(first, second);
    assert_ne!(std::thread::spawn(number).join().unwrap(), first);
}
