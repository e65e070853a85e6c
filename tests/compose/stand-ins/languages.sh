#!/usr/bin/env bash
# Builds one image under the names that examples/polyglot-saga/Dockerfile starts from, for a machine that reaches no image registry.
# It has Debian's Java, Maven and Python, and this machine's Node.js and CA certificates.
set -euo pipefail
cd "$(dirname "$0")"
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT

cp -L "$(command -v node)" /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/java/cacerts "$context"
cp -R "$(dirname "$(realpath "$(command -v npm)")")/.." "$context/npm"
mapfile -t tags < <(awk '$1 == "FROM" { print "--tag=" $2 }' ../../../examples/polyglot-saga/Dockerfile)
docker build --quiet "${tags[@]}" --file - "$context" <<'DOCKERFILE'
FROM debian:bookworm-slim
RUN mkdir -p /usr/share/man/man1 && apt-get update \
 && apt-get install --yes --no-install-recommends openjdk-17-jdk-headless maven python3-venv && python3 -m venv /opt/python
COPY ca-certificates.crt /etc/ssl/certs/
COPY cacerts /etc/ssl/certs/java/
COPY node /usr/local/bin/
COPY npm /opt/npm
RUN ln -s /opt/npm/bin/npm-cli.js /usr/local/bin/npm
ENV PATH=/opt/python/bin:$PATH PIP_CERT=/etc/ssl/certs/ca-certificates.crt NODE_EXTRA_CA_CERTS=/etc/ssl/certs/ca-certificates.crt
DOCKERFILE
