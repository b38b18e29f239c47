//! The codec of the API: protobuf with small buffers.
//!
//! By default each stream takes 8 KiB in each direction. That is 240 MB for 10,000 sessions and
//! 10,000 watches.

use std::any::TypeId;
use std::marker::PhantomData;

use prost::Message;
use prost::bytes::Buf;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder};
use tonic_prost::ProstCodec;

/// The first size of a buffer. A larger message makes it grow.
const BUFFER_BYTES: usize = 512;
/// Messages that are ready together go into one write, up to this size.
const WRITE_BYTES: usize = 32 << 10;

pub(crate) struct Small<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Small<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> Codec for Small<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = <ProstCodec<T, U> as Codec>::Encoder;
    type Decoder = Bounded<<ProstCodec<T, U> as Codec>::Decoder>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<T, U>::raw_encoder(BufferSettings::new(BUFFER_BYTES, WRITE_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        Bounded(ProstCodec::<T, U>::raw_decoder(BufferSettings::new(
            BUFFER_BYTES,
            WRITE_BYTES,
        )))
    }
}

/// Refuses a request whose lists would take gigabytes. An empty element has two bytes on the wire,
/// but up to 1 KB in memory.
pub(crate) struct Bounded<D>(D);

/// The most elements in all lists of one request together, not counting the first of each list.
const REPEATS_MAX: usize = 200_000;
/// prost refuses messages that are nested deeper.
const DEPTH_MAX: u32 = 100;

impl<D: Decoder<Item: 'static, Error = Status>> Decoder for Bounded<D> {
    type Item = D::Item;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<D::Item>, Status> {
        // Other messages have small elements, or carry opaque bytes that may look like anything.
        let with_large_elements = [
            TypeId::of::<crate::v1::MemberMessage>(),
            TypeId::of::<crate::v1::ExecuteRequest>(),
        ];
        if bytes.remaining() > 2 * REPEATS_MAX
            && with_large_elements.contains(&TypeId::of::<D::Item>())
            && repeats(bytes.chunk(), DEPTH_MAX) > REPEATS_MAX
        {
            return Err(Status::invalid_argument(format!(
                "the lists in the request have more than {REPEATS_MAX} elements; send it in parts"
            )));
        }
        self.0.decode(bytes)
    }

    fn buffer_settings(&self) -> BufferSettings {
        self.0.buffer_settings()
    }
}

/// Counts the length-delimited fields whose number has already occurred in the same message, up to
/// the first malformed one.
fn repeats(mut message: &[u8], depth: u32) -> usize {
    let (mut seen, mut count) = (0_u64, 0);
    while let Ok((number, kind)) = decode_key(&mut message) {
        if kind != WireType::LengthDelimited {
            if skip_field(kind, number, &mut message, DecodeContext::default()).is_err() {
                break;
            }
            continue;
        }
        let length = decode_varint(&mut message)
            .ok()
            .and_then(|length| usize::try_from(length).ok());
        let Some(field) = length.and_then(|length| message.split_off(..length)) else {
            break;
        };
        let bit = 1 << (number % u64::BITS);
        count += usize::from(seen & bit != 0)
            + depth
                .checked_sub(1)
                .map_or(0, |depth| repeats(field, depth));
        seen |= bit;
    }
    count
}
