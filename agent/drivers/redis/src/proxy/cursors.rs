//! Marks each cursor of `SCAN` and its relatives with the primary that has issued it.
//!
//! Each Redis process orders its keys differently, and takes any number for a cursor. So a cursor
//! of a former primary makes a scan skip keys, without an error. A reset of the connection is not
//! enough against that: the client sends the cursor again, perhaps to another proxy.
//!
//! The mark is in high bits, which Redis ignores, because it uses only as many as its table needs.
//! So a marked cursor also works in a script, and past the proxy.

use tenure_agent::driver::PrimaryId;

use super::request::cursor_of;
use crate::connection::resp::strings;

/// No table has this many bits of buckets.
const CURSOR_BITS: u32 = 34;
/// A marked cursor stays below 2^53, so that JavaScript's numbers keep it.
const MARKS: u64 = (1 << (53 - CURSOR_BITS)) - 1;
/// The lines of a reply up to the end of its cursor: the array, the length, and the digits.
const HEAD_LINES: usize = 3;
const HEAD_BYTES_MAX: usize = 32;

/// Never 0, which is the mark of a cursor that has passed no proxy.
fn mark_of(primary: PrimaryId) -> u64 {
    1 + primary.0 % MARKS
}

fn number(digits: &[u8]) -> Option<u64> {
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Makes Redis itself reply "ERR invalid cursor" to the cursor of another primary, in the order of
/// the pipeline. `unsent` is the end of `request`, which may be incomplete.
pub(super) fn spoil_if_stale(primary: PrimaryId, request: &[u8], unsent: &mut [u8]) {
    let Some(cursor) = cursor_of(request) else {
        return;
    };
    let mark = number(cursor).map_or(0, |cursor| cursor >> CURSOR_BITS);
    let last_digit = cursor
        .last()
        .and_then(|digit| request.element_offset(digit));
    if let Some(at) = last_digit.and_then(|at| at.checked_sub(request.len() - unsent.len()))
        && ![0, mark_of(primary)].contains(&mark)
    {
        unsent[at] = b'x';
    }
}

/// Marks the cursor in one reply, which may arrive in any parts.
#[derive(Default)]
pub(super) struct Marker {
    /// The beginning of the reply, while that ends before its cursor does.
    withheld: Vec<u8>,
    is_done: bool,
}

impl Marker {
    /// Takes the next part of the reply, and adds what the client may get to `output`.
    pub(super) fn pass(&mut self, primary: PrimaryId, mut part: &[u8], output: &mut Vec<u8>) {
        while !self.is_done
            && let Some(byte) = part.split_off_first()
        {
            self.withheld.push(*byte);
            let head = &self.withheld;
            let lines = head.iter().filter(|byte| **byte == b'\n').count();
            let is_other = !b"*2\r\n$".starts_with(&head[..head.len().min(5)]);
            self.is_done = is_other || lines == HEAD_LINES || head.len() > HEAD_BYTES_MAX;
            if self.is_done {
                output.extend(
                    marked(primary, head)
                        .as_ref()
                        .map_or(&head[..], String::as_bytes),
                );
            }
        }
        output.extend_from_slice(part);
    }
}

/// None unless this is the head of a scan that goes on.
fn marked(primary: PrimaryId, head: &[u8]) -> Option<String> {
    let cursor = number(strings(head).next()?)?;
    (1..1 << CURSOR_BITS).contains(&cursor).then(|| {
        let digits = (mark_of(primary) << CURSOR_BITS | cursor).to_string();
        format!("*2\r\n${}\r\n{digits}\r\n", digits.len())
    })
}
