//! Makes the JSON schemas of the HTTP API from the Rust types and their comments.
//!
//! A derive cannot do this, because the core may depend on no such crate. So this module reads the formatted
//! sources. `tests/web/api.test.js` checks real answers against the result.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::source::{self, SourceFile};
use crate::stage::{Failure, root};

const ROUTES: &str = "cli/src/commands/web/routes.rs";
const SCHEMAS: &str = "cli/src/commands/web/generated/schemas.json";
/// The folders to search for a type, in this order. The file that names the type is searched first.
const FOLDERS: [&str; 4] = ["cli/src/output/", "client/src/", "core/src/", "cli/src/"];
const INTEGERS: &str =
    "u8 u32 u64 usize Epoch Incarnation Millis NodeId Revision ServerId Timestamp";
const STRINGS: &str = "str String Endpoint NodeName Note ServiceName Zone";

/// Writes the schemas.
///
/// # Errors
/// A type is not found, or the file cannot be written.
pub fn write() -> Result<(), Failure> {
    let write = |text| std::fs::write(root().join(SCHEMAS), text).map_err(|why| why.to_string());
    generate().and_then(write).map_err(|why| Failure {
        what: format!("cannot make {SCHEMAS}: {why}"),
        repeat: "cargo xtask fix".to_owned(),
    })
}

fn generate() -> Result<String, String> {
    let files = source::files(&root()).map_err(|why| why.to_string())?;
    let routes = files.iter().find(|file| file.path == ROUTES);
    let rows = routes.ok_or("the routes are missing")?.text.lines();
    let answers = rows.filter(|row| row.starts_with("    route("));
    let answers = answers.filter_map(|row| row.rsplit('"').nth(1));
    let mut schemas = Schemas {
        files: &files,
        named: BTreeMap::new(),
    };
    for answer in answers.chain(["ErrorShape", "LineShape"]) {
        schemas.of(answer, ROUTES)?;
    }
    Ok(format!("{:#}\n", json!(schemas.named)))
}

/// A line of code, with the comment and the attributes above it.
#[derive(Default)]
struct Line<'a> {
    comment: String,
    attributes: String,
    code: &'a str,
}

impl Line<'_> {
    /// The text in the attribute `key = "text"`.
    fn value(&self, key: &str) -> Option<&str> {
        let (_, rest) = self.attributes.split_once(&format!("{key} = \""))?;
        rest.split('"').next()
    }

    fn describe(&self, mut schema: Value) -> Value {
        if !self.comment.is_empty() {
            schema["description"] = self.comment.trim().into();
        }
        schema
    }
}

fn lines(text: &str) -> Vec<Line<'_>> {
    let (mut all, mut next) = (Vec::new(), Line::default());
    for line in text.lines().map(str::trim) {
        if let Some(comment) = line.strip_prefix("///") {
            next.comment.push_str(comment);
        } else if line.starts_with("#[") && line.ends_with(']') {
            next.attributes.push_str(line);
        } else if !line.is_empty() && !line.starts_with("//") {
            let numbered = line.strip_prefix("#[n(").and_then(|it| it.split_once("] "));
            next.code = numbered.map_or(line, |it| it.1).trim_end_matches(',');
            all.push(std::mem::take(&mut next));
        }
    }
    all
}

/// A struct or an enum that derives `Serialize`.
struct Definition<'a> {
    file: &'a str,
    head: Line<'a>,
    members: Vec<Line<'a>>,
}

fn defined<'a>(file: &'a SourceFile, name: &str) -> Option<Definition<'a>> {
    let heads = [
        format!("struct {name} {{"),
        format!("struct {name}<"),
        format!("enum {name} {{"),
    ];
    let head = heads.iter().find(|head| file.text.contains(*head))?;
    let mut rest = lines(&file.text).into_iter();
    Some(Definition {
        file: &file.path,
        head: rest.find(|it| it.code.contains(head) && it.attributes.contains("Serialize"))?,
        members: rest.take_while(|it| it.code != "}").collect(),
    })
}

struct Schemas<'a> {
    files: &'a [SourceFile],
    named: BTreeMap<String, Value>,
}

impl<'a> Schemas<'a> {
    /// The schema of a type, as `file` writes it.
    fn of(&mut self, written: &str, file: &str) -> Result<Value, String> {
        let written = written
            .trim_start_matches("&'a ")
            .trim_start_matches("&'static ");
        let generic = written.strip_suffix('>').and_then(|it| it.split_once('<'));
        let (path, inner) = generic.unwrap_or((written, ""));
        let name = path.rsplit("::").next().unwrap_or(path);
        let is_among = |names: &str| names.split(' ').any(|it| it == name);
        Ok(match name {
            _ if is_among(INTEGERS) => json!({ "type": "integer" }),
            _ if is_among(STRINGS) => json!({ "type": "string" }),
            "bool" => json!({ "type": "boolean" }),
            "Value" => json!({}),
            "Arc" => self.of(inner, file)?,
            "Attributes" => self.of("Map<String, String>", file)?,
            "Option" => json!({ "anyOf": [self.of(inner, file)?, { "type": "null" }] }),
            "Vec" | "BTreeSet" => json!({ "type": "array", "items": self.of(inner, file)? }),
            "Map" | "BTreeMap" => {
                let values = inner.split_once(", ").map_or(inner, |it| it.1);
                json!({ "type": "object", "additionalProperties": self.of(values, file)? })
            }
            "Worded" => {
                let mut schema = self.inline(inner, file)?;
                schema["properties"]["sentence"] = json!({ "type": "string" });
                schema
            }
            _ => {
                let schema = self.inline(path, file)?;
                if *self.named.entry(name.to_owned()).or_insert(schema.clone()) != schema {
                    return Err(format!("two types are named {name}: rename one"));
                }
                json!({ "$ref": format!("#/components/schemas/{name}") })
            }
        })
    }

    fn find(&self, path: &str, file: &str) -> Option<Definition<'a>> {
        let (module, name) = path.rsplit_once("::").unwrap_or(("", path));
        let first = match module {
            "core" | "controller" => "core/src/",
            "shape" => FOLDERS[0],
            _ => file,
        };
        [first].into_iter().chain(FOLDERS).find_map(|folder| {
            let mut files = self.files.iter().filter(|it| it.path.starts_with(folder));
            files.find_map(|file| defined(file, name))
        })
    }

    fn inline(&mut self, path: &str, file: &str) -> Result<Value, String> {
        if path.starts_with("Worded<") {
            return self.of(path, file);
        }
        let found = self.find(path, file);
        let found =
            found.ok_or_else(|| format!("{file} names {path}, which derives no Serialize"))?;
        let head = &found.head;
        let schema = if head.code.contains("struct ") {
            self.object(&found)?
        } else if let Some((tag, content)) = head.value("tag").zip(head.value("content")) {
            // Newer servers know more reasons, so their codes are not listed.
            json!({ "type": "object", "properties": { tag: { "type": "string" }, content: {} }, "required": [tag] })
        } else if head.attributes.contains("untagged") {
            let inner = found
                .members
                .iter()
                .filter_map(|it| it.code.split(['(', ')']).nth(1));
            let all: Result<Vec<_>, _> = inner.map(|it| self.of(it, found.file)).collect();
            json!({ "anyOf": all? })
        } else {
            let words = found
                .members
                .iter()
                .map(|it| word(it.code, head.value("rename_all")));
            json!({ "type": "string", "enum": words.collect::<Result<Vec<_>, _>>()? })
        };
        Ok(head.describe(schema))
    }

    fn object(&mut self, found: &Definition<'a>) -> Result<Value, String> {
        let (mut properties, mut required) = (Map::new(), Vec::new());
        for field in found
            .members
            .iter()
            .filter(|it| !it.attributes.contains("serde(skip)"))
        {
            let unread = || format!("{}: cannot read `{}`", found.file, field.code);
            let (name, written) = field.code.split_once(": ").ok_or_else(unread)?;
            if field.attributes.contains("flatten") {
                let inner = self.inline(written, found.file)?;
                properties.extend(inner["properties"].as_object().ok_or_else(unread)?.clone());
                required.extend(inner["required"].as_array().ok_or_else(unread)?.clone());
                continue;
            }
            let written = match field.value("serialize_with") {
                None => written.to_owned(),
                Some("null_if_empty") => format!("Option<{written}>"),
                Some(with) if with.ends_with("worded") => format!("Worded<{written}>"),
                Some(_) => return Err(unread()),
            };
            let name = field
                .value("rename")
                .or(name.rsplit(' ').next())
                .unwrap_or(name);
            properties.insert(
                name.to_owned(),
                field.describe(self.of(&written, found.file)?),
            );
            required.push(name.into());
        }
        Ok(json!({ "type": "object", "properties": properties, "required": required }))
    }
}

/// The JSON name of a variant without values.
fn word(variant: &str, rule: Option<&str>) -> Result<String, String> {
    if variant.contains(['(', '{']) || !matches!(rule, Some("lowercase" | "snake_case")) {
        return Err(format!("cannot read the variant `{variant}`"));
    }
    let mut word = String::new();
    for letter in variant.chars().take_while(char::is_ascii_alphanumeric) {
        if letter.is_uppercase() && !word.is_empty() && rule == Some("snake_case") {
            word.push('_');
        }
        word.push(letter.to_ascii_lowercase());
    }
    Ok(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_schemas_are_those_of_the_types() {
        let written = std::fs::read_to_string(root().join(SCHEMAS)).unwrap();
        let is_current = generate().unwrap() == written;
        assert!(is_current, "{SCHEMAS} is outdated: run `cargo xtask fix`");
    }
}
