//! Git's objects, packs and packet lines. They are written by hand, because git refuses to make
//! many of the odd ones.

use std::collections::BTreeSet;
use std::fmt;
use std::io::Write as _;

use flate2::{Compression, write::ZlibEncoder};
use sha1::{Digest as _, Sha1};

/// The id of an object.
#[derive(Clone, Copy)]
pub struct Id(pub [u8; 20]);

/// Stands for a ref that does not exist.
pub const ZERO: Id = Id([0; 20]);
/// No object has this id.
pub const MISSING: Id = Id([0x11; 20]);

impl Id {
    pub fn of(kind: &str, data: &[u8]) -> Self {
        let hash = Sha1::new_with_prefix(format!("{kind} {}\0", data.len()));
        Self(hash.chain_update(data).finalize().into())
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// An entry of a tree. `label` is its mode, a space, and its name.
pub fn tree_entry(label: impl AsRef<[u8]>, id: Id) -> Vec<u8> {
    [label.as_ref(), b"\0", &id.0].concat()
}

/// An entry of a pack that claims to have `size` bytes. Only a delta has a `base`.
pub fn pack_entry(kind: &str, size: usize, base: Option<Id>, data: &[u8]) -> Vec<u8> {
    let code = match kind {
        "commit" => 1,
        "tree" => 2,
        "blob" => 3,
        "tag" => 4,
        "reserved" => 5,
        "delta" => 7,
        other => panic!("a pack has no {other}"),
    };
    let mut head = varint(((size >> 4) << 7) | (code << 4) | (size & 15));
    head.extend(base.iter().flat_map(|id| id.0));
    let mut entry = ZlibEncoder::new(head, Compression::fast());
    entry.write_all(data).expect("it writes to memory");
    entry.finish().expect("it writes to memory")
}

/// An entry of a pack that copies the first `length` bytes of `base`, and appends a plus sign.
pub fn delta(base: Id, length: usize) -> Vec<u8> {
    let [low, high, ..] = length.to_le_bytes();
    let (copy, append) = (vec![0xb0, low, high], vec![1, b'+']);
    let data = [varint(length), varint(length + 1), copy, append].concat();
    pack_entry("delta", data.len(), Some(base), &data)
}

fn varint(mut number: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number > 0x7f {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

pub fn pack(entries: &[Vec<u8>]) -> Vec<u8> {
    let mut pack = b"PACK\0\0\0\x02".to_vec();
    pack.extend((entries.len() as u32).to_be_bytes());
    pack.extend(entries.concat());
    pack.extend(Sha1::digest(&pack));
    pack
}

/// A request to `git receive-pack`.
#[derive(Default)]
pub struct Push {
    /// The commit at which the client's history is cut off.
    pub shallow: Option<Id>,
    /// Each is `OLD NEW NAME`.
    pub commands: Vec<Vec<u8>>,
    pub pack: Vec<u8>,
}

impl Push {
    pub fn request(&self, more_capabilities: &str) -> Vec<u8> {
        let mut lines = self.commands.clone();
        lines[0].extend(format!("\0report-status side-band-64k{more_capabilities}").bytes());
        let shallow = self.shallow.map(|id| format!("shallow {id}").into_bytes());
        let mut request = Vec::new();
        for line in shallow.into_iter().chain(lines) {
            request.extend(format!("{:04x}", line.len() + 4).bytes());
            request.extend(line);
        }
        [request.as_slice(), b"0000", &self.pack].concat()
    }
}

/// The packet lines at the start of `bytes`. A flush is an empty line.
fn lines(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = usize::from_str_radix(str::from_utf8(bytes.get(..4)?).ok()?, 16).ok()?;
        let (line, rest) = bytes.split_at_checked(length.max(4))?;
        bytes = rest;
        Some(&line[4..])
    })
}

/// The number of refs that the response to a push reports as changed.
pub fn accepted(response: &[u8]) -> usize {
    let report =
        Vec::from_iter(lines(response).filter_map(|line| line.strip_prefix(b"\x01"))).concat();
    // A server that offers no side band sends the report as it is.
    lines(&report)
        .chain(lines(response))
        .filter(|line| line.starts_with(b"ok "))
        .count()
}

/// Each is `ID NAME`, with escapes for odd bytes. `HEAD` and peeled tags are among them.
pub type Refs = BTreeSet<String>;

/// The refs that `git upload-pack` advertises.
pub fn refs(advertisement: &[u8]) -> Refs {
    lines(advertisement)
        .filter(|line| line.first().is_some_and(u8::is_ascii_hexdigit))
        .filter_map(|line| line.split(|byte| b"\0\n".contains(byte)).next())
        .map(|line| line.escape_ascii().to_string())
        .collect()
}
