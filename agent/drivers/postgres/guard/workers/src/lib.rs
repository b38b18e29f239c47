//! Brings the commit guard into the workers of logical subscriptions.
//!
//! A worker ignores `session_preload_libraries`, and `shared_preload_libraries` needs a restart and
//! belongs to the operator. But each worker looks for `libpqwalreceiver` in `dynamic_library_path`.
//! So this library is installed under that name, and first loads the real one. Without its file,
//! the server finds the real one by itself.
#![expect(unsafe_code, reason = "PostgreSQL's interface is in C")]

#[path = "../../src/magic.rs"]
mod magic;
#[path = "../../src/settings.rs"]
mod settings;

use std::ffi::{c_char, c_void};
use std::ptr::null_mut;

unsafe extern "C" {
    fn load_file(name: *const c_char, restricts: bool);
    fn load_external_function(
        library: *const c_char,
        function: *const c_char,
        must_exist: bool,
        handle: *mut *mut c_void,
    ) -> Option<extern "C" fn()>;
    safe fn IsLogicalWorker() -> bool;
}

/// The server calls this once in each process that connects to another server.
#[unsafe(no_mangle)]
pub extern "C" fn _PG_init() {
    // SAFETY: the name is a constant. An error jumps through nothing that has a destructor.
    unsafe { load_file(c"$libdir/libpqwalreceiver".as_ptr(), false) };
    if !IsLogicalWorker() {
        return;
    }
    let (guard, function) = (c"tenure_guard", c"tenure_wait_for_standbys");
    // SAFETY: as above, and the guard's function has this type.
    let wait =
        unsafe { load_external_function(guard.as_ptr(), function.as_ptr(), true, null_mut()) };
    if let Some(wait) = wait {
        wait();
    }
}
