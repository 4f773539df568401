name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

env:
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  linux:
    runs-on: ubuntu-24.04
    # The slow steps need root on Debian, for namespaces, mounts and loop devices.
    container:
      image: rust:1.100-bookworm
      # The step `image` mounts overlays, whose upper layer in /tmp cannot itself be on the container's overlay.
      options: --privileged --init --volume /dev:/dev --volume /tmp
    steps:
      - uses: actions/checkout@v6
        with:
          # The upgrade test builds the previous release from the history.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      # setup-python has no builds for Debian.
      - uses: astral-sh/setup-uv@v7
      - run: uv python install --default && uv python dir --bin >>"$GITHUB_PATH"
      # The checkout belongs to the runner's user.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # It installs the tools, and runs `cargo xtask test` and `cargo xtask test --slow`.
      - run: .ci/run
      # These by-hand steps need no further tools, and this runner has the time.
      - run: cargo xtask test presets balancing object-stores image

  macos:
    runs-on: macos-15
    # Until this job has passed once, it blocks no release.
    continue-on-error: true
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: actions/setup-python@v6
      # In CI, scripts run under `timeout`.
      - run: brew install coreutils
      - run: cargo xtask test
