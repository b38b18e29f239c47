//! The names of the domain and their records. `docs/guides/dns.md` lists them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use simple_dns::rdata::{CNAME, RData, SOA, SRV};
use simple_dns::{
    CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, Question, RCODE, ResourceRecord, TYPE,
};

use crate::api::listings::{Entry, Group, Listings, host_and_port};
use crate::config::ports::Dns;

pub(super) struct Zone<'a> {
    pub(super) config: &'a Dns,
    pub(super) listings: &'a Listings,
    pub(super) is_stale: bool,
}

impl<'a> Zone<'a> {
    /// Fills the reply with at most `most` answers.
    pub(super) fn answer<'q>(
        &self,
        question: &Question<'q>,
        most: usize,
        reply: &mut Packet<'q>,
    ) -> RCODE {
        let lower = |label: &[u8]| String::from_utf8_lossy(label).to_ascii_lowercase();
        let labels: Vec<String> = question.qname.as_bytes().map(lower).collect();
        let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
        let domain: Vec<&str> = self.config.domain().split('.').collect();
        let is_served = question.qclass == QCLASS::CLASS(CLASS::IN)
            && !matches!(question.qtype, QTYPE::AXFR | QTYPE::IXFR);
        let Some(labels) = labels.strip_suffix(domain.as_slice()).filter(|_| is_served) else {
            return RCODE::Refused;
        };
        let code = match self.find(labels) {
            Some((service, mut entries)) => {
                // Most clients take the first record. The query's id is random, so it spreads the
                // load.
                let first = usize::from(reply.id()) % entries.len().max(1);
                entries.rotate_left(first);
                self.fill(question, service, &entries, most, reply);
                RCODE::NoError
            }
            // This server is stale, and the name may exist by now. SERVFAIL sends the resolver to
            // another server.
            None if self.is_stale => return RCODE::ServerFailure,
            None => RCODE::NameError,
        };
        if labels.is_empty() && question.qtype == QTYPE::TYPE(TYPE::SOA) {
            reply.answers.push(self.soa());
        } else if reply.answers.is_empty() {
            reply.name_servers.push(self.soa());
        }
        reply.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
        code
    }

    /// The service and the instances behind a name. None if the name does not exist.
    fn find<'l>(&self, labels: &[&'l str]) -> Option<(&'l str, Vec<&'a Entry>)> {
        let listings = self.listings;
        // Many clients of SRV put `_PROTOCOL._tcp` before the name.
        let prefixes = labels
            .iter()
            .take_while(|label| label.starts_with('_'))
            .count();
        if let [service, "_tcp", "service"] = labels
            && let Some(service) = service.strip_prefix('_')
        {
            return Some((service, listings.find(service)?.group(Group::Default)));
        }
        match labels[prefixes..] {
            // A resolver may read NXDOMAIN as "no name below exists either". So parent names get an
            // empty answer.
            [] | ["service" | "instance"] => Some(("", Vec::new())),
            [service, "instance"] => listings.find(service).map(|_| (service, Vec::new())),
            [service, "service"] => Some((service, listings.find(service)?.group(Group::Default))),
            [group, service, "service"] => {
                Some((service, listings.find(service)?.group(Group::named(group)?)))
            }
            [node, service, "instance"] => {
                let listing = listings.find(service)?;
                let mut all = listing
                    .primary
                    .iter()
                    .map(|primary| &primary.0)
                    .chain(&listing.others);
                Some((
                    service,
                    vec![all.find(|entry| entry.node.as_str() == node)?],
                ))
            }
            _ => None,
        }
    }

    fn fill<'q>(
        &self,
        question: &Question<'q>,
        service: &str,
        entries: &[&Entry],
        most: usize,
        reply: &mut Packet<'q>,
    ) {
        let record = |data| self.record(question.qname.clone(), data);
        let mut targets = entries
            .iter()
            .filter_map(|entry| Some((entry, self.target(service, entry)?)));
        if question.qtype == QTYPE::TYPE(TYPE::SRV) {
            for (entry, target) in targets.take(most) {
                let additional = entry
                    .ip()
                    .map(|ip| self.record(target.clone(), address(ip)));
                reply.additional_records.extend(additional);
                reply.answers.push(record(RData::SRV(SRV {
                    priority: 0,
                    weight: u16::try_from(entry.weight).unwrap_or(u16::MAX),
                    port: entry.port(),
                    target,
                })));
            }
        } else if entries.iter().all(|entry| entry.ip().is_none()) {
            let alias = targets.next().map(|(_, host)| RData::CNAME(CNAME(host)));
            reply.answers.extend(alias.map(record));
        } else {
            let mut seen = BTreeSet::new();
            let ips = entries
                .iter()
                .filter_map(|entry| entry.ip())
                .filter(|ip| seen.insert(*ip));
            let asked = ips
                .map(address)
                .map(record)
                .filter(|record| record.match_qtype(question.qtype));
            reply.answers.extend(asked.take(most));
        }
    }

    /// The name of one instance. None if DNS does not allow its host name.
    fn target<'q>(&self, service: &str, entry: &Entry) -> Option<Name<'q>> {
        let name = match entry.ip() {
            Some(_) => format!("{}.{service}.instance.{}", entry.node, self.config.domain()),
            None => host_and_port(entry.endpoint.as_str()).0.to_owned(),
        };
        Name::new(&name).ok().map(Name::into_owned)
    }

    fn record<'q>(&self, name: Name<'q>, data: RData<'q>) -> ResourceRecord<'q> {
        ResourceRecord::new(name, CLASS::IN, self.config.ttl_seconds(), data)
    }

    fn soa<'q>(&self) -> ResourceRecord<'q> {
        let domain = Name::new_unchecked(self.config.domain()).into_owned();
        let soa = SOA {
            mname: domain.clone(),
            rname: domain.clone(),
            // A serial may wrap around.
            serial: self.listings.revision.0 as u32,
            refresh: 3_600,
            retry: 600,
            expire: 86_400,
            // Resolvers cache a negative answer for this long.
            minimum: 0,
        };
        self.record(domain, RData::SOA(soa))
    }
}

fn address<'q>(ip: IpAddr) -> RData<'q> {
    match ip {
        IpAddr::V4(ip) => RData::A(ip.into()),
        IpAddr::V6(ip) => RData::AAAA(ip.into()),
    }
}
