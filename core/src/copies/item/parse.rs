//! Checks the names and the checksums that callers give.

use super::{CHECKSUM_BYTES_MAX, Checksum, ITEM_NAME_BYTES_MAX, ItemName};
use crate::copies::{CopiesRefusal, NameFault};

impl std::str::FromStr for ItemName {
    type Err = <Self as TryFrom<String>>::Error;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::new(text)
    }
}

impl TryFrom<String> for ItemName {
    type Error = CopiesRefusal;

    fn try_from(text: String) -> Result<Self, CopiesRefusal> {
        Self::new(&text)
    }
}

impl ItemName {
    /// Checks that a text is a valid item name.
    ///
    /// # Errors
    /// [`CopiesRefusal::BadName`] says which rule was broken; a retry cannot help.
    pub fn new(text: &str) -> Result<Self, CopiesRefusal> {
        let fault = if text.is_empty() {
            Some(NameFault::Empty)
        } else if text.len() > ITEM_NAME_BYTES_MAX {
            Some(NameFault::TooLong(text.len()))
        } else {
            let control = text.char_indices().find(|(_, c)| c.is_control());
            control.map(|(at, _)| NameFault::Control(at))
        };
        match fault {
            Some(fault) => Err(CopiesRefusal::BadName(fault)),
            None => Ok(Self(text.into())),
        }
    }
}

impl Checksum {
    /// Takes a checksum of 1 to [`CHECKSUM_BYTES_MAX`] bytes.
    ///
    /// # Errors
    /// [`CopiesRefusal::ChecksumLength`] when it is empty or longer; a retry cannot help.
    pub fn new(given: &[u8]) -> Result<Self, CopiesRefusal> {
        let wrong = CopiesRefusal::ChecksumLength {
            given: given.len(),
            expected: CHECKSUM_BYTES_MAX,
        };
        let length = u8::try_from(given.len()).map_err(|_| wrong.clone())?;
        let mut bytes = [0; CHECKSUM_BYTES_MAX];
        match bytes.get_mut(..given.len()) {
            Some(room) if length > 0 => room.copy_from_slice(given),
            Some(_) | None => return Err(wrong),
        }
        Ok(Self { length, bytes })
    }
}
