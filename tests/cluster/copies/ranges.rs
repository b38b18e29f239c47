//! Ranges and conditional reads of files.

use testkit::deployment::storage_nodes::{FILES, Wanted};

use super::start;

const SIZE: usize = 1_200_000;

#[tokio::test]
#[ignore = "needs curl"]
async fn ranges_and_conditions_are_answered_and_no_rotten_byte_is_sent() {
    let deployment = start(Wanted::THREE).await;
    deployment
        .shell(
            &format!("head -c {SIZE} /dev/urandom > big; tenure copies put big big"),
            0,
        )
        .await;
    deployment.whole(FILES).await;
    let read = |name: &str| std::fs::read(deployment.dir().join(name)).expect("a file");
    let application = &deployment.application;
    let curl = format!(
        ": > part; curl -s {} {}/big -o part -w '%{{http_code}}'",
        application.curl_options(),
        application.url(deployment.stores[0].port(FILES))
    );
    for (options, status, bytes) in [
        ("-r 0-0", "206", 0..1),
        ("-r 524287-1048576", "206", 524_287..1_048_577),
        ("-r 1100000-", "206", 1_100_000..SIZE),
        ("-r 5-99999999999", "206", 5..SIZE),
        ("-r -7", "206", SIZE - 7..SIZE),
        ("-r 1200000-", "416", 0..0),
        ("-r 1-2,5-6", "200", 0..SIZE),
        ("-r 1-2 -H 'If-Range: \"1\"'", "206", 1..3),
        ("-r 1-2 -H 'If-Range: \"2\"'", "200", 0..SIZE),
        ("-r 1-2 -H 'If-None-Match: \"7\", W/\"1\"'", "304", 0..0),
        ("-H 'If-None-Match: \"7\"'", "200", 0..SIZE),
        ("-H 'If-Match: \"1\"'", "200", 0..SIZE),
    ] {
        assert_eq!(
            deployment.shell(&format!("{curl} {options}"), 0).await,
            status,
            "{options}"
        );
        assert!(read("part") == read("big")[bytes], "{options}");
    }
    assert_eq!(
        deployment
            .shell(&format!("{curl} -H 'If-Match: \"2\"'"), 0)
            .await,
        "412"
    );

    let rot = "printf XXXXXXXX | dd of=$(ls store-1/files/items/*/big/*) bs=1 seek=600000 conv=notrunc status=none";
    assert_eq!(
        deployment
            .shell(&format!("{rot}; {curl} -r 600000-600007"), 0)
            .await,
        "206"
    );
    assert_eq!(read("part"), read("big")[600_000..600_008]);

    deployment
        .succeeds_soon("cmp big store-1/files/items/*/big/*")
        .await;
    deployment
        .shell(
            &format!("truncate -s 1M store-1/files/items/*/big/*; {curl} -r -7"),
            0,
        )
        .await;
    assert_eq!(read("part"), read("big")[SIZE - 7..]);
    assert_eq!(
        deployment
            .shell(&format!("{curl} -X PUT -d other -H 'Content-MD5: AAAA'"), 0)
            .await,
        "400"
    );
    deployment.stop().await;
}
