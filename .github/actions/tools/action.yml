name: Tools
description: Installs the Rust toolchain that the Dockerfile uses and micromamba, and caches builds.
inputs:
  cache:
    description: Keeps the caches of jobs with different builds apart.
    default: run
runs:
  using: composite
  steps:
    - run: .ci/toolchain
      shell: bash
    - uses: Swatinem/rust-cache@v2
      with:
        key: ${{ inputs.cache }}
        cache-on-failure: true
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
