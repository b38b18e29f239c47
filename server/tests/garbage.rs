//! Garbled configurations are accepted, or refused with the file name and the mistake.

use std::path::Path;

use proptest::prelude::*;
use tenure_garble::garbled_text;
use tenure_server::ServerConfig;

const RIGHT: &str = r#"
cluster = "prod-1"
server = 1
data_dir = "/nonexistent/tenure"

[raft]
listen = "10.0.0.1:7401"

[api]
listen = "10.0.0.1:7400"

[[hooks]]
name = "chat"
events = ["failover"]
url = "https://chat.example:8443/hooks?a=b"

[traces]
url = "http://[::1]:4318/v1/traces"

[[servers]]
id = 1
raft = "10.0.0.1:7401"
api = "10.0.0.1:7400"

[[servers]]
id = 2
raft = "10.0.0.2:7401"
api = "10.0.0.2:7400"

[[servers]]
id = 3
raft = "10.0.0.3:7401"
api = "10.0.0.3:7400"
"#;

#[test]
fn the_configuration_is_valid_before_garbling() {
    let taken = ServerConfig::parse(Path::new("server.toml"), RIGHT);
    assert_eq!(
        taken
            .map(|config| config.cluster().to_owned())
            .ok()
            .as_deref(),
        Some("prod-1")
    );
}

proptest! {
    #[test]
    fn a_garbled_configuration_is_accepted_or_refused_with_the_file_name(text in garbled_text(Just(RIGHT.to_owned()).boxed())) {
        if let Err(refused) = ServerConfig::parse(Path::new("server.toml"), &text) {
            let said = refused.to_string();
            prop_assert!(said.starts_with("server.toml: "), "{}", said);
            prop_assert!(said.len() > 17, "{}", said);
        }
    }
}
