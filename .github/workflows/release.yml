# A tag v1.2.3 becomes a GitHub release with every package, and images in this repository's container registry.
# Nothing goes to PyPI or npm: docs/contributing/releasing.md has those steps. A manual run builds and tests only.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  packages:
    strategy:
      matrix:
        # Each program is built on its own architecture, because packaging and testing run it.
        include:
          - { target: x86_64-unknown-linux-gnu, runner: ubuntu-24.04 }
          - { target: aarch64-unknown-linux-gnu, runner: ubuntu-24.04-arm }
          - { target: x86_64-apple-darwin, runner: macos-15-intel }
          - { target: aarch64-apple-darwin, runner: macos-15 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    env:
      PILLION: target/release/pillion
      NPM_SCOPE: ${{ vars.NPM_SCOPE }}
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/languages
      - name: Build on Debian 12
        # The tests and the figures are from its glibc, and the images take their libraries from it.
        if: runner.os == 'Linux'
        run: |
          sudo apt-get update && sudo apt-get install --yes postgresql
          docker build --target binaries --output target/release .
          echo "SHOP=target/release/shop" >> "$GITHUB_ENV"
      - name: Build on macOS
        if: runner.os == 'macOS'
        run: |
          brew install postgresql@17
          echo "$(brew --prefix postgresql@17)/bin" >> "$GITHUB_PATH"
          cargo build --release --locked --package pillion
      - name: The version matches the tag
        if: github.event_name == 'push'
        run: test "$("$PILLION" --version)" = "pillion ${GITHUB_REF_NAME#v}"
      - run: make dist test-packages
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.target }}
          path: target/dist/

  images:
    needs: packages
    strategy:
      matrix:
        include:
          - { machine: x86_64, runner: ubuntu-24.04 }
          - { machine: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    permissions:
      contents: read
      packages: write
    env:
      MACHINE: ${{ matrix.machine }}
    steps:
      - uses: actions/checkout@v7
      - uses: ./.github/actions/languages
      - uses: actions/download-artifact@v8
        with:
          name: ${{ matrix.machine }}-unknown-linux-gnu
          path: target/dist
      - name: Build the images from the archive's programs
        run: |
          mkdir target/programs
          tar -xzf target/dist/*.tar.gz -C target/programs --strip-components=1
          for target in pillion saga testcontainers; do
            docker build --build-context programs=target/programs --target "$target" --tag "localhost/$target" .
          done
          docker run --rm localhost/pillion --version
      - run: |
          sudo apt-get update && sudo apt-get install --yes kcat
          make test-testcontainers PILLION=target/programs/pillion ONLY="java python"
      - name: Push this architecture's images
        if: github.event_name == 'push'
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          for suffix in "" -saga -testcontainers; do
            target=${suffix#-}
            image=ghcr.io/${GITHUB_REPOSITORY,,}$suffix:$GITHUB_REF_NAME-$MACHINE
            docker tag "localhost/${target:-pillion}" "$image"
            docker push "$image"
          done

  release:
    if: github.event_name == 'push'
    needs: images
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          path: artifacts
      - name: Tag the images for both architectures
        # The Helm chart and Testcontainers need the version without its v.
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          for image in "ghcr.io/${GITHUB_REPOSITORY,,}"{,-saga,-testcontainers}; do
            docker buildx imagetools create --tag "$image:$GITHUB_REF_NAME" --tag "$image:${GITHUB_REF_NAME#v}" \
              --tag "$image:latest" "$image:$GITHUB_REF_NAME"-{x86_64,aarch64}
          done
      - name: Create the release
        # Every platform's artifact has the main npm package and the libraries, with the same contents.
        run: |
          mkdir dist
          find artifacts -type f -exec cp {} dist/ \;
          (cd dist && sha256sum -- *) > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes dist/* SHA256SUMS
