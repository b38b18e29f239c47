name: Release

# A tag such as v0.3.0 makes a draft of the release, which a maintainer reads and then publishes.
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    # The packages need a glibc as new as the one that they were built with, so this is the oldest Debian that we test.
    container:
      image: rust:1.100-bookworm
      # `--init` reaps the processes whose parents a test has killed.
      options: --init
    steps:
      - uses: actions/checkout@v7
      - run: apt-get update && apt-get install --yes --no-install-recommends musl-tools rpm
      - run: packaging/release "$GITHUB_REF_NAME"
      # No other workflow runs a program that is linked with musl.
      - name: Test the static program
        run: |
          cargo test --locked --package tenure-host --target "$(uname -m)-unknown-linux-musl"
          # Some tests look for the program in PATH, by its usual name.
          install -D target/dist/*-static target/static/tenure
          TENURE_PROGRAM=$PWD/target/static/tenure cargo test --locked --test e2e --test demo
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: target/dist
          if-no-files-found: error

  # This job alone may write, and it runs none of the repository's code or dependencies.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
      - name: Check the files of each architecture, and put them together
        run: |
          for part in ubuntu-*; do
            (cd "$part" && sha256sum --check --strict SHA256SUMS)
            cat "$part/SHA256SUMS" >> SHA256SUMS
            mv "$part"/tenure* "$part/NOTES.md" .
          done
      - name: Create the draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          # The changelog's links are relative to the root of the repository.
          sed -i "s|](\([^:)]*\))|]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/\1)|g" NOTES.md
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Tenure ${GITHUB_REF_NAME#v}" \
            --notes-file NOTES.md ./tenure* SHA256SUMS
