# A tag v1.2.3 becomes a release: static binaries and Debian packages for two machines, the demo's shop, and images for both.
#
# Each is built on a machine of its own kind; musl's C compiler builds what is C (ring, zstd), so that nothing is linked
# from the system.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  binaries:
    strategy:
      matrix:
        include:
          - { machine: x86_64, runner: ubuntu-24.04 }
          - { machine: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    env:
      TARGET: ${{ matrix.machine }}-unknown-linux-musl
    steps:
      - uses: actions/checkout@v4
      - run: sudo apt-get update && sudo apt-get install --yes musl-tools
      - run: |
          rustup toolchain install 1.95 --profile minimal --target "$TARGET"
          rustup default 1.95
      - run: cargo build --release --locked --package pillion --target "$TARGET"
      # The shop is not static, so it is built on Debian 12, as in its image.
      - run: |
          docker build --target saga --output saga-image .
          cp saga-image/usr/local/bin/shop "$RUNNER_TEMP/shop"
      - name: The binary needs no library and answers
        run: |
          file "target/$TARGET/release/pillion" | grep -E 'static(ally|-pie) linked'
          "target/$TARGET/release/pillion" version --json
          timeout 120 "target/$TARGET/release/pillion" broker --data-dir "$RUNNER_TEMP/data" --listen 127.0.0.1:19092 &
          for attempt in $(seq 50); do
            "target/$TARGET/release/pillion" topic list -b 127.0.0.1:19092 --timeout 1 && exit 0
            sleep 0.1
          done
          exit 1
      - name: Completions and manual pages
        run: make package-files PILLION="target/$TARGET/release/pillion"
      - name: Archive
        run: |
          name="pillion-${GITHUB_REF_NAME#v}-${{ matrix.machine }}-linux"
          mkdir -p "dist/$name"
          cp "target/$TARGET/release/pillion" "$RUNNER_TEMP/shop" LICENSE README.md CHANGELOG.md "dist/$name"
          cp -r target/package-files "dist/$name/share"
          tar -C dist -czf "dist/$name.tar.gz" "$name"
          rm -r "dist/${name:?}"
      - name: Debian package
        run: |
          cargo install --locked cargo-deb@3
          cargo deb --package pillion --target "$TARGET" --no-build --no-strip --output dist/
      - run: cd dist && sha256sum -- * > "SHA256SUMS-${{ matrix.machine }}"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.machine }}
          path: dist/

  image:
    strategy:
      matrix:
        include:
          - { target: pillion, suffix: "" }
          - { target: saga, suffix: -saga }
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v4
      - uses: docker/setup-qemu-action@v3
      - uses: docker/setup-buildx-action@v3
      - uses: docker/login-action@v3
        with:
          registry: ghcr.io
          username: ${{ github.actor }}
          password: ${{ secrets.GITHUB_TOKEN }}
      - uses: docker/build-push-action@v6
        with:
          context: .
          target: ${{ matrix.target }}
          platforms: linux/amd64,linux/arm64
          push: true
          tags: |
            ghcr.io/${{ github.repository }}${{ matrix.suffix }}:${{ github.ref_name }}
            ghcr.io/${{ github.repository }}${{ matrix.suffix }}:latest

  release:
    needs: [binaries, image]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          path: dist
          merge-multiple: true
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --verify-tag --generate-notes dist/*
        env:
          GH_TOKEN: ${{ github.token }}
