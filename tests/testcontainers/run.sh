#!/usr/bin/env bash
# Builds the Testcontainers image, starts it with each language's stock Kafka module in each of the module's modes, and
# runs check.sh against it. It needs Docker, kcat, and Maven, Python's venv module, npm or Go.
#
#   tests/testcontainers/run.sh [java] [python] [node] [go]       PILLION=program skips the compilation
set -euo pipefail
cd "$(dirname "$0")/../.."
(($#)) || set -- java python node go

name=pillion-testcontainers-test-$$
work=$(mktemp -d)
# Some modules compare the tag with Confluent's versions, and use KRaft only with a high one.
export IMAGE=localhost/$name:0.6.0 KRAFT_IMAGE=localhost/$name:8.0.0 NETWORK=$name CHECK=$work/check.sh
export TESTCONTAINERS_RYUK_DISABLED=true TESTCONTAINERS_CHECKS_DISABLE=true
export TESTCONTAINERS_HOST_OVERRIDE=127.0.0.1 TESTCONTAINERS_CONNECTION_MODE=docker_host

finish() {
  local container
  for container in $(docker ps --all --quiet --filter "network=$NETWORK"); do
    docker logs --tail 30 "$container" || true
    docker rm --force "$container" || true
  done
  docker network rm "$NETWORK" >/dev/null || true
  docker rmi --no-prune "$IMAGE" "$KRAFT_IMAGE" >/dev/null || true
  rm -rf "$work"
}
trap finish EXIT
trap 'exit 130' INT TERM

cp -R tests/testcontainers/. "$work"
source=(--build-arg PROFILE=demo)
if [[ -n ${PILLION:-} ]]; then
  mkdir "$work/programs"
  cp "$PILLION" "$work/programs/pillion"
  source=(--build-context "programs=$work/programs")
fi
docker buildx build --load "${source[@]}" --target testcontainers --tag "$IMAGE" --tag "$KRAFT_IMAGE" .
# The random ports are published on the loopback interface only.
docker network create --opt com.docker.network.bridge.host_binding_ipv4=127.0.0.1 "$NETWORK" >/dev/null

for language; do
  cd "$work/$language"
  case $language in
  java)
    mvn --batch-mode --quiet dependency:copy-dependencies -DoutputDirectory=libs
    java -cp 'libs/*' Modules.java
    ;;
  python)
    python3 -m venv venv
    venv/bin/pip install --quiet --no-compile --requirement requirements.txt
    venv/bin/python modules.py
    ;;
  node)
    npm install --silent --ignore-scripts
    node modules.mjs
    ;;
  go) go run . ;;
  esac
done
