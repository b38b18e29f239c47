//! What the guard uses of the server. A symbol that a version lacks would refuse every login there.

use std::ffi::{CStr, c_char, c_int, c_void};

use crate::settings::with_setting;

// The values of `XactEvent`, in `access/xact.h`.
pub(crate) const COMMITTED: c_int = 0;
pub(crate) const ABORTED: c_int = 2;
pub(crate) const PREPARED: c_int = 4;
pub(crate) const PRE_COMMIT: c_int = 5;
pub(crate) const PRE_PREPARE: c_int = 7;

/// `ProcessUtility_hook_type`, in `tcop/utility.h`.
pub(crate) type UtilityHook = unsafe extern "C" fn(
    *mut c_void,
    *const c_char,
    bool,
    c_int,
    *mut c_void,
    *mut c_void,
    *mut c_void,
    *mut c_void,
);

unsafe extern "C" {
    pub(crate) static mut ProcessUtility_hook: Option<UtilityHook>;
    /// The handler of `SIGINT` sets this.
    pub(crate) static mut QueryCancelPending: c_int;
    /// The handler of `SIGTERM` sets this.
    pub(crate) static mut ProcDiePending: c_int;
    /// While this is above 0, the server acts on neither flag.
    pub(crate) static mut InterruptHoldoffCount: u32;

    pub(crate) fn RegisterXactCallback(callback: extern "C" fn(c_int, *mut c_void), _: *mut c_void);
    pub(crate) fn ProcessInterrupts();
    pub(crate) fn CreateCommandTag(statement: *mut c_void) -> c_int;
    pub(crate) fn GetCommandTagName(tag: c_int) -> *const c_char;
    pub(crate) fn standard_ProcessUtility(
        statement: *mut c_void,
        text: *const c_char,
        is_read_only: bool,
        context: c_int,
        parameters: *mut c_void,
        environment: *mut c_void,
        destination: *mut c_void,
        completion: *mut c_void,
    );
    safe fn GetTopTransactionIdIfAny() -> u32;
    pub(crate) fn GetFlushRecPtr(timeline: *mut u32) -> u64;
    pub(crate) fn SyncRepWaitForLSN(position: u64, is_commit: bool);
}

/// Whether the present transaction has an id. Only then does its commit wait.
pub(crate) fn has_written() -> bool {
    GetTopTransactionIdIfAny() != 0
}

/// Whether the settings make a commit wait for standbys.
pub(crate) fn commits_wait() -> bool {
    let is_remote = |level: &CStr| level != c"off" && level != c"local";
    with_setting(c"synchronous_standby_names", |names| !names.is_empty())
        && with_setting(c"synchronous_commit", is_remote)
}
