name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  checks:
    uses: ./.github/workflows/checks.yml

  pack:
    strategy:
      matrix:
        include:
          - { platform: linux-x64, runner: ubuntu-24.04 }
          - { platform: linux-arm64, runner: ubuntu-24.04-arm }
          - { platform: darwin-x64, runner: macos-15-intel }
          - { platform: darwin-arm64, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      PLATFORM: ${{ matrix.platform }}
      CURFEW_FORBID_SKIPS: 1
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - uses: astral-sh/setup-uv@v10.4.2
      - run: rustup toolchain install
      - run: |
          program="$(scripts/build binary "$PLATFORM")"
          scripts/build packages "$PLATFORM" "$program"
      - run: scripts/test packages target/packages
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.platform }}
          path: target/packages
          if-no-files-found: error

  image:
    strategy:
      matrix:
        include:
          - { platform: linux-x64, runner: ubuntu-24.04 }
          - { platform: linux-arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      PLATFORM: ${{ matrix.platform }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: |
          sudo apt-get -qq update
          sudo apt-get -qq install musl-tools podman
          rustup toolchain install
      - run: scripts/build image
      - name: Log in to a node that runs from the image
        run: |
          podman run --detach --name curfew --read-only --network none localhost/curfew
          timeout 60 sh -c 'until podman exec curfew curfew health; do sleep 1; done'
          podman exec curfew curfew session start ada > /dev/null
      - run: podman save --output "curfew-image-${GITHUB_REF_NAME#v}-$PLATFORM.tar" localhost/curfew
      - uses: actions/upload-artifact@v7
        with:
          name: deployment-${{ matrix.platform }}
          path: curfew-image-*.tar
          if-no-files-found: error

  chart:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: azure/setup-helm@v5
      # The move fails if the chart's version differs from the tag.
      - run: |
          helm package configs/helm/curfew
          mv "curfew-${GITHUB_REF_NAME#v}.tgz" "curfew-chart-${GITHUB_REF_NAME#v}.tgz"
      - uses: actions/upload-artifact@v7
        with:
          name: deployment-chart
          path: curfew-chart-*.tgz
          if-no-files-found: error

  publish:
    needs: [checks, pack, image, chart]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    environment: release
    permissions:
      contents: write
      id-token: write # npm and PyPI trust this workflow
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: actions/setup-python@v7
        with:
          python-version: "3.15"
      - uses: astral-sh/setup-uv@v10.4.2
      # One after the other: each has the launcher, and downloads at the same time could damage that file.
      - uses: actions/download-artifact@v8
        with: { name: darwin-arm64, path: target/packages }
      - uses: actions/download-artifact@v8
        with: { name: darwin-x64, path: target/packages }
      - uses: actions/download-artifact@v8
        with: { name: linux-arm64, path: target/packages }
      - uses: actions/download-artifact@v8
        with: { name: linux-x64, path: target/packages }
      - run: python3 scripts/release/publish.py target/packages
        env:
          GH_TOKEN: ${{ github.token }}

  # A separate job, so that a failed upload can be retried after the release has been created.
  attach:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with: { pattern: deployment-*, merge-multiple: true }
      - run: |
          for file in curfew-*; do sha256sum "$file" > "$file.sha256"; done
          gh release upload --clobber --repo "$GITHUB_REPOSITORY" "$GITHUB_REF_NAME" curfew-*
        env:
          GH_TOKEN: ${{ github.token }}
