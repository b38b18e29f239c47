//! The `command` driver against a program that keeps its state in a file.

#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tenure_agent::driver::{BUILT_IN, Driver, InstanceAt, parse};
use tenure_client::store::{
    Acks, Aspect, FenceKind, Goal, Observed, PrimaryGoal, Proof, StoreError, StoreRequest,
};
use tenure_core::copies::{Checksum, CopyOrder, ItemName, OrderKind, Source, StoredCopy};
use tenure_core::failover::Presence;
use tenure_core::records::{Health, Rejoin};
use tenure_core::values::{Endpoint, Epoch, Millis, NodeId, ServiceName};

/// Settings that enable the verbs for copies.
const COPIES: &str = "copies = true\n[within]\nverify = '100ms'";

const BOUND: Duration = Duration::from_secs(20);

/// A store script that obeys each verb, and records the verb's environment.
const STORE: &str = r#"#!/bin/sh
cd "$(dirname "$0")"
{ echo "$1"; env | grep '^TENURE_' | sort; } > "told-$1"
role() { echo "$1" > role; }
place() { echo history=h1; echo offset=42; }
case "$1" in
observe) echo "role=$(cat role)"; place; echo attribute.size=7; echo run=first ;;
promote) role writable ;;
follow) role following; echo rejoin=behind; echo tail=nothing ;;
fence) role fenced; place ;;
detach) role following; place ;;
quiesce|measure|permit) place ;;
resume) ;;
probe) echo sees=yes ;;
fetch) echo "checksum=$TENURE_CHECKSUM"; echo size=5 ;;
drop) echo missing=yes ;;
verify) sleep 60 ;;
room) echo "directory=$(pwd)"; echo load=250; echo data=one ;;
*) echo "no verb: $1" >&2; exit 9 ;;
esac
"#;

struct Store {
    directory: TempDir,
    driver: Driver,
}

fn write_program(directory: &Path, text: &str) -> PathBuf {
    let path = directory.join("store");
    let source = directory.join("store.txt");
    std::fs::write(&source, text).unwrap();
    // If this process wrote the program, a child of another test could inherit the open file, and
    // `exec` would fail.
    let mut install = std::process::Command::new("install");
    assert!(install.arg(source).arg(&path).status().unwrap().success());
    path
}

fn store(text: &str, settings: &str) -> Store {
    let directory = tempfile::tempdir().unwrap();
    let program = write_program(directory.path(), text);
    std::fs::write(directory.path().join("role"), "fenced").unwrap();
    let instance = InstanceAt {
        service: ServiceName::new("store").unwrap(),
        endpoint: Endpoint::new("10.0.0.1:7000").unwrap(),
        directory: directory.path().join("agent"),
    };
    let table = format!(
        "program = [{:?}]\n{settings}",
        program.display().to_string()
    );
    let driver = parse(&BUILT_IN, "command", instance, table.parse().unwrap()).unwrap();
    Store { directory, driver }
}

impl Store {
    /// The verb and its variables, without those that the script has inherited from this test.
    fn message(&self, verb: &str) -> String {
        let text =
            std::fs::read_to_string(self.directory.path().join(format!("told-{verb}"))).unwrap();
        let inherited =
            |(name, value): (&str, &str)| std::env::var(name).as_deref() == Ok(value.trim_end());
        let lines = text.split_inclusive('\n');
        lines
            .filter(|line| !line.split_once('=').is_some_and(inherited))
            .collect()
    }

    async fn carry_out(&mut self, request: StoreRequest) -> Result<Proof, StoreError> {
        self.driver.reconciler.carry_out(request, None).await
    }

    /// The offset that the proof of a request has.
    async fn offset_after(&mut self, request: StoreRequest) -> Option<u64> {
        self.carry_out(request).await.unwrap().position.offset()
    }

    async fn fails(&mut self, request: StoreRequest) -> String {
        self.carry_out(request).await.unwrap_err().to_string()
    }
}

const DETACH: StoreRequest = StoreRequest::Reach {
    goal: Goal::Idle,
    aspect: Aspect::Role,
};
const MEASURE: StoreRequest = StoreRequest::Reach {
    goal: Goal::Idle,
    aspect: Aspect::Position,
};

/// A request for one aspect of a primary with two members.
fn primary(aspect: Aspect, pause: Option<Millis>) -> StoreRequest {
    let goal = Goal::Primary(PrimaryGoal {
        epoch: Epoch(7),
        acks: Acks::WaitFor(1),
        members: BTreeMap::from([(NodeId(2), endpoint()), (NodeId(3), endpoint())]),
        pause,
    });
    StoreRequest::Reach { goal, aspect }
}

fn endpoint() -> Endpoint {
    Endpoint::new("10.0.0.2:7000").unwrap()
}

#[tokio::test]
async fn the_program_fetches_and_drops_copies_and_reports_free_space() {
    assert!(
        store(STORE, "").driver.copies.is_none(),
        "copies need `copies = true`"
    );
    let store = store(STORE, COPIES);
    let copy_driver = store.driver.copies.clone().unwrap();
    let checksum = Checksum::new(&[0xab, 0x01]).unwrap();
    let order = |kind| CopyOrder {
        kind,
        item: ItemName::new("a b/c").unwrap(),
        version: 7,
        checksum: Some(checksum),
        size: 9,
        from: Some(Source {
            node: NodeId(2),
            endpoint: endpoint(),
        }),
    };
    let stored = StoredCopy {
        version: 7,
        checksum: Some(checksum),
        size: 5,
    };
    let fetched = copy_driver.carry_out(order(OrderKind::Fetch)).await;
    assert_eq!(fetched, Ok(Some(stored)));
    let facts = "fetch\nTENURE_CHECKSUM=ab01\nTENURE_ENDPOINT=10.0.0.1:7000\nTENURE_FROM=10.0.0.2:7000\n\
                 TENURE_ITEM=a b/c\nTENURE_SERVICE=store\nTENURE_SIZE=9\nTENURE_VERSION=7\n";
    assert_eq!(store.message("fetch"), facts);
    assert_eq!(
        copy_driver.carry_out(order(OrderKind::Drop)).await,
        Ok(None)
    );
    let late = copy_driver.carry_out(order(OrderKind::Verify)).await;
    assert!(
        late.unwrap_err().to_string().contains("100"),
        "the error names the timeout"
    );
    let room = copy_driver.capacity().await.unwrap();
    let (free, total) = room.bytes.unwrap();
    assert!(0 < free && free <= total && room.directory != 0 && room.load == 250);
}

#[tokio::test]
async fn every_verb_gets_its_variables_and_its_answer_is_parsed() {
    let mut store = store(STORE, "");
    store.carry_out(primary(Aspect::Role, None)).await.unwrap();
    let facts = "promote\nTENURE_ENDPOINT=10.0.0.1:7000\nTENURE_EPOCH=7\n\
                 TENURE_MEMBERS=2=10.0.0.2:7000 3=10.0.0.2:7000\nTENURE_SERVICE=store\n\
                 TENURE_WRITE_ACKS=1\n";
    assert_eq!(store.message("promote"), facts);
    let seen = store.driver.reconciler.observe().await;
    assert_eq!(
        (seen.role, seen.health),
        (Observed::Writable, Health::Healthy)
    );
    assert_eq!(
        (seen.presence, seen.attributes.get("size")),
        (Presence::Running, Some("7"))
    );
    assert!(seen.run != 0 && seen.position.offset() == Some(42));

    assert_eq!(
        store.offset_after(primary(Aspect::Members, None)).await,
        Some(42)
    );
    assert!(
        store
            .message("permit")
            .contains("TENURE_MEMBERS=2=10.0.0.2:7000 3=10.0.0.2:7000\n")
    );
    let pause = primary(Aspect::Pause, Some(Millis(250)));
    assert_eq!(store.offset_after(pause).await, Some(42));
    assert!(store.message("quiesce").contains("TENURE_LASTING_MS=250\n"));
    store.carry_out(primary(Aspect::Pause, None)).await.unwrap();
    assert!(store.message("resume").starts_with("resume\n"));
    let fence = StoreRequest::Fence(FenceKind::Switchover);
    assert_eq!(store.offset_after(fence).await, Some(42));
    assert!(store.message("fence").contains("TENURE_ORDERLY=1\n"));
    assert_eq!(
        store.driver.reconciler.observe().await.role,
        Observed::Fenced
    );
    let follow = StoreRequest::Reach {
        goal: Goal::Replica {
            epoch: Epoch(8),
            primary: endpoint(),
            kind: tenure_core::failover::store::ReplicaKind::Member,
        },
        aspect: Aspect::Role,
    };
    let (rejoin, tail) = store.carry_out(follow).await.unwrap().rejoin.unwrap();
    assert_eq!(rejoin, Rejoin::Behind);
    assert_eq!(tail.as_str(), "nothing");
    assert!(
        store
            .message("follow")
            .contains("TENURE_PRIMARY=10.0.0.2:7000\n")
    );
    assert_eq!(store.offset_after(DETACH).await, Some(42));
    assert_eq!(store.offset_after(MEASURE).await, Some(42));
    let probed = store.carry_out(StoreRequest::Probe(endpoint())).await;
    assert_eq!(probed.unwrap().sees_primary, Some(true));
}

#[tokio::test]
async fn the_error_of_a_failing_program_is_passed_on() {
    let text = "#!/bin/sh\necho 'the disk is on fire' >&2\nexit 3\n";
    let mut store = store(text, "");
    let said = store.fails(MEASURE).await;
    assert!(
        said.contains("exit status: 3: the disk is on fire"),
        "{said}"
    );
    let seen = store.driver.reconciler.observe().await;
    assert_eq!(
        (seen.presence, seen.health),
        (Presence::Unknown, Health::Failing)
    );
    assert!(
        seen.note.as_str().contains("the disk is on fire"),
        "{seen:?}"
    );
}

#[tokio::test]
async fn a_store_that_has_restarted_unseen_is_neither_surveyed_nor_promoted() {
    let text = STORE.replace("run=first", "run=$(cat run)");
    let mut store = store(&text, "observe_every = '1m'");
    let run = store.directory.path().join("run");
    let promote = primary(Aspect::Role, None);
    std::fs::write(&run, "first").unwrap();
    store.driver.reconciler.observe().await;
    let permit = primary(Aspect::Members, None);
    for (number, request) in [DETACH, MEASURE, permit, promote].into_iter().enumerate() {
        std::fs::write(&run, number.to_string()).unwrap();
        let said = store.fails(request.clone()).await;
        assert!(said.contains("may have lost writes"), "{said}");
        assert!(!store.directory.path().join("told-promote").exists());

        store.driver.reconciler.observe().await;
        store.carry_out(request).await.unwrap();
    }
}

#[tokio::test]
async fn the_output_must_be_valid_and_bounded() {
    let mut talker = store("#!/bin/sh\nhead -c 100000 /dev/zero\n", "");
    let said = talker.fails(MEASURE).await;
    assert!(said.contains("printed more than 65536 bytes"), "{said}");
    let mut non_member = store("#!/bin/sh\necho colour=red\n", "");
    let said = non_member.fails(MEASURE).await;
    assert!(
        said.contains("\"colour\" is not one of the keys history, offset"),
        "{said}"
    );
    std::fs::remove_file(non_member.directory.path().join("store")).unwrap();
    let said = non_member.fails(MEASURE).await;
    assert!(said.contains("cannot start"), "{said}");
}

/// Waits until all processes listed in the file have exited.
async fn all_gone(path: &Path) {
    let until = Instant::now() + BOUND;
    let ids = loop {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        if text.lines().count() == 2 {
            break text;
        }
        assert!(Instant::now() < until, "{text:?}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    };
    for id in ids.lines() {
        let stat = PathBuf::from(format!("/proc/{id}/stat"));
        // A zombie counts as exited.
        while std::fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z ")) {
            assert!(Instant::now() < until, "process {id} is left");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

/// A script that starts a child, writes both process ids to a file, and hangs.
const HANGING: &str = "#!/bin/sh\ncd \"$(dirname \"$0\")\"\nsleep 600 &\n\
                       echo \"$$\n$!\" > ids\nwait\n";

#[tokio::test]
async fn a_program_that_times_out_is_killed_with_its_children() {
    let mut store = store(HANGING, "within = { measure = '300ms' }");
    let said = store.fails(MEASURE).await;
    assert!(said.contains("timed out after 300 ms"), "{said}");
    all_gone(&store.directory.path().join("ids")).await;
}

#[tokio::test]
async fn the_program_of_a_cancelled_request_is_killed() {
    let mut store = store(HANGING, "");
    let ids = store.directory.path().join("ids");
    {
        let mut promoting = Box::pin(store.carry_out(DETACH));
        let until = Instant::now() + BOUND;
        while std::fs::read_to_string(&ids).map_or(0, |text| text.lines().count()) < 2 {
            let early = tokio::time::timeout(Duration::from_millis(2), &mut promoting).await;
            assert!(early.is_err() && Instant::now() < until, "{early:?}");
        }
    }
    all_gone(&ids).await;
}

#[tokio::test]
async fn the_exit_of_the_named_process_is_reported() {
    let mut child = std::process::Command::new("sleep")
        .arg("600")
        .spawn()
        .unwrap();
    let text = format!("#!/bin/sh\necho role=writable\necho pid={}\n", child.id());
    let mut store = store(&text, "");
    let mut watch = store.driver.reconciler.presence().unwrap();
    assert_eq!(
        store.driver.reconciler.observe().await.presence,
        Presence::Running
    );
    assert_eq!(watch.changed().await, Presence::Running);
    child.kill().unwrap();
    child.wait().unwrap();
    let message = tokio::time::timeout(BOUND, watch.changed()).await;
    assert_eq!(message, Ok(Presence::Exited));
}

#[tokio::test]
async fn an_observation_is_refreshed_when_it_is_old_or_after_a_request() {
    let text = "#!/bin/sh\ncd \"$(dirname \"$0\")\"\necho x >> count\n\
                [ \"$1\" = observe ] && echo role=writable\nexit 0\n";
    let mut store = store(text, "observe_every = '1m'");
    let count = store.directory.path().join("count");
    let runs = || std::fs::read_to_string(&count).unwrap().lines().count();
    store.driver.reconciler.observe().await;
    store.driver.reconciler.observe().await;
    assert_eq!(runs(), 1);
    store.carry_out(primary(Aspect::Pause, None)).await.unwrap();
    store.driver.reconciler.observe().await;
    assert_eq!(runs(), 3);
}
