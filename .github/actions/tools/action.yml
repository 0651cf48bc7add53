name: Tools
description: Installs the Rust toolchain that the Dockerfile uses, and micromamba.
runs:
  using: composite
  steps:
    - run: .ci/toolchain
      shell: bash
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
