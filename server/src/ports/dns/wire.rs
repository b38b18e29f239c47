//! Turns the bytes of a query into the bytes of its reply, with EDNS and truncation.

use simple_dns::rdata::OPT;
use simple_dns::{OPCODE, Packet, PacketFlag, Question, RCODE, header_buffer};

const HEADER_BYTES: usize = 12;
const UDP_BYTES_PLAIN: u16 = 512;
/// HAProxy does not repeat a truncated query over TCP, so this has room for some 250 peers. A
/// larger reply would multiply the traffic of a query with a false sender even more.
const UDP_BYTES_MAX: u16 = 16_384;
/// The size of query that the server accepts.
const UDP_BYTES_OFFERED: u16 = 1_232;
/// RFC 3225: the reply repeats this flag of EDNS.
const DNSSEC_OK: u16 = 1 << 15;
/// No record is shorter, even with a compressed name.
const RECORD_BYTES_MIN: usize = 14;

/// Lets `answer` fill the reply to a valid query, with at most the given number of answers. None
/// for bytes that get no reply.
pub(super) fn reply(
    bytes: &[u8],
    over_tcp: bool,
    answer: impl for<'a> FnOnce(&Question<'a>, usize, &mut Packet<'a>) -> RCODE,
) -> Option<(Vec<u8>, RCODE)> {
    let (header, body) = bytes.split_first_chunk::<HEADER_BYTES>()?;
    // A reply to a response could start an endless exchange.
    if header_buffer::has_flags(header, PacketFlag::RESPONSE).ok()? {
        return None;
    }
    let mut reply = Packet::new_reply(header_buffer::id(header).ok()?);
    *reply.opcode_mut() = header_buffer::opcode(header).ok()?;
    let query = is_plain(header, body)
        .then(|| Packet::parse(bytes).ok())
        .flatten();
    let edns = query.as_ref().and_then(Packet::opt);
    let offered = edns.map_or(0, |edns| edns.udp_packet_size);
    let most = usize::from(match over_tcp {
        true => u16::MAX,
        false => offered.clamp(UDP_BYTES_PLAIN, UDP_BYTES_MAX),
    });
    *reply.opt_mut() = edns.map(|edns| OPT {
        opt_codes: Vec::new(),
        udp_packet_size: UDP_BYTES_OFFERED,
        version: 0,
        flags: edns.flags & DNSSEC_OK,
    });
    if let Some(query) = &query {
        let repeated = [PacketFlag::RECURSION_DESIRED, PacketFlag::CHECKING_DISABLED];
        for flag in repeated.into_iter().filter(|flag| query.has_flags(*flag)) {
            reply.set_flags(flag);
        }
        reply.questions.clone_from(&query.questions);
    }
    let code = match &query {
        _ if edns.is_some_and(|edns| edns.version > 0) => RCODE::BADVERS,
        _ if reply.opcode() != OPCODE::StandardQuery => RCODE::NotImplemented,
        None => RCODE::FormatError,
        // One more than can fit, so that a truncation is noticed.
        Some(query) => answer(
            query.questions.first()?,
            most / RECORD_BYTES_MIN + 1,
            &mut reply,
        ),
    };
    *reply.rcode_mut() = code;
    Some((fit(reply, most)?, code))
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

/// Encodes as many records as fit. Additional records go first, which by RFC 2181 is no truncation.
fn fit(mut reply: Packet<'_>, most: usize) -> Option<Vec<u8>> {
    let encode = |reply: &Packet<'_>| {
        let bytes = reply.build_bytes_vec_compressed().ok();
        bytes.filter(|bytes| bytes.len() <= most)
    };
    if let Some(whole) = encode(&reply) {
        return Some(whole);
    }
    let answers = std::mem::take(&mut reply.answers);
    let additional = std::mem::take(&mut reply.additional_records);
    let mut with_first = |count: usize| {
        let (own, more) = (
            count.min(answers.len()),
            count.saturating_sub(answers.len()),
        );
        reply.answers = answers[..own].to_vec();
        reply.additional_records = additional[..more].to_vec();
        match own < answers.len() {
            true => reply.set_flags(PacketFlag::TRUNCATION),
            false => reply.remove_flags(PacketFlag::TRUNCATION),
        }
        encode(&reply)
    };
    let counts = Vec::from_iter(1..answers.len() + additional.len());
    let fitting = counts.partition_point(|count| with_first(*count).is_some());
    with_first(fitting)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tenure_garble::{frugally, garbled};

    const QUERY: &[u8] =
        b"\0\x07\x01\0\0\x01\0\0\0\0\0\x01\x02dB\x06tenure\0\0\x21\0\x01\0\0\x29\x10\0\0\0\0\0\0\0";

    fn refuse(bytes: &[u8]) -> Option<(Vec<u8>, RCODE)> {
        reply(bytes, false, |_, _, _| RCODE::Refused)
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
