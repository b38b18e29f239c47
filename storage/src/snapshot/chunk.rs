//! The format of a chunk.

use bytes::Bytes;

const VERSION: u8 = 1;
const HEAD: usize = 10;

/// What a chunk holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The log position of the rows, and their number.
    Meta,
    /// Rows.
    Rows,
    /// Nothing. This chunk ends the snapshot.
    End,
}

/// A chunk with a correct checksum.
#[derive(Debug)]
pub(crate) struct Chunk<'a> {
    pub(crate) kind: Kind,
    pub(crate) number: u32,
    pub(crate) body: &'a [u8],
}

pub(crate) fn encode(kind: Kind, number: u32, body: &[u8]) -> Bytes {
    let mut bytes = Vec::with_capacity(HEAD + body.len());
    bytes.push(VERSION);
    bytes.push(match kind {
        Kind::Meta => 1,
        Kind::Rows => 2,
        Kind::End => 3,
    });
    bytes.extend_from_slice(&number.to_le_bytes());
    let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes), body);
    bytes.extend_from_slice(&crc.to_le_bytes());
    bytes.extend_from_slice(body);
    bytes.into()
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Chunk<'_>, String> {
    let (head, body) = bytes
        .split_first_chunk::<HEAD>()
        .ok_or_else(|| format!("it has only {} bytes", bytes.len()))?;
    let [version, kind, n0, n1, n2, n3, c0, c1, c2, c3] = *head;
    if version != VERSION {
        return Err(format!(
            "it has format version {version}, and this program reads {VERSION}"
        ));
    }
    let stored = u32::from_le_bytes([c0, c1, c2, c3]);
    let found = crc32c::crc32c_append(crc32c::crc32c(&head[..6]), body);
    if stored != found {
        return Err(format!(
            "its checksum is wrong ({found:08x} instead of {stored:08x})"
        ));
    }
    let kind = match kind {
        1 => Kind::Meta,
        2 => Kind::Rows,
        3 => Kind::End,
        other => return Err(format!("unknown chunk kind {other}")),
    };
    Ok(Chunk {
        kind,
        number: u32::from_le_bytes([n0, n1, n2, n3]),
        body,
    })
}
