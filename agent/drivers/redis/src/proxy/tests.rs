//! Conversations with Redis, and what a session may repeat after each.

use std::sync::Arc;
use std::time::Duration;

use tenure_agent::driver::Interruption::{Refusal, Switchover};
use tenure_agent::driver::{Caching, Forward, Leftover, PrimaryId, Session, SessionActivity};

use super::session;
use crate::connection::resp::encode;

/// Commands are separated by semicolons.
fn requests(text: &str) -> Vec<u8> {
    let one = |command: &str| encode(&Vec::from_iter(command.split(' ').map(str::as_bytes)));
    text.split("; ")
        .filter(|command| !command.is_empty())
        .flat_map(one)
        .collect()
}

/// A slash ends a line.
fn replies(text: &str) -> Vec<u8> {
    let text = text.replace(
        "-RO",
        "-READONLY You can't write against a read only replica.",
    );
    text.replace('/', "\r\n").into_bytes()
}

fn after(sent: &str, delivered: &str, chunk: usize) -> Box<dyn Session> {
    let mut session = session::new(Arc::default());
    for part in requests(sent).chunks_mut(chunk) {
        assert_eq!(session.forward(part, Forward::All), part.len());
    }
    replies(delivered)
        .chunks(chunk)
        .for_each(|bytes| drop(session.deliver(bytes)));
    session
}

#[test]
fn only_what_has_had_no_effect_is_repeated() {
    const SUBSCRIBED: &str = "*3/$9/subscribe/$1/a/:1/";
    #[rustfmt::skip]
    let cases = [
        // sent, delivered, undelivered, cause, repeated
        ("get a; hgetall b", "$2/\r\n/%1/+a/~1/_/", "", Switchover, Some("")),
        ("incr a", "", "", Switchover, None),
        ("incr a", "", ":1/", Switchover, None),
        ("lpop a", "", "$-1/", Switchover, None),
        ("get a", "$3/a", "", Switchover, None),
        ("ping; brpop q 0", "+PONG/", "", Switchover, None),
        ("ping; brpop q 0", "+PONG/", "*-1/", Switchover, Some("brpop q 0")),
        ("blmove a b left left 0", "", "", Switchover, None),
        ("xreadgroup group g c block 0 streams s >", "", "", Switchover, None),
        // Behind a lone pop, the second request would wait in the proxy.
        ("ping; brpop q 0; brpop r 0", "+PONG/", "*-1/", Switchover, None),
        ("brpop q 0", "", "-UNBLOCKED force unblock/", Switchover, Some("brpop q 0")),
        ("module.command", "", "-UNBLOCKED force unblock/", Switchover, None),
        ("wait 1 0", "", "-UNBLOCKED force unblock/", Switchover, None),
        ("brpop q 0", "", "*2/$1/q/$3/job/", Switchover, None),
        ("brpop q 0", "", "*2/$1/q", Switchover, None),
        ("ping; brpop q 0; incr a", "+PONG/", "", Switchover, None),
        ("xread block 0 streams s $", "", "*-1/", Switchover, None),
        ("watch a", "+OK/", "", Switchover, None),
        ("watch a; exec", "+OK/-ERR EXEC without MULTI/", "", Switchover, None),
        ("watch a; multi; exec", "+OK/+OK/*0/", "", Switchover, Some("")),
        ("multi; select 1; exec", "+OK/+QUEUED/*1/+OK/", "", Switchover, None),
        ("scan 0", "*2/$1/7/*0/", "", Switchover, Some("")),
        ("himport prepare a b", "+OK/", "", Switchover, None),
        ("later.command; incr a", "+OK/", "-RO/", Refusal, None),
        ("misspelt", "-ERR unknown command/", "", Switchover, Some("")),
        ("json.get a; hpexpiretime a", "_/:1/", "", Switchover, Some("")),
        ("bzmove a b min 0 count 2", "", "*-1/", Switchover, Some("bzmove a b min 0 count 2")),
        ("evalsha abc 0", ":1/", "", Switchover, None),
        ("evalsha abc 0", "-NOSCRIPT/", "", Switchover, Some("")),
        ("multi; scan 0; exec; scan 0", "+OK/+QUEUED/*1/*2/$1/7/*0/*2/$1/0/*0/", "", Switchover, None),
        ("client tracking on", "+OK/", "", Switchover, None),
        ("client unknown", "-ERR/", "", Switchover, Some("")),
        ("subscribe a b", SUBSCRIBED, "", Switchover, None),
        ("subscribe a", &format!("{SUBSCRIBED}*3/$7/message/$1/a/$0//"), "", Switchover, None),
        ("subscribe a; unsubscribe", &format!("{SUBSCRIBED}*3/$11/unsubscribe/$1/a/:0/"), "", Switchover, Some("")),
        ("psubscribe a", "*3/$10/psubscribe/$1/a/:1/*4/$8/pmessage/$1/a/$1/a/$0//", "", Switchover, None),
        ("eval call(ARGV[1])call('incr') 0 publish", "", "-RO/", Refusal, None),
        ("script load harmless; evalsha another 0", "$1/a/", "-RO/", Refusal, None),
        ("fcall f 0", "", "-RO/", Refusal, None),
        ("subscribe a", SUBSCRIBED, "*3/$7/message/$1/a/$0//", Switchover, None),
        ("incr a", "", "-RO/", Refusal, Some("incr a")),
        ("incr a; incr b", "", "-RO/", Refusal, None),
        ("incr a; incr b", "", "-RO/:1/", Refusal, None),
        ("incr a; brpop q 0", "", "-RO/", Refusal, None),
        ("multi; get a; incr a; exec", "", "+OK/+QUEUED/-RO/-EXECABORT x/", Refusal, Some("multi; get a; incr a; exec")),
        ("multi; incr a", "+OK/", "-RO/", Refusal, None),
        ("multi; incr a", "", "+OK/+QUEUED/", Refusal, None),
    ];
    for (sent, delivered, undelivered, cause, repeated) in cases {
        for chunk in [1, 2, 7, 1_000] {
            let found = after(sent, delivered, chunk).rewind(&replies(undelivered), cause);
            assert_eq!(
                found,
                repeated.map(requests),
                "{sent}, {undelivered}, in chunks of {chunk}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocked_request_keeps_its_deadline() {
    for (sent, repeated) in [
        ("blmove a b left right 405", "blmove a b left right 5.000"),
        (
            "blmovem a b left right 405 count 2",
            "blmovem a b left right 5.000 count 2",
        ),
        ("blmpop 2 1 q left", "blmpop 0.010 1 q left"),
        (
            "xread block 401000 streams s 7",
            "xread block 1000 streams s 7",
        ),
    ] {
        let mut session = after(sent, "", 1_000);
        tokio::time::advance(Duration::from_secs(400)).await;
        let found = session.rewind(&replies("*-1/"), Switchover);
        assert_eq!(found, Some(requests(repeated)));
    }
}

#[test]
fn a_cursor_names_its_primary_to_every_proxy() {
    // 17 with the mark of the primary 1.
    const CURSOR: &str = "34359738385";
    let (marked, spoiled) = (format!("*2/$11/{CURSOR}/*0/"), "3435973838x");
    #[rustfmt::skip]
    let steps = [
        // primary, sent, forwarded, replied, delivered
        (1, "get a; scan 0; get b", "get a; scan 0; get b", "_/*2/$2/17/*0/:1/", &*format!("_/{marked}:1/")),
        (1, "lrange a 0 1", "lrange a 0 1", "*2/$2/17/$1/a/", "*2/$2/17/$1/a/"),
        (1, "hscan a C", "hscan a C", "*2/$1/0/*0/", "*2/$1/0/*0/"),
        (1, "phscan a b 0; bless scan 0", "phscan a b 0; bless scan 0", "*2/$2/17/*0/*2/$2/17/*0/", &marked.repeat(2)),
        (2, "scan C count 5; get C", "scan S count 5; get C", "-ERR/_/", "-ERR/_/"),
        (2, "ZSCAN C C; phscan a b C", "ZSCAN C S; phscan a b S", "", ""),
        // It may be from a script, or from a client that has asked Redis itself.
        (2, "scan 17", "scan 17", "", ""),
    ];
    let with_cursors = |text: &str| {
        text.replace(" C", &format!(" {CURSOR}"))
            .replace(" S", &format!(" {spoiled}"))
    };
    for (primary, sent, forwarded, replied, delivered) in steps {
        for chunk in [1, 2, 7, 1_000] {
            let (mut session, mut bytes) =
                (session::new(Arc::default()), requests(&with_cursors(sent)));
            session.attach(PrimaryId(primary));
            for part in bytes.chunks_mut(chunk) {
                session.forward(part, Forward::All);
            }
            assert_eq!(
                bytes,
                requests(&with_cursors(forwarded)),
                "{sent}, in chunks of {chunk}"
            );
            let deliver = |part: &[u8]| session.deliver(part).unwrap_or(part.to_vec());
            let found = Vec::from_iter(replies(replied).chunks(chunk).flat_map(deliver));
            assert_eq!(found, replies(delivered), "{sent}, in chunks of {chunk}");
        }
    }
}

#[test]
fn a_script_of_one_connection_keeps_the_others() {
    // The SHA-1 of "abc".
    const HASH: &str = "A9993E364706816ABA3E25717850C26C9CD0D89D";
    let scripts = Arc::default();
    let is_kept = |sent: &str| {
        let mut session = session::new(Arc::clone(&scripts));
        session.forward(&mut requests(sent), Forward::All);
        session.deliver(&replies(":1/"));
        session.rewind(&[], Switchover).is_some()
    };
    let call = format!("evalsha {HASH} 0");
    assert!(!is_kept(&call));
    assert!(is_kept("script load abc") && is_kept(&call));
    for number in 0..1_000 {
        assert!(is_kept(&format!("eval {number} 0")));
    }
    assert!(is_kept(&call));
    assert!(is_kept("script flush") && !is_kept(&call));
}

#[test]
fn a_cache_is_known_even_if_its_session_is_not_followed() {
    #[rustfmt::skip]
    let cases = [
        // sent, delivered, sent next
        ("get tracking; subscribe a", "_/", "", Caching::No),
        ("hello 3; CLIENT TRACKING on", "%0/+OK/", "get a", Caching::Yes),
        ("client id", ":4/", "get a", Caching::Unknown),
        ("client id", ":4/", "subscribe __redis__:invalidate", Caching::Yes),
        ("wait 1 0", ":1/", "client tracking on redirect 4", Caching::Yes),
    ];
    for (sent, delivered, next, caching) in cases {
        let mut session = after(sent, delivered, 1_000);
        session.forward(&mut requests(next), Forward::All);
        assert_eq!(session.caching(), caching, "{sent}; {next}");
    }
}

#[test]
fn no_job_that_a_worker_leaves_behind_is_overlooked() {
    const JOB: &str = "*2/$1/q/$3/job/";
    #[rustfmt::skip]
    let cases = [
        ("blpop q 0", "", JOB, Leftover::Job),
        ("blpop q 0", "", "*2/$1/q/$3/j", Leftover::Incomplete),
        ("blpop q 1", "", "*-1/", Leftover::Nothing),
        ("lrange q 0 1", "", JOB, Leftover::Nothing),
        ("blmove q r left left 0", "", "$3/job/", Leftover::Nothing),
        ("bzpopmin q 0", "", "*3/$1/q/$3/job/$1/1/", Leftover::Irreversible),
        // The proxy would take a message for a job, or for a refusal of the push.
        ("subscribe a; blpop q 0", ">3/$9/subscribe/$1/a/:1/", JOB, Leftover::Irreversible),
    ];
    for (sent, delivered, undelivered, leftover) in cases {
        let found = after(sent, delivered, 1_000).leftover(&replies(undelivered));
        assert_eq!(found, leftover, "{sent}, {undelivered}");
    }
}

#[test]
fn a_request_behind_a_blocked_pop_waits_and_hides_no_job() {
    let (mut session, job) = (after("brpop q 0", "", 1_000), replies("*2/$1/q/$3/job/"));
    let mut quit = requests("quit");
    assert_eq!(session.forward(&mut quit, Forward::All), 0);
    assert_eq!(session.leftover(&job), Leftover::Job);
    session.deliver(&job);
    assert_eq!(session.forward(&mut quit, Forward::All), quit.len());
}

#[test]
fn a_transaction_is_finished_before_requests_are_held() {
    let mut session = after("watch a", "+OK/", 1_000);
    assert_eq!(session.activity(), SessionActivity::Busy);
    let forwarded = session.forward(
        &mut requests("multi; incr a; exec; incr b"),
        Forward::Unfinished,
    );
    assert_eq!(forwarded, requests("multi; incr a; exec").len());
}

#[test]
fn a_large_request_is_followed_but_not_repeated() {
    let mut session = after(&format!("set a {}", "x".repeat(1 << 20)), "", 100_000);
    assert_eq!(session.rewind(&replies("-RO/"), Refusal), None);
    session.deliver(&replies("+OK/"));
    assert_eq!(session.rewind(&[], Switchover), Some(Vec::new()));
}

#[test]
fn garbage_passes_and_ends_no_process() {
    let sent =
        requests("auth a; hscan a 7; subscribe a b; unsubscribe; eval x 0; multi; exec; brpop q 1");
    let answered = replies("+OK/*2/$1/9/*0/>3/$9/subscribe/$1/a/:1/*0/*0/*0/|1/+a/+b/:1/+OK/*0/");
    for at in 0..sent.len() + answered.len() {
        for byte in *b"\0\r\n*$-09" {
            let mut both = [sent.as_slice(), &answered].concat();
            both[at] = byte;
            let (mut session, (sent, answered)) =
                (session::new(Arc::default()), both.split_at_mut(sent.len()));
            assert_eq!(session.forward(sent, Forward::All), sent.len());
            session.deliver(answered);
            drop((session.leftover(answered), session.rewind(&[], Switchover)));
        }
    }
}
