name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      # As root, the script installs its tools and runs the tests in network namespaces.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run
      # The cache is pruned and saved as the runner's user.
      - run: sudo chown -R "$USER" . "$HOME/.cargo"
        if: always()

  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: .ci/toolchain
      - uses: Swatinem/rust-cache@v2
      # A terminal on a Mac begins with this limit of open files.
      - run: ulimit -Sn 256 && tests/readme.sh tour
