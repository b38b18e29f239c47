//! Numbers, lists and sizes as people write them.

use std::fmt::Display;

/// A number with its noun: `1 replica`, `2 replicas`, `0 copies`.
///
/// The last word of `noun` gets a regular English plural.
pub fn counted(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    if number == "1" {
        return format!("1 {noun}");
    }
    let is_after_consonant = |stem: &&str| !stem.ends_with(['a', 'e', 'o', 'u']);
    if let Some(stem) = noun.strip_suffix('y').filter(is_after_consonant) {
        return format!("{number} {stem}ies");
    }
    let hisses = noun.ends_with(['s', 'x']) || noun.ends_with("ch") || noun.ends_with("sh");
    format!("{number} {noun}{}", if hisses { "es" } else { "s" })
}

/// The word that agrees with a number, such as `has` or `have`.
pub fn agreeing<'a>(number: impl Display, singular: &'a str, plural: &'a str) -> &'a str {
    if number.to_string() == "1" {
        singular
    } else {
        plural
    }
}

/// A list within a sentence: `db-1`, `db-1 and db-2`, `db-1, db-2 and db-3`.
pub fn listed<T: Display>(items: &[T]) -> String {
    match items {
        [] => String::new(),
        [only] => only.to_string(),
        [first @ .., last] => format!("{} and {last}", join(first, ", ")),
    }
}

/// The text of all items, with a separator between them.
pub fn join<T: Display>(items: &[T], separator: &str) -> String {
    let each: Vec<String> = items.iter().map(T::to_string).collect();
    each.join(separator)
}

/// A number of bytes in the largest unit that gives at least 1, rounded down: `512 B`, `1.5 GiB`.
#[must_use]
pub fn size(bytes: u64) -> String {
    if bytes < 1_024 {
        return format!("{bytes} B");
    }
    let mut tenths = u128::from(bytes).saturating_mul(10) / 1_024;
    let mut unit = "KiB";
    for larger in ["MiB", "GiB", "TiB", "PiB", "EiB"] {
        if tenths < 10_240 {
            break;
        }
        tenths /= 1_024;
        unit = larger;
    }
    format!("{}.{} {unit}", tenths / 10, tenths % 10)
}

/// The text with a capital first letter, for the beginning of a sentence. Do not use it for a text
/// that begins with a name.
pub(crate) fn capitalized(text: impl Display) -> String {
    let mut text = text.to_string();
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// The end of a pause or a pin, as the last words of a sentence.
#[must_use]
pub fn until(end: Option<crate::values::Timestamp>) -> String {
    end.map_or_else(
        || "until further notice".to_owned(),
        |end| format!("until {end}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nouns_agree_with_their_numbers() {
        assert_eq!(counted(1, "copy"), "1 copy");
        assert_eq!(counted(0, "fresh copy"), "0 fresh copies");
        assert_eq!(counted(2, "key"), "2 keys");
        assert_eq!(counted(3, "process"), "3 processes");
        assert_eq!(counted(11, "replica"), "11 replicas");
    }

    #[test]
    fn a_list_ends_with_and() {
        assert_eq!(listed(&["a"]), "a");
        assert_eq!(listed(&["a", "b"]), "a and b");
        assert_eq!(listed(&["a", "b", "c"]), "a, b and c");
    }

    #[test]
    fn a_size_has_the_largest_unit_that_fits() {
        assert_eq!(size(1_023), "1023 B");
        assert_eq!(size(1_024), "1.0 KiB");
        assert_eq!(size(3 << 29), "1.5 GiB");
        assert_eq!(size(u64::MAX), "15.9 EiB");
    }
}
