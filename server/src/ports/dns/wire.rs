//! Turns the bytes of a query into the bytes of its reply, with EDNS and truncation.

use simple_dns::rdata::OPT;
use simple_dns::{OPCODE, Packet, PacketFlag, Question, RCODE, header_buffer};

const HEADER_BYTES: usize = 12;
const UDP_BYTES_PLAIN: u16 = 512;
/// The maximum size of a reply over UDP. Larger datagrams may be fragmented.
const UDP_BYTES_MAX: u16 = 1_232;

/// Lets `answer` fill the reply to a valid query. None for bytes that get no reply.
pub(super) fn reply(
    bytes: &[u8],
    over_tcp: bool,
    answer: impl for<'a> FnOnce(&Question<'a>, &mut Packet<'a>) -> RCODE,
) -> Option<(Vec<u8>, RCODE)> {
    let (header, body) = bytes.split_first_chunk::<HEADER_BYTES>()?;
    // A reply to a response could start an endless exchange.
    if header_buffer::has_flags(header, PacketFlag::RESPONSE).ok()? {
        return None;
    }
    let mut reply = Packet::new_reply(header_buffer::id(header).ok()?);
    *reply.opcode_mut() = header_buffer::opcode(header).ok()?;
    let mut udp = UDP_BYTES_PLAIN;
    let code = match is_plain(header, body).then(|| Packet::parse(bytes)) {
        _ if reply.opcode() != OPCODE::StandardQuery => RCODE::NotImplemented,
        None | Some(Err(_)) => RCODE::FormatError,
        Some(Ok(query)) => {
            if let Some(edns) = query.opt() {
                udp = edns.udp_packet_size.clamp(UDP_BYTES_PLAIN, UDP_BYTES_MAX);
                *reply.opt_mut() = Some(OPT {
                    opt_codes: Vec::new(),
                    udp_packet_size: UDP_BYTES_MAX,
                    version: 0,
                    flags: 0,
                });
            }
            if query.has_flags(PacketFlag::RECURSION_DESIRED) {
                reply.set_flags(PacketFlag::RECURSION_DESIRED);
            }
            reply.questions.clone_from(&query.questions);
            answer(query.questions.first()?, &mut reply)
        }
    };
    *reply.rcode_mut() = code;
    Some((fit(reply, if over_tcp { u16::MAX } else { udp })?, code))
}

/// Whether the message has one question without a pointer, and nothing else but EDNS. A loop or a
/// panic in a parser would stop the server. So anonymous clients reach only this small part of the
/// library.
fn is_plain(header: &[u8; HEADER_BYTES], mut body: &[u8]) -> bool {
    while let [length @ 1..64, rest @ ..] = body {
        body = rest.get(usize::from(*length)..).unwrap_or_default();
    }
    // The four counts. Then the end of the name, its type and class, and the empty name and the
    // type of EDNS.
    matches!(
        (header, body),
        ([.., 0, 1, 0, 0, 0, 0, 0, 0], [0, _, _, _, _, ..])
            | ([.., 0, 1, 0, 0, 0, 0, 0, 1], [0, _, _, _, _, 0, 0, 41, ..])
    )
}

/// Drops the additional records of a reply that is too long. If that is not enough, tells the
/// client to use TCP.
fn fit(mut reply: Packet<'_>, most: u16) -> Option<Vec<u8>> {
    let encode = |reply: &Packet<'_>| {
        reply
            .build_bytes_vec_compressed()
            .ok()
            .filter(|bytes| bytes.len() <= usize::from(most))
    };
    encode(&reply)
        .or_else(|| {
            reply.additional_records.clear();
            encode(&reply)
        })
        .or_else(|| {
            reply.answers.clear();
            reply.name_servers.clear();
            reply.set_flags(PacketFlag::TRUNCATION);
            encode(&reply)
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tenure_garble::{frugally, garbled};

    const QUERY: &[u8] =
        b"\0\x07\x01\0\0\x01\0\0\0\0\0\x01\x02dB\x06tenure\0\0\x21\0\x01\0\0\x29\x10\0\0\0\0\0\0\0";

    fn refuse(bytes: &[u8]) -> Option<(Vec<u8>, RCODE)> {
        reply(bytes, false, |_, _| RCODE::Refused)
    }

    #[test]
    fn a_name_that_points_to_itself_is_a_format_error() {
        assert_eq!(refuse(QUERY).unwrap().1, RCODE::Refused);
        let endless = b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\xc0\x0c\0\x01\0\x01";
        assert_eq!(refuse(endless).unwrap().1, RCODE::FormatError);
    }

    proptest! {
        #[test]
        fn garbage_is_not_amplified_and_starts_no_exchange(bytes in garbled(Just(QUERY.to_vec()).boxed())) {
            if let Some((reply, _)) = frugally(bytes.len(), || refuse(&bytes)) {
                prop_assert!(reply.len() <= bytes.len());
                prop_assert!(refuse(&reply).is_none());
            }
        }
    }
}
