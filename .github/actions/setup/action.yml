name: setup
description: Installs the project's version of Rust, and micromamba
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
        rustup default "$version"
        # The checks run as root, with this toolchain. Some of them start programs as other users.
        echo "RUSTUP_HOME=$HOME/.rustup" >>"$GITHUB_ENV"
        echo "CARGO_HOME=$HOME/.cargo" >>"$GITHUB_ENV"
        chmod o+x "$HOME"
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
