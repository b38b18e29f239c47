//! The stored form of a batch. Deeply nested batches would overflow the stack of the encoder and
//! the decoder. So a batch inside a batch is stored without its content. `apply` rejects it
//! whatever it holds.

use super::Command;
use minicbor::decode::{self, Decoder};
use minicbor::encode::{self, Encoder};

/// The number of [`Command::Batch`].
const BATCH: i64 = 32;

pub(super) fn encode<C, W: encode::Write>(
    commands: &[Command],
    encoder: &mut Encoder<W>,
    context: &mut C,
) -> Result<(), encode::Error<W::Error>> {
    let empty = Command::Batch(Vec::new());
    encoder.array(commands.len() as u64)?;
    for command in commands {
        let nested = matches!(command, Command::Batch(_));
        encoder.encode_with(if nested { &empty } else { command }, context)?;
    }
    Ok(())
}

pub(super) fn decode<C>(
    decoder: &mut Decoder<'_>,
    context: &mut C,
) -> Result<Vec<Command>, decode::Error> {
    let endless = || decode::Error::message("a batch has no length");
    // The length may be garbage, so no memory is reserved for it.
    let mut commands = Vec::new();
    for _ in 0..decoder.array()?.ok_or_else(endless)? {
        let mut ahead = decoder.clone();
        ahead.array()?;
        if ahead.i64()? == BATCH {
            decoder.skip()?;
            commands.push(Command::Batch(Vec::new()));
        } else {
            commands.push(decoder.decode_with(context)?);
        }
    }
    Ok(commands)
}
