//! Reads the server's settings. The library for the workers has this file too.

use std::ffi::{CStr, c_char, c_int};

unsafe extern "C" {
    fn GetConfigOption(name: *const c_char, may_lack: bool, restricts: bool) -> *const c_char;
}

pub(crate) fn major_version() -> c_int {
    number(c"server_version_num") / 10_000
}

/// The value of a setting. 0 if it is no number.
pub(crate) fn number(name: &CStr) -> c_int {
    let parse = |text: &CStr| text.to_str().ok()?.parse().ok();
    with_setting(name, parse).unwrap_or(0)
}

pub(crate) fn with_setting<T>(name: &CStr, read: impl FnOnce(&CStr) -> T) -> T {
    // SAFETY: the result is null, or a text that lasts until the next call.
    unsafe {
        let value = GetConfigOption(name.as_ptr(), true, false);
        match value.is_null() {
            true => read(c""),
            false => read(CStr::from_ptr(value)),
        }
    }
}
