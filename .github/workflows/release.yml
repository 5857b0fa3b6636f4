# Builds the release files for a version tag, and attaches them to a draft release. See "Release" in CONTRIBUTING.md.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]

permissions: {}

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    permissions:
      contents: read
    env:
      RUSTUP_TOOLCHAIN: "1.95"
      DEBFULLNAME: ${{ vars.DEBFULLNAME }}
      DEBEMAIL: ${{ vars.DEBEMAIL }}
      DEBIAN_MIRROR: ${{ vars.DEBIAN_MIRROR }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: |
          version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "The tag is $GITHUB_REF_NAME, but Cargo.toml has $version" && exit 1; }
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: Install clang
        if: runner.os == 'Linux'
        run: sudo apt-get update && sudo apt-get install --yes clang llvm
      - name: Build
        run: cmtp-server/packaging/build --release
      - name: Test in Debian 11
        if: runner.os == 'Linux'
        # This packages the same programs again, so that the uploaded files are the tested ones.
        run: |
          sudo apt-get update
          sudo apt-get install --yes debootstrap debian-archive-keyring systemd-container
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" \
            cmtp-server/packaging/build --release --try --binaries "$PWD/target/$(uname -m)-unknown-linux-gnu/dist"
      - uses: actions/upload-artifact@v5
        with:
          name: ${{ matrix.runner }}
          path: target/package
          if-no-files-found: error

  # The only job that can write. It runs no code from the repository.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v6
        with:
          path: built
      - name: Merge the files and checksums
        # Both Linux builds have verify.html. The last check fails if they differ.
        run: |
          mkdir files
          for folder in built/*; do cp "$folder"/* files; done
          sort --unique built/*/SHA256SUMS | sort --key 2 >files/SHA256SUMS
          cd files && sha256sum --check --strict SHA256SUMS
      - name: Check that GitHub keeps the names
        run: |
          renamed=$(find files -type f -name '*[!-+._A-Za-z0-9]*')
          [ -z "$renamed" ] || { echo "GitHub would rename $renamed, so SHA256SUMS would not match" && exit 1; }
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "$GITHUB_REF_NAME" --notes "See CHANGELOG.md." files/*
