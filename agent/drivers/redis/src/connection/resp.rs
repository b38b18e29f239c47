//! Finds where the frames of RESP 2 and 3 end, without building their values.
//!
//! The proxy does this for every request and reply. The Redis library's parser allocates for each
//! value, and needs a whole frame in memory.

/// The bytes are not RESP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the reply is not in the Redis protocol")]
pub(crate) struct Malformed;

/// The place within a stream of frames.
#[derive(Debug, Default)]
pub(crate) struct Scanner {
    /// How many values of this frame have not ended.
    missing: u64,
    within: Within,
}

#[derive(Debug, Default, Clone, Copy)]
enum Within {
    #[default]
    Nothing,
    /// A value that ends with its line.
    Line,
    /// The length after this type byte.
    Length(u8, u64),
    /// A string of which this many bytes are left.
    Bytes(u64),
}

impl Scanner {
    pub(crate) fn is_between_frames(&self) -> bool {
        self.missing == 0
    }

    /// Returns how many of the bytes belong to the present frame.
    pub(crate) fn advance(&mut self, bytes: &[u8]) -> Result<usize, Malformed> {
        let mut at = 0;
        while let Some(&byte) = bytes.get(at) {
            at += 1;
            self.missing = self.missing.max(1);
            self.within = match (self.within, byte) {
                (Within::Nothing, b'$' | b'=' | b'!' | b'*' | b'~' | b'>' | b'%' | b'|') => {
                    Within::Length(byte, 0)
                }
                (Within::Nothing, b'+' | b'-' | b':' | b'_' | b'#' | b',' | b'(') => Within::Line,
                (Within::Line, b'\n') => Within::Nothing,
                // A negative length is a null.
                (Within::Line, _) | (Within::Length(_, 0), b'-') => Within::Line,
                (Within::Length(kind, length), b'0'..=b'9') if length < 1 << 32 => {
                    Within::Length(kind, length * 10 + u64::from(byte - b'0'))
                }
                (same @ Within::Length(..), b'\r') => same,
                (Within::Length(b'$' | b'=' | b'!', length), b'\n') => Within::Bytes(length + 2),
                (Within::Length(kind, length), b'\n') => {
                    self.missing = self.missing.saturating_add(match kind {
                        b'%' => length * 2,
                        // Attributes come before the value that they describe.
                        b'|' => length * 2 + 1,
                        _ => length,
                    });
                    Within::Nothing
                }
                (Within::Bytes(left), _) => {
                    let skipped = (left - 1).min((bytes.len() - at) as u64);
                    at += skipped as usize;
                    match left - 1 - skipped {
                        0 => Within::Nothing,
                        left => Within::Bytes(left),
                    }
                }
                (Within::Nothing | Within::Length(..), _) => return Err(Malformed),
            };
            if matches!(self.within, Within::Nothing) {
                self.missing -= 1;
                if self.missing == 0 {
                    break;
                }
            }
        }
        Ok(at)
    }
}

/// Takes the first frame off the bytes. None if it is incomplete or malformed.
pub(crate) fn take_frame<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut scanner = Scanner::default();
    let length = scanner
        .advance(bytes)
        .ok()
        .filter(|length| *length > 0 && scanner.is_between_frames())?;
    bytes.split_off(..length)
}

/// Takes a line such as `:3` or `$5` off the bytes, and returns its number.
pub(crate) fn take_number(bytes: &mut &[u8], kind: u8) -> Option<usize> {
    let rest = bytes.strip_prefix(&[kind])?;
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit());
    let (count, number) = digits.fold((0, 0_usize), |(count, number), digit| {
        (
            count + 1,
            number
                .saturating_mul(10)
                .saturating_add(usize::from(digit - b'0')),
        )
    });
    *bytes = rest[count..].strip_prefix(b"\r\n")?;
    Some(number)
}

/// The strings at the beginning of an array, as far as they are there.
pub(crate) fn strings(mut frame: &[u8]) -> impl Iterator<Item = &[u8]> {
    let count = take_number(&mut frame, b'*').or_else(|| take_number(&mut frame, b'>'));
    let next = move || {
        let length = take_number(&mut frame, b'$')?;
        let string = frame.split_off(..length)?;
        frame = frame.get(2..).unwrap_or_default();
        Some(string)
    };
    std::iter::from_fn(next).take(count.unwrap_or(0))
}

/// An array of strings.
pub(crate) fn encode(strings: &[&[u8]]) -> Vec<u8> {
    let mut frame = format!("*{}\r\n", strings.len()).into_bytes();
    for string in strings {
        frame.extend_from_slice(format!("${}\r\n", string.len()).as_bytes());
        frame.extend_from_slice(string);
        frame.extend_from_slice(b"\r\n");
    }
    frame
}
