use super::{files, sentinel::parse};
use proptest::prelude::*;
use std::path::Path;
use tenure_garble::garbled_text;

const CONF: &str = r#"# Don't edit
bind 127.0.0.1 10.0.0.1
requirepass "se\"cret one"
sentinel auth-pass My_Master secret
SENTINEL MONITOR My_Master 10.0.0.12 6379 2
sentinel notification-script My_Master /bin/true
sentinel known-replica My_Master 10.0.0.11 6379
sentinel known-slave My_Master 10.0.0.11 6380
sentinel known-sentinel My_Master 10.0.0.2 26380 aaaa
sentinel monitor my.master fd00::1 6379 2
sentinel known-replica my.master cache.example 6379
sentinel known-sentinel my.master 10.0.0.2 26380 aaaa
"#;

#[test]
fn the_files_match_the_sentinel_configuration_and_hold_no_password() {
    let imported = files::of(&parse(CONF, None).unwrap(), "prod-1");
    let all: String = imported
        .files
        .iter()
        .map(|file| file.text.as_str())
        .collect();
    for wanted in [
        r#"names = { "My_Master" = "my-master", "my.master" = "my-master-2" }"#,
        r#"addresses = { 1 = "10.0.0.1:26379", 2 = "10.0.0.2:26380" }"#,
        "\"strict\"\nreplicas = 2",
        "\"synchronous\"\nreplicas = 1",
        r#"node-10-0-0-11-2 = "10.0.0.11:6380""#,
        "/etc/tenure/sentinel-password",
        "/etc/tenure/my-master-password",
    ] {
        assert!(all.contains(wanted), "{wanted} in\n{all}");
    }
    assert!(
        imported
            .notes
            .concat()
            .contains("service start my-master --on node-10-0-0-12")
    );
    assert!(!all.contains("cret"), "{all}");
    assert!(
        imported
            .notes
            .concat()
            .contains("notification-script of My_Master")
    );
}

#[test]
fn tenure_accepts_every_file() {
    let server = "cluster = 'c'\nserver = 1\ndata_dir = '/d'\nraft.listen = '127.0.0.1:1'\napi.listen = '127.0.0.1:2'\n";
    let setup = parse(&CONF.replace("auth-pass", "parallel-syncs"), None).unwrap();
    for files::File { name, text } in files::of(&setup, "prod-1").files {
        if name.starts_with("agent") {
            tenure_agent::AgentConfig::parse(Path::new(&name), &text)
                .and_then(|config| config.with_stores(crate::drivers::STORES))
                .unwrap();
        } else if name.starts_with("server") {
            tenure_server::ServerConfig::parse(Path::new(&name), &format!("{server}{text}"))
                .unwrap();
        } else {
            tenure_client::ops::topology::parse(&name, &text).unwrap();
        }
    }
}

#[test]
fn the_live_sentinels_decide_which_instances_exist() {
    let at = |text: &str, is_up| (tenure_core::values::Endpoint::new(text).unwrap(), is_up);
    let mut view = tenure_redis::SentinelView {
        primary: at("10.0.0.11:6379", true),
        replicas: vec![at("10.0.0.12:6379", true), at("10.0.0.11:6380", false)],
        sentinels: vec![at("10.0.0.2:26380", false)],
    };
    let mut setup = parse(CONF, None).unwrap();
    let notes = super::live::apply(&mut setup, 0, &[view.clone()]).unwrap();
    assert_eq!(notes.len(), 2, "{notes:?}");
    let imported = files::of(&setup, "prod-1");
    let notes = imported.notes.concat();
    assert!(notes.contains("my-master --on node-10-0-0-11"), "{notes}");
    assert!(notes.contains("My_Master has one replica"), "{notes}");
    assert!(!imported.files[1].text.contains("addresses"));

    let first = view.clone();
    view.primary = at("10.0.0.12:6379", true);
    assert!(super::live::apply(&mut setup, 0, &[first, view]).is_err());
}

proptest! {
    #[test]
    fn garbage_is_refused_or_becomes_toml(text in garbled_text(Just(CONF.to_owned()).boxed())) {
        if let Ok(setup) = parse(&text, None) {
            for file in files::of(&setup, "prod-1").files {
                prop_assert!(file.text.parse::<toml::Table>().is_ok(), "{}", file.text);
            }
        }
    }
}
