//! The stored form of the values that cannot derive it.
//!
//! Commands and records derive `Encode` and `Decode`. Their numbers, `#[n(..)]`, are the format of
//! log, image and snapshot. Never change or reuse a number. A stored type must not contain itself,
//! or garbage could overflow the decoder's stack. `#[rustfmt::skip]` keeps each number on the line
//! of its field.

/// Stores a type as the plain value that `$plain` returns. A derived decoder would accept invalid
/// values, so this one calls the type's `new`.
macro_rules! validated {
    ($name:ident, $plain:ident, $write:ident, $read:ident) => {
        impl<C> minicbor::Encode<C> for $name {
            fn encode<W: minicbor::encode::Write>(
                &self,
                encoder: &mut minicbor::Encoder<W>,
                _: &mut C,
            ) -> Result<(), minicbor::encode::Error<W::Error>> {
                encoder.$write(self.$plain())?.ok()
            }
        }

        impl<C> minicbor::Decode<'_, C> for $name {
            fn decode(
                decoder: &mut minicbor::Decoder<'_>,
                _: &mut C,
            ) -> Result<Self, minicbor::decode::Error> {
                Self::new(decoder.$read()?).map_err(|why| {
                    let what = stringify!($name);
                    minicbor::decode::Error::message(format!("invalid {what}: {why}"))
                })
            }
        }
    };
    ($text:ident) => {
        $crate::values::stored::validated!($text, as_str, str, str);
    };
}

pub(crate) use validated;

/// The id of a data directory, as 16 bytes. The integers of CBOR have only 64 bits.
pub(crate) mod directory_id {
    use minicbor::bytes;
    use minicbor::decode::{self, Decoder};
    use minicbor::encode::{self, Encoder};

    pub(crate) fn encode<C, W: encode::Write>(
        id: &u128,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        bytes::encode(&id.to_be_bytes(), encoder, context)
    }

    pub(crate) fn decode<C>(
        decoder: &mut Decoder<'_>,
        context: &mut C,
    ) -> Result<u128, decode::Error> {
        bytes::decode(decoder, context).map(u128::from_be_bytes)
    }
}

/// The id of a data directory, or none.
pub(crate) mod optional_directory_id {
    use minicbor::bytes;
    use minicbor::decode::{self, Decoder};
    use minicbor::encode::{self, Encoder};

    pub(crate) fn encode<C, W: encode::Write>(
        id: &Option<u128>,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        bytes::encode(&id.map(u128::to_be_bytes), encoder, context)
    }

    pub(crate) fn decode<C>(
        decoder: &mut Decoder<'_>,
        context: &mut C,
    ) -> Result<Option<u128>, decode::Error> {
        let id: Option<[u8; 16]> = bytes::decode(decoder, context)?;
        Ok(id.map(u128::from_be_bytes))
    }
}

/// How many bytes a value takes when it is stored.
pub(crate) fn bytes(value: impl minicbor::Encode<()>) -> usize {
    struct Counter(usize);

    impl minicbor::encode::Write for Counter {
        type Error = std::convert::Infallible;

        fn write_all(&mut self, bytes: &[u8]) -> Result<(), Self::Error> {
            self.0 = self.0.saturating_add(bytes.len());
            Ok(())
        }
    }

    let mut counter = Counter(0);
    minicbor::encode(value, &mut counter).map_or(0, |()| counter.0)
}
