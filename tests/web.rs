//! The HTTP API, and the page in a real browser. The checks are scripts for Node, in `tests/web`.

use testkit::{cluster::binary, tools};

fn passes(script: &str) {
    let mut node = tools::command("node");
    node.arg(tools::in_repository("tests/web").join(script));
    node.env(
        binary::PROGRAM,
        binary::tenure().expect("the program builds"),
    );
    let output = node.output().expect("node starts");
    let said = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&said)
    );
}

#[test]
fn the_api_answers_as_the_command_line_and_keeps_other_sites_out() {
    passes("api.test.js");
}

#[test]
fn the_page_answers_an_operators_questions() {
    passes("page.test.js");
}

#[test]
fn in_a_secure_cluster_each_caller_of_http_has_its_own_rights() {
    passes("secure.test.js");
}
