name: Checks

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  all:
    runs-on: ubuntu-24.04
    # Debian, and root with the right to make namespaces: the tests need both.
    container:
      image: node:26-bookworm
      options: --privileged --init
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the chart is tested against an earlier release
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3 # installs actionlint, Go, .NET, Helm, and Kubernetes
        with:
          init-shell: none
      - uses: actions/setup-java@v6
        with: { distribution: temurin, java-version: 25 }
      - uses: dtolnay/rust-toolchain@stable # installs rustup
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          micromamba create --quiet --yes --prefix /opt/tools --channel conda-forge python=3.15 pip
          micromamba install --quiet --yes --prefix /opt/tools --channel conda-forge --no-deps maven=3.10
          echo /opt/tools/bin >>"$GITHUB_PATH"
      - uses: actions/cache@v6
        with:
          # The scripts decide which contents are still valid, so the latest cache is always usable.
          key: checks-${{ github.sha }}
          restore-keys: checks-
          path: |
            ~/.cache/curfew-checks
            ~/.cache/go-build
      - run: .ci/run
      - run: scripts/interop console browser applications suite providers aspnet go-guide java-guide organizations openapi issuer pack helm leases rustdoc
        env:
          CURFEW_FORBID_SKIPS: 1

  macos:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: scripts/test macos
        env:
          CURFEW_FORBID_SKIPS: 1
