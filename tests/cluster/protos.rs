//! The published `.proto` files compile for other languages as they are, and so does the code that
//! they generate. The compilers and the libraries are Debian's, so nothing is downloaded.

use testkit::tools::{self, in_repository};

/// Runs a script in an empty directory. There, `generate` is `protoc` with all published files.
fn compile(script: &str) {
    let directory = tempfile::tempdir().expect("a directory");
    let generate = r#"generate() { protoc -I "$PROTOS" "$@" "$PROTOS"/tenure/v1/*.proto; }"#;
    // The compilers would take the processor from the tests that keep time.
    let output = tools::command("nice")
        .args(["sh", "-exc", &format!("{generate}\n{script}")])
        .env("PROTOS", in_repository("proto/proto"))
        .current_dir(&directory)
        .output()
        .expect("a shell");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}");
}

#[test]
#[ignore = "needs protoc, golang"]
fn the_protocol_compiles_for_go() {
    compile(
        r#"mkdir src; generate --go_out=src --go-grpc_out=src
        export GO111MODULE=off CGO_ENABLED=0 GOPATH="$PWD:/usr/share/gocode"
        grep -rq 'func NewDiscoveryClient' src
        cd src; /usr/bin/go build ./..."#,
    );
}

#[test]
#[ignore = "needs protoc, javac"]
fn the_protocol_compiles_for_java() {
    // Without `java_multiple_files`, a message has no file, and a name such as
    // `DiscoveryOuterClass.ResolveRequest`.
    compile(
        r#"generate --java_out=. --grpc_out=. --plugin=protoc-gen-grpc="$(command -v grpc_java_plugin)"
        find . -name ResolveRequest.java | grep .
        jars=$(printf '/usr/share/java/%s.jar:' protobuf grpc-api grpc-stub grpc-protobuf guava geronimo-annotation-1.3-spec)
        javac -J-XX:TieredStopAtLevel=1 -proc:none -cp "$jars" $(find . -name '*.java')"#,
    );
}
