use proptest::prelude::*;
use tenure_core::access::{AccessRole, CAS_MAX, Principal};
use tenure_core::values::{Endpoint, NodeId, Revision};
use tenure_garble::{frugally, garbled, garbled_text};

use super::*;

fn signer() -> Signer {
    Signer {
        cluster: "prod-1".to_owned(),
        key: PrivateKey::generate().unwrap(),
    }
}

fn credentials(by: &Signer) -> CredentialsFile {
    let key = PrivateKey::generate().unwrap();
    let own = by.issue(
        &Principal::Node(NodeId(17)),
        &key.public(),
        Revision(5),
        &[],
    );
    CredentialsFile {
        key,
        chain: vec![own.unwrap()],
        cas: vec![by.ca(None).unwrap().certificate],
        servers: vec![Endpoint::new("[::1]:7400").unwrap()],
    }
}

fn line() -> JoinToken {
    JoinToken::new(
        AccessRole::Node,
        true,
        fingerprint(b""),
        vec![Endpoint::new("a:1").unwrap(); 2],
    )
    .unwrap()
}

static LOGIN: std::sync::LazyLock<CredentialsFile> =
    std::sync::LazyLock::new(|| credentials(&signer()));

#[test]
fn the_oldest_ca_vouches_for_the_newest_and_not_the_reverse() {
    let all: Vec<Signer> = (0..=CAS_MAX).map(|_| signer()).collect();
    let (mut oldest, mut newest) = (credentials(&all[0]), credentials(&all[CAS_MAX]));
    assert!(!Presented::of(&newest.chain, &oldest.cas).unwrap().vouched);
    for pair in all.windows(2).rev() {
        newest
            .chain
            .push(pair[1].ca(Some(&pair[0])).unwrap().endorsement);
    }
    let found = Presented::of(&newest.chain, &oldest.cas).unwrap();
    assert_eq!((found.vouched, found.since), (true, Revision(5)));
    oldest.chain.extend_from_slice(&newest.chain[1..]);
    assert!(!Presented::of(&oldest.chain, &newest.cas).unwrap().vouched);
}

#[test]
fn a_node_cannot_sign_certificates() {
    let mut params = rcgen::CertificateParams::default();
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, "node/17");
    let issuer = rcgen::Issuer::new(params.clone(), &*LOGIN.key.0);
    params.subject_alt_names = vec![rcgen::SanType::URI(
        "spiffe://prod-1/server/1".try_into().unwrap(),
    )];
    let forged = params.signed_by(&signer().key.public(), &issuer).unwrap();
    let chain = [forged.der().to_vec(), LOGIN.chain[0].clone()];
    assert!(!Presented::of(&chain, &LOGIN.cas).unwrap().vouched);
}

proptest! {
    #[test]
    fn garbage_in_a_line_is_refused(text in garbled_text(Just(line().text()).boxed())) {
        if let Ok(line) = frugally(text.len(), || JoinToken::parse(&text)) {
            prop_assert_eq!(line.text(), text.trim());
        }
    }

    #[test]
    fn garbage_in_a_credentials_file_is_refused(bytes in garbled(Just(LOGIN.text().into_bytes()))) {
        if let Ok(file) = frugally(bytes.len(), || CredentialsFile::parse(&bytes)) {
            prop_assert_eq!(CredentialsFile::parse(file.text().as_bytes()).unwrap(), file);
        }
    }

    #[test]
    fn garbage_in_a_certificate_changes_no_vouched_claim(bytes in garbled(Just(LOGIN.chain[0].clone()))) {
        let found = frugally(bytes.len(), || Presented::of(&[bytes], &LOGIN.cas));
        if let Some(found) = found.filter(|found| found.vouched) {
            prop_assert_eq!(found, LOGIN.own().unwrap());
        }
    }
}

#[test]
fn a_host_has_one_spelling_and_no_wildcard() {
    for (given, canonical) in [
        ("::ffff:10.0.0.1", Some("10.0.0.1")),
        ("0:0::1", Some("::1")),
        ("Git.Example.", Some("git.example")),
        ("*.example", None),
        ("git.example:443", None),
    ] {
        assert_eq!(crate::canonical_host(given).as_deref(), canonical);
    }
}
