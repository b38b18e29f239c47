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
        include:
          - { check: test --full, tool: cargo-nextest@0.9.143, install: tests mysql }
          - { check: "test --full upgrade::", tool: cargo-nextest@0.9.143, install: tests, released: true }
          - { check: verify upgrade, install: tests }
          - { check: stress copies, install: tests }
          - { check: stress operators, install: tests mysql }
          - { check: stress aimed, install: tests mysql }
          - { check: stress trials, install: tests mysql }
          - { check: verify alerts, install: tests alerts }
          - { check: book, tool: mdbook@0.5.2 }
          - { check: verify mutants, tool: cargo-mutants }
    steps:
      - uses: actions/checkout@v4
      # The checkout belongs to another user than the container's.
      - run: git config --global --add safe.directory "$PWD"
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - if: matrix.tool
        uses: taiki-e/install-action@v2
        with:
          tool: ${{ matrix.tool }}
      # MySQL comes from conda-forge.
      - if: contains(matrix.install, 'mysql')
        uses: mamba-org/setup-micromamba@v2
      - if: matrix.install
        env:
          NEEDS: ${{ matrix.install }}
        run: for need in $NEEDS; do cargo xtask install "$need"; done
      - if: matrix.released
        name: Build the latest release
        run: |
          # The checkout has no tags.
          git fetch --depth 1 origin 'refs/tags/v*:refs/tags/v*'
          tag=$(git -c versionsort.suffix=- tag --list 'v*' --sort=-version:refname | grep -vx -e v0.1.0 -e v0.2.0 | head -n 1)
          # Before the first release, the current program runs beside itself.
          [ -n "$tag" ] || exit 0
          git worktree add --detach "$RUNNER_TEMP/released" "$tag"
          cd "$RUNNER_TEMP/released"
          cargo build --locked -p tenure --target-dir target
          echo "TENURE_RELEASED=$PWD/target/debug/tenure" >> "$GITHUB_ENV"
      - run: cargo xtask ${{ matrix.check }}

  dependencies:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-deny
      - run: cargo deny --locked check
