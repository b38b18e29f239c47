name: Nightly

# The full tier, new seeds and long runs. A failure prints its seed and the command that repeats it.
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

jobs:
  check:
    name: ${{ matrix.check }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: rust:1.100-bookworm
      # Namespaces and mounts need the privilege. `--init` reaps the processes whose parents a test has killed.
      options: --privileged --init --shm-size 2g
    strategy:
      fail-fast: false
      matrix:
        check:
          - simulate --minutes 30
          - simulate --exhaustive 3
          - stress system --seeds 200 --seed "$(date +%s)"
          - stress chaos
          - stress power-loss
          - stress fuzz --minutes 30
          - verify planted --first
        # `install` names what a check needs, as `cargo xtask install` does.
        include:
          - { check: test --full, tool: cargo-nextest@0.9.143, install: tests mysql postgres }
          - { check: stress copies, install: tests }
          - { check: stress operators, install: tests mysql }
          - { check: stress aimed, install: tests mysql postgres }
          - { check: stress breakages, install: tests mysql }
          - { check: stress trials, install: tests mysql }
          - { check: verify upgrade, install: upgrade }
          - { check: verify stores, install: tests mysql postgres }
          - { check: verify clients, install: tests clients }
          - { check: verify alerts, install: tests alerts }
          - { check: book, tool: mdbook@0.5.2 }
          - { check: verify mutants, tool: cargo-mutants }
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build the latest release from the history.
          fetch-depth: 0
      # The checkout belongs to another user than the container's.
      - run: git config --global --add safe.directory "$PWD"
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - if: matrix.tool
        uses: taiki-e/install-action@v2
        with:
          tool: ${{ matrix.tool }}
      # MySQL, PostgreSQL 18, Go and the other versions of the stores come from conda-forge.
      - if: matrix.install
        uses: mamba-org/setup-micromamba@v3
      - if: matrix.install
        env:
          NEEDS: ${{ matrix.install }}
        run: |
          apt-get update
          for need in $NEEDS; do cargo xtask install "$need"; done
      - run: cargo xtask ${{ matrix.check }}

  # The packages on machines with systemd. The program is built here, so that it fits the glibc of those machines.
  packages:
    strategy:
      fail-fast: false
      matrix:
        debian: [bookworm, trixie]
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: rust:1.100-bookworm
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Install the tools and the applications
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends debootstrap iproute2 procps rpm python3-venv ruby-sidekiq
          python3 -m venv "$RUNNER_TEMP/python"
          "$RUNNER_TEMP/python/bin/pip" install pymysql 'psycopg[binary]' celery packaging rq redis ansible-core
          npm install --ignore-scripts --prefix "$RUNNER_TEMP/node" bullmq ioredis
      - name: Make the machines' Debian
        run: debootstrap --variant=minbase --include="$(paste -sd , tests/packages/trial.d/packages.txt)" ${{ matrix.debian }} "$RUNNER_TEMP/debian"
      - run: cargo build --release --locked --package tenure --package 'tenure-guard*'
      - name: Run the trial
        run: |
          # The machines' disks are overlays, which cannot lie on the container's own.
          export TMPDIR="$RUNNER_TEMP" APP_PYTHON="$RUNNER_TEMP/python/bin/python" NODE_PATH="$RUNNER_TEMP/node/node_modules"
          export PATH="$RUNNER_TEMP/python/bin:$PATH"
          tests/packages/trial "$RUNNER_TEMP/debian" target/release/tenure
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: trial-log-${{ matrix.debian }}
          path: target/trial.log

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-deny
      - run: cargo deny --locked check
