name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  # The optimised build runs the program, so each architecture needs a machine of its own.
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: packaging/release.sh check "$GITHUB_REF_NAME"
      - run: .ci/toolchain
      - run: packaging/pgo.sh
      - run: packaging/release.sh pack target/pgo/tradewind
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: dist/release/
          if-no-files-found: error

  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          path: dist/release/
          merge-multiple: true
      - run: packaging/release.sh finish
      - run: packaging/release.sh push "$IMAGE_REPOSITORY"
        if: vars.IMAGE_REPOSITORY != ''
        env:
          IMAGE_REPOSITORY: ${{ vars.IMAGE_REPOSITORY }}
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
      - run: packaging/release.sh draft
        env:
          GH_TOKEN: ${{ github.token }}
