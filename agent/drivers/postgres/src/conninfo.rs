//! Reads what an operator's own `primary_conninfo` demands of a link, so that the agent's demands
//! no less.

/// The options that ask for encryption, each with those of its values.
const ENCRYPTING: [(&str, &[&str]); 3] = [
    ("sslmode", &["require", "verify-ca", "verify-full"]),
    ("channel_binding", &["require"]),
    ("gssencmode", &["require"]),
];
/// The options that `verify-full` does not imply, each with its default.
const FURTHER: [(&str, &str); 4] = [
    ("channel_binding", "prefer"),
    ("ssl_min_protocol_version", "TLSv1.2"),
    ("sslcrl", ""),
    ("sslcrldir", ""),
];

/// What to say of a link that demands encryption, while the agent has no `tls`.
pub(crate) fn weakening(conninfo: &str) -> Option<String> {
    let (key, value) = ENCRYPTING.into_iter().find_map(|(key, demanding)| {
        let value = option(conninfo, key)?;
        demanding.contains(&value.as_str()).then_some((key, value))
    })?;
    Some(format!(
        "this standby's own link has {key}={value}, which the agent's link would lack. Give `tenure adopt` the option \
         --tls-ca on every node, or set `tls` in the agents' settings"
    ))
}

pub(crate) fn further_demands(conninfo: &str) -> impl Iterator<Item = (&'static str, String)> {
    FURTHER.into_iter().filter_map(|(key, default)| {
        let value = option(conninfo, key).filter(|value| value != default)?;
        Some((key, value))
    })
}

/// The last value of an option, in either of libpq's two forms.
fn option(conninfo: &str, key: &str) -> Option<String> {
    let is_uri = ["postgres://", "postgresql://"].map(|scheme| conninfo.starts_with(scheme));
    let all = match is_uri.contains(&true) {
        true => of_uri(conninfo),
        false => of_pairs(conninfo),
    };
    let mut found = all.into_iter().filter(|(name, _)| name == key);
    found.next_back().map(|(_, value)| value)
}

fn of_uri(uri: &str) -> Vec<(String, String)> {
    let (_, query) = uri.split_once('?').unwrap_or_default();
    let decode = |text| percent_encoding::percent_decode_str(text).decode_utf8_lossy();
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    Vec::from_iter(pairs.map(|pair| match pair {
        ("ssl", "true") => ("sslmode".to_owned(), "require".to_owned()),
        (key, value) => (decode(key).into_owned(), decode(value).into_owned()),
    }))
}

fn of_pairs(mut text: &str) -> Vec<(String, String)> {
    let mut pairs = Vec::new();
    while let Some((key, rest)) = text.split_once('=') {
        let rest = rest.trim_start();
        let (is_quoted, mut value) = (rest.starts_with('\''), String::new());
        let mut characters = rest[usize::from(is_quoted)..].chars();
        while let Some(character) = characters.next() {
            match character {
                '\\' => value.extend(characters.next()),
                '\'' if is_quoted => break,
                _ if character.is_whitespace() && !is_quoted => break,
                _ => value.push(character),
            }
        }
        pairs.push((key.trim().to_owned(), value));
        text = characters.as_str();
    }
    pairs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_demand_for_encryption_is_found_in_each_form() {
        for (conninfo, demands) in [
            ("", false),
            ("host=a sslmode=prefer gssencmode=prefer", false),
            ("host=a sslmode=verify-full", true),
            ("host = a\tsslmode = 'require'", true),
            ("sslmode=require sslmode=disable", false),
            (r"password='a\' sslmode=require' host=a", false),
            ("channel_binding=require", true),
            ("postgresql://u@a/db?port=1&sslmode=verify%2Dca", true),
            ("postgres://a?ssl=true", true),
        ] {
            assert_eq!(weakening(conninfo).is_some(), demands, "{conninfo}");
        }
    }

    #[test]
    fn only_what_differs_from_the_defaults_is_carried_over() {
        let former = "channel_binding=prefer ssl_min_protocol_version=TLSv1.3 sslcrl='/a b'";
        let expected = [("ssl_min_protocol_version", "TLSv1.3"), ("sslcrl", "/a b")];
        let expected = expected.map(|(key, value)| (key, value.to_owned()));
        assert_eq!(Vec::from_iter(further_demands(former)), expected);
    }
}
