//! The commit guard: a library in each session of PostgreSQL, with which no commit succeeds before
//! the standbys have it.
//!
//! PostgreSQL ends a commit's wait for its standbys when the session is cancelled or terminated. It
//! then shows the rows to everybody, and reports success. Both orders are signals, so the guard
//! holds them back from just before a commit that has written until its end. Whether a commit waits
//! at all is still up to `synchronous_commit`.
//!
//! One file serves all versions, because it knows the layout of no structure but the one in
//! `magic.rs`. The server's errors jump through the functions here, so they must own nothing that
//! has a destructor.
#![expect(unsafe_code, reason = "PostgreSQL's interface is in C")]

mod magic;
mod server;
mod settings;
mod signals;
mod termination;

use std::ffi::{CStr, c_char, c_int, c_void};
use std::ptr::null_mut;
use std::sync::OnceLock;

use server::UtilityHook;

/// The major versions on which the guard was tried. It does nothing on any other.
const VERSIONS: std::ops::RangeInclusive<c_int> = 15..=19;

/// The hook of the library that was loaded before this one.
static NEXT_HOOK: OnceLock<UtilityHook> = OnceLock::new();

/// The server calls this once in each session.
#[unsafe(no_mangle)]
pub extern "C" fn _PG_init() {
    if !VERSIONS.contains(&settings::major_version()) {
        return;
    }
    // SAFETY: a session has one thread, and both functions have the types that the server expects.
    unsafe {
        let earlier = server::ProcessUtility_hook;
        NEXT_HOOK.get_or_init(|| earlier.unwrap_or(server::standard_ProcessUtility));
        server::ProcessUtility_hook = Some(before_utility);
        server::RegisterXactCallback(on_transaction_event, null_mut());
    }
}

/// Waits until the standbys have all of the server's WAL. A subscription's worker begins by
/// confirming to its publisher what its predecessor has committed, and that one may have been ended
/// in its wait, such as by a crash of the server.
#[unsafe(no_mangle)]
pub extern "C" fn tenure_wait_for_standbys() {
    if !VERSIONS.contains(&settings::major_version()) {
        return;
    }
    // SAFETY: workers run only on a primary, and the server's own commits wait in the same way.
    signals::without_cancel(|| unsafe {
        server::InterruptHoldoffCount += 1;
        server::SyncRepWaitForLSN(server::GetFlushRecPtr(null_mut()), false);
        server::InterruptHoldoffCount -= 1;
    });
}

extern "C" fn on_transaction_event(event: c_int, _: *mut c_void) {
    match event {
        server::PRE_COMMIT | server::PRE_PREPARE if server::has_written() => signals::hold(),
        server::COMMITTED | server::PREPARED | server::ABORTED => signals::release(),
        _ => {}
    }
}

/// The end of a prepared transaction waits inside its statement, and has no event before that. The
/// end of that statement's own transaction releases the signals.
unsafe extern "C" fn before_utility(
    statement: *mut c_void,
    text: *const c_char,
    is_read_only: bool,
    context: c_int,
    parameters: *mut c_void,
    environment: *mut c_void,
    destination: *mut c_void,
    completion: *mut c_void,
) {
    // SAFETY: the server passes a planned statement, and the names of its tags are constants.
    let tag = unsafe {
        let tag = server::CreateCommandTag(statement);
        CStr::from_ptr(server::GetCommandTagName(tag))
    };
    if tag == c"COMMIT PREPARED" || tag == c"ROLLBACK PREPARED" {
        signals::hold();
    }
    let next = NEXT_HOOK.get().copied();
    let next = next.unwrap_or(server::standard_ProcessUtility);
    // SAFETY: the arguments are the server's own.
    unsafe {
        next(
            statement,
            text,
            is_read_only,
            context,
            parameters,
            environment,
            destination,
            completion,
        );
    }
}
