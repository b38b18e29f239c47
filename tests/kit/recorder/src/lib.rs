//! A library for `LD_PRELOAD` that traces a program's file operations below one directory. The
//! trace has, in one order, every operation that affects the directory's state after a power cut.
//!
//! - `TENURE_RECORDER_DIRECTORY` names the directory: an absolute path without symbolic links.
//! - `TENURE_RECORDER_TRACE` names the trace file.
//! - `TENURE_RECORDER_MARKS` names a file whose writes become marks in the trace. So the trace
//!   shows whether "entry 7 was acknowledged" came after the sync that it needs.
//! - `TENURE_RECORDER_SYNC_MICROS` sets the minimum time of a sync. Otherwise an acknowledgement
//!   that does not wait for its sync could come after it by luck.
//! - `TENURE_RECORDER_KILL_AFTER` kills the process after this many records. Unsynced writes then
//!   stay in the page cache: the next process sees them, but a power cut loses them.
//!
//! The recorder sees only calls through the C library. To detect a missed call, a test must compare
//! the real directory with the result of replaying the trace.

// Overriding the C library and making system calls needs `unsafe`. Only tests load this library.
#![allow(unsafe_code)]

mod contents;
mod names;
// The image builder includes this file too, and does the decoding.
#[allow(dead_code)]
mod record;
mod system;
mod trace;
mod watch;
