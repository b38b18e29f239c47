//! Generates the wire code of the protocol and of the benches from the `.proto` files:
//! `cargo run -p tenure-generate`.
//!
//! The generated code is in the repository, because generating it took a tenth of the first build.
//! A test here checks that it is current.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use prost::Message;

const API: [&str; 8] = [
    "tenure/v1/types.proto",
    "tenure/v1/calls.proto",
    "tenure/v1/discovery.proto",
    "tenure/v1/admin.proto",
    "tenure/v1/session.proto",
    "tenure/v1/operate.proto",
    "tenure/v1/copies.proto",
    "tenure/v1/access.proto",
];
const RAFT: [&str; 1] = ["tenure/raft/v1/raft.proto"];

/// Writes generated code into a directory.
type Generate = fn(&Path) -> Result<(), Box<dyn Error>>;

/// Each directory with generated code, and the function that fills it.
const DIRECTORIES: [(&str, Generate); 2] = [
    ("proto/src/generated", protocol),
    ("benches/versus_etcd/generated", bench),
];

fn main() -> Result<(), Box<dyn Error>> {
    DIRECTORIES
        .iter()
        .try_for_each(|(directory, generate)| generate(&in_root(directory)))
}

/// A path in the repository.
fn in_root(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(path)
}

/// Writes the bench's own protocols: the part of etcd's API that it calls, and the echo.
fn bench(into: &Path) -> Result<(), Box<dyn Error>> {
    for (file, with_server) in [("etcd.proto", false), ("echo.proto", true)] {
        tonic_prost_build::configure()
            .build_server(with_server)
            .bytes(".")
            .out_dir(into)
            .compile_fds(protox::compile([file], [in_root("benches/proto")])?)?;
    }
    Ok(())
}

/// Writes the code, and the descriptors for gRPC reflection.
fn protocol(into: &Path) -> Result<(), Box<dyn Error>> {
    let sources = [in_root("proto/proto")];
    let api = protox::compile(API, &sources)?;
    fs::write(into.join("tenure.v1.fds.bin"), api.encode_to_vec())?;
    let raft = protox::compile(RAFT, &sources)?;
    for (described, codec) in [
        (api, "crate::codec::Small"),
        (raft, "tonic_prost::ProstCodec"),
    ] {
        tonic_prost_build::configure()
            .codec_path(codec)
            .bytes(".")
            .btree_map(".")
            .out_dir(into)
            .compile_fds(described)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// One line for each field, enum value and call of the `.proto` files in a directory.
    fn outline(directory: &Path) -> BTreeSet<String> {
        let files = API
            .iter()
            .chain(&RAFT)
            .filter(|file| directory.join(file).exists());
        let mut compiler = protox::Compiler::new([directory]).expect("a compiler");
        let pool = compiler
            .open_files(files)
            .expect("valid files")
            .descriptor_pool();
        let mut lines = BTreeSet::new();
        for message in pool.all_messages() {
            lines.extend(message.fields().map(|field| {
                let (name, number, raw) = (
                    field.full_name(),
                    field.number(),
                    field.field_descriptor_proto(),
                );
                let oneof = field
                    .containing_oneof()
                    .map(|oneof| oneof.name().to_owned());
                let (label, kind, named) = (raw.label(), raw.r#type(), raw.type_name());
                format!("{name} = {number}: {label:?} {kind:?} {named} {oneof:?}")
            }));
        }
        for values in pool.all_enums() {
            lines.extend(
                values
                    .values()
                    .map(|value| format!("{} = {}", value.full_name(), value.number())),
            );
        }
        for service in pool.services() {
            lines.extend(service.methods().map(|method| {
                let (name, from, to) = (method.full_name(), method.input(), method.output());
                let streams = (method.is_client_streaming(), method.is_server_streaming());
                format!(
                    "{name}({}) {} {streams:?}",
                    from.full_name(),
                    to.full_name()
                )
            }));
        }
        lines
    }

    #[test]
    fn every_released_field_value_and_call_is_still_there() {
        let now = outline(&in_root("proto/proto"));
        let releases = fs::read_dir(in_root("tests/released")).expect("list");
        let paths = releases.map(|entry| entry.expect("entry").path());
        for release in paths.filter(|path| path.is_dir()) {
            let then = outline(&release.join("proto"));
            let lost = Vec::from_iter(then.difference(&now));
            assert!(
                !then.is_empty() && lost.is_empty(),
                "{}: {lost:#?}",
                release.display()
            );
        }
    }

    #[test]
    fn the_generated_code_is_current() {
        for (directory, generate) in DIRECTORIES {
            let temp = tempfile::tempdir().expect("temp");
            generate(temp.path()).expect("generated");
            for entry in fs::read_dir(temp.path()).expect("list") {
                let name = entry.expect("entry").file_name();
                let new = fs::read(temp.path().join(&name)).expect("new");
                let kept = fs::read(in_root(directory).join(&name)).unwrap_or_default();
                assert!(
                    new == kept,
                    "{} is out of date: run `cargo run -p tenure-generate`",
                    name.display()
                );
            }
        }
    }
}
