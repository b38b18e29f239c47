//! What the guard uses of the server. A symbol that a version lacks would refuse every login there.

use std::ffi::{CStr, c_char, c_int, c_void};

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

    pub(crate) fn RegisterXactCallback(callback: extern "C" fn(c_int, *mut c_void), _: *mut c_void);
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
    fn GetConfigOption(name: *const c_char, may_lack: bool, restricts: bool) -> *const c_char;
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

pub(crate) fn major_version() -> c_int {
    number(c"server_version_num") / 10_000
}

/// The value of a setting. 0 if it is no number.
pub(crate) fn number(name: &CStr) -> c_int {
    let parse = |text: &CStr| text.to_str().ok()?.parse().ok();
    with_setting(name, parse).unwrap_or(0)
}

fn with_setting<T>(name: &CStr, read: impl FnOnce(&CStr) -> T) -> T {
    // SAFETY: the result is null, or a text that lasts until the next call.
    unsafe {
        let value = GetConfigOption(name.as_ptr(), true, false);
        match value.is_null() {
            true => read(c""),
            false => read(CStr::from_ptr(value)),
        }
    }
}
