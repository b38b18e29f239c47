//! What the performance page shows, and which run of a benchmark each table comes from.

/// One table, from one run.
pub struct Section {
    pub name: &'static str,
    /// As in `cargo xtask bench NAME`.
    pub bench: &'static str,
    pub arguments: &'static str,
    /// The first column is compared with the best peer.
    pub columns: &'static [Column],
    /// The rows that are compared and drawn.
    pub rows: &'static [Line],
    /// Further rows.
    pub details: &'static [Line],
    /// The title of the chart, if there is one.
    pub chart: Option<&'static str>,
}

pub struct Column {
    pub side: Side,
    pub system: &'static str,
    pub heading: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Tenure,
    Peer,
    /// What the machine achieves without any such system, or with one that promises less.
    Baseline,
}

pub struct Line {
    pub metric: &'static str,
    pub heading: &'static str,
}

const fn column(side: Side, system: &'static str, heading: &'static str) -> Column {
    Column {
        side,
        system,
        heading,
    }
}

const fn line(metric: &'static str, heading: &'static str) -> Line {
    Line { metric, heading }
}

const TENURE: Column = column(Side::Tenure, "tenure-tls", "Tenure");
const SHORT_LEASE: Column = column(Side::Tenure, "tenure-300", "Tenure, lease=300ms");
const SENTINEL: Column = column(Side::Peer, "sentinel-500", "Sentinel");

const FAULTS: &[Line] = &[
    line("kill: Served", "The primary is killed"),
    line("stop: Served", "Its machine freezes"),
    line("hang: Served", "It hangs, its agent runs"),
    line("cut: Served", "Its machine is cut off"),
    line("switchover: Pause", "A switchover"),
];

const OF_ALL_FAULTS: &[Line] = &[
    line("RoundTrip", "A round trip"),
    line("Write", "One write, without a fault"),
    line("Acknowledged", "Acknowledged writes"),
    line("Lost", "Lost among those"),
    line("Unfinished", "Faults without a recovery"),
];

const fn failover(
    name: &'static str,
    columns: &'static [Column],
    arguments: &'static str,
) -> Section {
    Section {
        name,
        bench: "failover",
        arguments,
        columns,
        rows: FAULTS,
        details: OF_ALL_FAULTS,
        chart: None,
    }
}

const REDIS: Section = Section {
    chart: Some("The time without acknowledged writes"),
    ..failover(
        "redis",
        &[
            TENURE,
            SHORT_LEASE,
            SENTINEL,
            column(Side::Peer, "valkey-300", "Valkey Cluster"),
        ],
        "--rounds 5 --only switchover,kill,stop,hang,cut --tls --skip tenure --lease-ms 300 --sentinel-down-after 500",
    )
};

const POSTGRES: Section = Section {
    chart: Some("The time without commits"),
    ..failover(
        "postgres",
        &[
            TENURE,
            column(Side::Peer, "patroni", "Patroni"),
            column(Side::Baseline, "by-hand", "The steps by hand"),
        ],
        "--store postgres --rounds 3 --tls --skip tenure",
    )
};

const POSTGRES_PROXY: Section = Section {
    name: "postgres-proxy",
    bench: "proxy",
    arguments: "--store postgres --turns 8 --turn-ms 2000",
    columns: &[
        column(Side::Tenure, "plain", "Plain proxy"),
        column(Side::Baseline, "unguarded", "The same without the guard"),
        column(Side::Tenure, "durable", "Durable proxy"),
        column(Side::Baseline, "direct", "No proxy"),
    ],
    rows: &[
        line("tpcb-like, 16 client(s)", "TPC-B, 16 clients"),
        line("tpcb-like, 1 client(s)", "TPC-B, 1 client"),
        line("select-only, 16 client(s)", "Only reads, 16 clients"),
        line("select-only, 1 client(s)", "Only reads, 1 client"),
    ],
    details: &[],
    chart: None,
};

const MARIADB_PROXY: Section = Section {
    name: "mariadb-proxy",
    bench: "proxy",
    arguments: "--store mariadb --turns 6 --turn-ms 2000",
    columns: &[
        column(Side::Tenure, "durable", "Durable proxy"),
        column(Side::Tenure, "plain", "Plain proxy"),
        column(Side::Baseline, "direct", "No proxy"),
    ],
    rows: &[
        line(
            "oltp_read_write, 16 client(s)",
            "Reads and writes, 16 clients",
        ),
        line("oltp_read_write, 1 client(s)", "Reads and writes, 1 client"),
        line("oltp_point_select, 16 client(s)", "Only reads, 16 clients"),
    ],
    details: &[],
    chart: None,
};

const PROXY: Section = Section {
    name: "proxy",
    bench: "proxy",
    arguments: "--turns 5 --turn-ms 500 --connections 1000",
    columns: &[
        column(Side::Tenure, "durable", "Durable proxy"),
        column(Side::Tenure, "plain", "Plain proxy"),
        column(Side::Peer, "haproxy-wait", "HAProxy and WAIT"),
        column(Side::Baseline, "haproxy", "HAProxy"),
        column(Side::Baseline, "haproxy-1-thread", "HAProxy, 1 thread"),
    ],
    rows: &[
        line("1 client", "1 client"),
        line("50 clients", "50 clients"),
        line("200 clients", "200 clients"),
        line("50 clients, pipelines of 16", "Pipelines of 16"),
        line(
            "8 clients, a connection for each request",
            "New connections, 8 clients",
        ),
        line(
            "50 clients, a connection for each request",
            "New connections, 50 clients",
        ),
    ],
    details: &[line("1 client, p50", "Latency with 1 client")],
    chart: Some("Writes to Redis through a proxy"),
};

const ETCD: Section = Section {
    name: "etcd",
    bench: "etcd",
    arguments: "--rounds 3 --seconds 3 --systems etcd-tls,tenure-tls --only writes,reads,leader-loss",
    columns: &[TENURE, column(Side::Peer, "etcd-tls", "etcd")],
    rows: &[
        line("durable writes, 1 client", "Writes, 1 client"),
        line("durable writes, 64 clients", "Writes, 64 clients"),
        line("durable writes, 256 clients", "Writes, 256 clients"),
        line("linearizable reads, 1 client", "Reads, 1 client"),
        line("linearizable reads, 64 clients", "Reads, 64 clients"),
        line("linearizable reads, 256 clients", "Reads, 256 clients"),
        line("leader loss", "The leader is killed"),
    ],
    details: &[],
    chart: Some("Three servers of Tenure and of etcd"),
};

const WATCHERS: Section = Section {
    name: "watchers",
    bench: "etcd",
    arguments: "--rounds 3 --changes 50 --systems etcd,tenure --only watchers",
    columns: &[
        column(Side::Tenure, "tenure", "Tenure"),
        column(Side::Peer, "etcd", "etcd"),
        column(Side::Baseline, "machine", "Bare gRPC"),
    ],
    rows: &[line("last of 1000 watchers", "The last of 1,000 watchers")],
    details: &[],
    chart: None,
};

const RUN: Section = Section {
    name: "run",
    bench: "singleton",
    arguments: "--rounds 3",
    columns: &[
        column(Side::Tenure, "tenure", "tenure run"),
        column(Side::Peer, "etcd", "etcdctl lock"),
    ],
    rows: &[
        line("CleanExit", "The program exits"),
        line("ProgramKilled", "The program is killed"),
        line("WrapperKilled", "The wrapper is killed"),
        line("AllKilled", "All processes are killed"),
        line("Cut", "The machine is cut off"),
    ],
    details: &[],
    chart: Some("The time until the program starts on a standby"),
};

const SIZE: Section = Section {
    name: "size",
    bench: "size",
    arguments: "--rounds 10",
    columns: &[
        column(Side::Tenure, "alone", "Alone"),
        column(Side::Tenure, "services", "2,000 services"),
        column(Side::Tenure, "full", "Full cluster"),
    ],
    rows: &[
        line(
            "failover on nodes with few instances",
            "Failover, 30 instances on each node",
        ),
        line(
            "failover on nodes with many instances",
            "Failover, 200 instances on each node",
        ),
    ],
    details: &[
        line("memory of the leader", "Memory of the leader"),
        line("CPU of the leader", "CPU of the idle leader"),
        line("CPU of all processes", "CPU of all processes"),
        line("failovers without a fault", "Failovers without a fault"),
        line("interrupted watches", "Interrupted watches"),
    ],
    chart: None,
};

pub const SECTIONS: [Section; 13] = [
    REDIS,
    failover(
        "mariadb",
        &[TENURE],
        "--store mariadb --rounds 5 --tls --skip tenure",
    ),
    failover(
        "mysql",
        &[TENURE],
        "--store mysql --rounds 3 --tls --skip tenure",
    ),
    POSTGRES,
    failover(
        "redis-zones",
        &[TENURE, SHORT_LEASE, SENTINEL],
        "--round-trip-ms 2 --rounds 3 --only switchover,kill,stop,hang,cut --tls --skip tenure,valkey \
         --lease-ms 300 --sentinel-down-after 500",
    ),
    failover(
        "mariadb-zones",
        &[TENURE],
        "--round-trip-ms 2 --store mariadb --rounds 3 --tls --skip tenure",
    ),
    PROXY,
    POSTGRES_PROXY,
    MARIADB_PROXY,
    ETCD,
    WATCHERS,
    RUN,
    SIZE,
];
