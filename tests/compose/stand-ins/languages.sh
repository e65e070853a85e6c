#!/usr/bin/env bash
# Builds one image under the names that examples/polyglot-saga/Dockerfile starts from, for a machine that reaches no image registry.
# It has this machine's Java, Maven, Node.js, Python and CA certificates. Python must have a directory of its own, as with pyenv.
set -euo pipefail
cd "$(dirname "$0")"
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT

# Prints the directory in whose `bin` a program is installed.
home_of() { dirname "$(dirname "$(realpath "$(command -v "$1")")")"; }

cp -L "$(command -v node)" /etc/ssl/certs/ca-certificates.crt "$context"
cp -R "$(home_of npm)" "$context/npm"
# The links lead to the certificates and the configuration in /etc.
cp -RL "$(home_of java)" "$context/java"
cp -RL "$(home_of mvn)" "$context/maven"
cp -RH "$(python3 -c 'import sys; print(sys.base_prefix)')" "$context/python"
mapfile -t tags < <(awk '$1 == "FROM" { print "--tag=" $2 }' ../../../examples/polyglot-saga/Dockerfile)
docker build --quiet "${tags[@]}" --file - "$context" <<'DOCKERFILE'
FROM debian:bookworm-slim
RUN apt-get update && apt-get install --yes --no-install-recommends libatomic1
COPY ca-certificates.crt /etc/ssl/certs/
COPY java /opt/java
COPY maven /opt/maven
COPY node /usr/local/bin/
COPY npm /opt/npm
COPY python /opt/python-home
RUN ln -s /opt/npm/bin/npm-cli.js /usr/local/bin/npm && /opt/python-home/bin/python3 -m venv /opt/python
ENV PATH=/opt/python/bin:/opt/java/bin:/opt/maven/bin:$PATH
ENV PIP_CERT=/etc/ssl/certs/ca-certificates.crt NODE_EXTRA_CA_CERTS=/etc/ssl/certs/ca-certificates.crt
DOCKERFILE
