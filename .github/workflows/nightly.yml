name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    strategy:
      fail-fast: false
      matrix:
        group: [system, optimised, install, fuzz]
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      # The upgrade tests build the previous release.
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/tools
        with:
          cache: ${{ matrix.group }}
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/nightly "$GROUP"
        env:
          GROUP: ${{ matrix.group }}
      # The cache is pruned and saved as the runner's user.
      - run: sudo chown -R "$USER" . "$HOME/.cargo"
        if: always()
