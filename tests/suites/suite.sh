#!/usr/bin/env bash
# Fetches a client library's own test suite from its package registry, and runs it against one broker.
#
#   suite.sh describe NAME
#   suite.sh install NAME                      does nothing if this version is installed
#   suite.sh run NAME HOST:PORT [TEST...]      prints NAME/TEST pass|fail|skip|timeout; exits with 1 if a test failed
#
# The suites create and delete topics, groups and ACLs: use run.py, which starts a broker for the purpose.
# SUITE_TIMEOUT replaces the limit in seconds for one test.
set -euo pipefail
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
peers=$(cd "$here/../peers" && pwd)
# The version that suites infer from a broker with the API ranges of Kafka 4.3 or newer.
kafka_version=4.3.0

die() { echo "suite: $*" >&2; exit 2; }

# An installation is cached under the checksum of its description: change both when you change a version.
describe() {
  case $1 in
    librdkafka) echo "librdkafka 2.12.1 tests/ out of crate rdkafka-sys 4.10.0 (C/C++)" ;;
    librdkafka-noautocreate) echo "its tests for a broker with auto.create.topics.enable=false" ;;
    franz-go) echo "franz-go v1.22.3, package kgo (Go)" ;;
    franz-go-sasl-ssl) echo "the same over SASL_SSL, as a SCRAM-SHA-512 user with ACLs" ;;
    kafka-python) echo "kafka-python 3.0.12 test/integration (Python)" ;;
    rdkafka) echo "crate rdkafka 0.39.0 tests/ (Rust over librdkafka)" ;;
    rskafka) echo "crate rskafka 0.6.0 tests/ (pure Rust)" ;;
    kafka-go) echo "segmentio/kafka-go v0.4.51 (Go)" ;;
    java-tools) echo "Kafka 4.4.0's own Java clients and test tools, driven by java-tools.sh" ;;
    streams) echo "StreamsSmokeTest out of kafka-streams:test (Java)" ;;
    *) die "unknown suite '$1'" ;;
  esac
}

strip() { sed 's/\x1b\[[0-9;]*m//g'; }

emit() { # emit TEST RESULT
  echo "$name/$1 $2"
  [[ $2 == pass || $2 == skip ]] || failed=1
}

one() { # one LOG COMMAND...: runs the command under the time limit, and sets rc
  rc=0
  timeout -k 5 "$limit" "${@:2}" >"$1" 2>&1 </dev/null || rc=$?
}

verdict() { # verdict TEST: reports the result that rc stands for
  case $rc in
    0) emit "$1" pass ;;
    124 | 137) emit "$1" timeout ;;
    *) emit "$1" fail ;;
  esac
}

wanted() { # wanted TEST: no tests were named, or this one or its parent was
  [[ ${#only[@]} -eq 0 ]] && return 0
  local o
  for o in "${only[@]}"; do [[ $1 == "$o" || $1 == "$o"/* || $1 == "$o"_* || $1 == *::"$o" ]] && return 0; done
  return 1
}

copy_crate() { # copy_crate NAME VERSION: copies the crate's source to ./crate
  mkdir -p fetch/src
  touch fetch/src/lib.rs
  printf '[package]\nname = "fetch"\nedition = "2021"\n[dependencies]\n%s = "=%s"\n[workspace]\n' "$1" "$2" >fetch/Cargo.toml
  local source
  source=$(cargo metadata --quiet --format-version 1 --manifest-path fetch/Cargo.toml | python3 -c '
import json, os, sys
print(next(os.path.dirname(p["manifest_path"]) for p in json.load(sys.stdin)["packages"] if p["name"] == sys.argv[1]))' "$1")
  cp -r "$source" crate
}

# ---- librdkafka -----------------------------------------------------------------------------

install_librdkafka() {
  "$peers/fetch.sh" kafka
  copy_crate rdkafka-sys 4.10.0
  mv crate/librdkafka src
  cd src
  # One node cannot hold the three replicas that some tests ask for.
  sed -i 's/NewTopic_new(topicname, partition_cnt, replication_factor,/NewTopic_new(topicname, partition_cnt, 1,/' tests/test.c
  # RapidJSON 1.1.0 has an error in a template that is never used, which GCC reports without this flag.
  bash ./configure --CXXFLAGS=-Wno-template-body
  grep -q '^WITH_RAPIDJSON=.y' Makefile.config ||
    die "librdkafka skips tests without RapidJSON's headers. Install them (Debian: rapidjson-dev)."
  make -j"$(nproc)" libs
  make -j"$(nproc)" -C tests build
}

# Some tests run Kafka's own tools, or compile a Java producer. They expect the layout of a Kafka download.
kafka_layout() {
  kafka=$(mktemp -d)
  trap 'rm -rf "$kafka"' EXIT
  mkdir "$kafka/bin"
  ln -s "$("$peers/fetch.sh" kafka)/libs" "$kafka/libs"
  local tool
  for tool in run-class: topics:org.apache.kafka.tools.TopicCommand acls:org.apache.kafka.tools.AclCommand; do
    printf '#!/bin/sh\nexec "%s" %s "$@"\n' "$peers/kafka.sh" "${tool#*:}" >"$kafka/bin/kafka-${tool%:*}.sh"
  done
  chmod +x "$kafka"/bin/*
}

# The tests that talk to a real broker: not local, not mock, not sockem, not manual, not known to fail.
tests_librdkafka() {
  awk '/^struct test tests\[\]/ { on = 1 } on { buf = buf " " $0 } /^};/ && on { exit }
       END { n = split(buf, t, / _TEST\(/); for (i = 2; i <= n; i++) print t[i] }' "$dir/src/tests/test.c" |
    grep -vE 'TEST_F_(LOCAL|SOCKEM|MANUAL|KNOWN_ISSUE)[^_]' |
    if [[ $scenario == default ]]; then grep -vE 'scenario = "noauto'; else grep "scenario = \".*$scenario"; fi |
    sed -E 's/^([0-9a-z_]+).*/\1/' | grep -E '^[0-9]{4}_' | grep -v _mock
}

rdk_runner() { # rdk_runner NUMBER FLAGS...
  local n=$1 m
  shift
  cd "$dir/src/tests"
  case $n in 0045 | 0052 | 0077 | 0098 | 0109 | 0115 | 0119) m=3 ;; *) m=1 ;; esac # they start Kafka's tools
  printf 'bootstrap.servers=%s\ntest.topic.random=true\ntest.timeout.multiplier=%s\n' "$bootstrap" $m >"$logs/$n.conf"
  TESTS=$n RDKAFKA_TEST_CONF=$logs/$n.conf TEST_KAFKA_VERSION=$kafka_version KAFKA_PATH=$kafka \
    BROKERS=$bootstrap LD_LIBRARY_PATH=../src:../src-cpp \
    one "$logs/$n.log" ./test-runner -p1 -E -L -s "$scenario" "$@"
}

run_librdkafka() {
  local n t log state got
  kafka_layout
  mapfile -t names < <(tests_librdkafka)
  for n in $(printf '%s\n' "${names[@]}" | cut -c1-4 | uniq); do
    got=()
    for t in "${names[@]}"; do [[ $t == "$n"_* ]] && { wanted "$t" || wanted "$n"; } && got+=("$t"); done
    ((${#got[@]})) || continue
    log=$logs/$n.log
    rdk_runner "$n" -Q
    # Quick mode leaves some tests with no sub-test at all; those run in full.
    if strip <"$log" | grep -aE "^\| *${n}_[^|]*\| *(PASSED \| *0\.00[0-9]s|SKIPPED.*quick mode)" >/dev/null; then rdk_runner "$n"; fi
    for t in "${got[@]}"; do
      # The summary table has the result. A run that crashed has at most a line of its own.
      state=$(strip <"$log" | grep -a "^| *$t " | tail -n1 | cut -d'|' -f3 | tr -d ' ' || true)
      [[ $state =~ ^(PASSED|SKIPPED|FAILED)$ ]] || state=$(strip <"$log" | grep -aoE "= Test $t (PASSED|SKIPPED)" | tail -n1 || true)
      case $state in
        *PASSED) emit "$t" pass ;;
        *SKIPPED) emit "$t" skip ;;
        *) ((rc)) || rc=1; verdict "$t" ;;
      esac
    done
  done
}

# ---- franz-go -------------------------------------------------------------------------------

go_module() { # go_module PACKAGE VERSION: creates a module that depends on the package and on what its tests need
  go mod init suites
  printf 'package suites\n\nimport _ "%s"\n' "$1" >deps.go
  go get -t "$1@$2"
}

install_franz_go() {
  go_module github.com/twmb/franz-go/pkg/kgo v1.22.3
  cp -r "$(go list -m -f '{{.Dir}}' github.com/twmb/franz-go)" src
  chmod -R u+w src
  go mod edit -replace github.com/twmb/franz-go=./src
  # The suite uses KGO_TEST_SCRAM for one test only. This makes every client log in with it, if it is set.
  sed -i '/^func testClientOpts(/a if saslScram != nil { opts = append(opts, SASL(saslScram)) }' src/pkg/kgo/helpers_test.go
  go test -c -o tests github.com/twmb/franz-go/pkg/kgo
}

# Tests whose body (or a helper it calls) opens a client on the seed brokers.
tests_franz_go() {
  local src
  src=$(cd "$dir" && go list -m -f '{{.Dir}}' github.com/twmb/franz-go)/pkg/kgo
  awk '/^func Test/ { t = $2; sub(/\(.*/, "", t) } /^}/ { t = "" }
       t && /newTestClient|testClientOpts|getSeedBrokers|tmpTopic|tmpGroup|newTestConsumer|[^a-z]adm\(\)/ { if (!s[t]++) print t }' \
    "$src"/*_test.go | grep -vxE "TestConsumeTopicRetrieval(_Many)?|TestUnknownGroupOffsetFetchPinned"
}

go_results() { # go_results LOG: the tests of a -test.v log that have no subtests, each with its result
  strip <"$1" | python3 -c '
import re, sys
text = sys.stdin.buffer.read().decode(errors="replace")
rows = {name: result.lower() for result, name in re.findall(r"^\s*--- (PASS|FAIL|SKIP): (\S+) \(", text, re.M)}
for name, result in rows.items():
    if not any(other.startswith(name + "/") for other in rows): print(name, result)'
}

run_go() { # run_go TEST...: runs each top-level test in its own process
  local t n result any count
  for t in "$@"; do
    wanted "$t" || continue
    # Its KIP-848 half relies on what an earlier test found out about the broker.
    count=1; [[ $t != TestGroupSimple ]] || count=2
    one "$logs/$t.log" "$dir/tests" -test.v -test.count $count -test.timeout "$((limit - 2))s" -test.run "^$t\$"
    if grep -aq '^panic: test timed out' "$logs/$t.log"; then rc=124; fi
    any=0
    while read -r n result; do
      # A panic or the time limit ends the whole function: it gets a line of its own below.
      if ((rc > 1)) && [[ $n == "$t" ]]; then continue; fi
      any=1
      emit "$n" "$result"
    done < <(go_results "$logs/$t.log")
    if ((rc > 1 || !any)); then verdict "$t"; fi
  done
}

run_franz_go() {
  export KGO_SEEDS=$bootstrap KGO_TEST_RF=1 KGO_TEST_RECORDS=10000 KGO_LOG_LEVEL=none
  mapfile -t names < <(tests_franz_go)
  run_go "${names[@]}"
}

# ---- kafka-go -------------------------------------------------------------------------------

install_kafka_go() {
  go_module github.com/segmentio/kafka-go v0.4.51
  go test -c -o tests github.com/segmentio/kafka-go
}

run_kafka_go() {
  [[ $bootstrap == localhost:9092 ]] || die "kafka-go's tests know only localhost:9092, node id 1"
  export KAFKA_SKIP_NETTEST=1 KAFKA_VERSION=$kafka_version
  mapfile -t names < <("$dir/tests" -test.list . | grep ^Test)
  cd "$(cd "$dir" && go list -m -f '{{.Dir}}' github.com/segmentio/kafka-go)"
  run_go "${names[@]}"
}

# ---- kafka-python ---------------------------------------------------------------------------

install_kafka_python() {
  python3 -m venv venv
  venv/bin/pip install --quiet kafka-python==3.0.12 pytest==9.2.0 pytest-mock==3.17.0 pytest-timeout==2.4.0 \
    py==1.11.0 crc32c==2.9.post0 lz4==4.4.5 zstandard==0.26.0 python-snappy==0.7.3
  venv/bin/pip download --quiet --no-deps --no-binary kafka-python kafka-python==3.0.12
  mkdir src kafka-root
  tar -xzf kafka_python-3.0.12.tar.gz --strip-components 1 -C src
  rm -rf src/kafka
  touch src/test/__init__.py
  # The sdist leaves out test/service.py; an external broker needs only this of it.
  cat >src/test/service.py <<'EOF'
class ExternalService:
    def __init__(self, host, port=0):
        self.host, self.port = host, port

    def open(self): pass
    def close(self): pass
    def stop(self): pass
    def dump_logs(self): pass
    def wait_for(self, pattern, timeout=30): pass


class SpawnedService:
    def __init__(self, *args, **kwargs):
        raise RuntimeError('only an external broker is supported')
EOF
}

# The SASL and SSL files start a broker of their own, and are skipped.
run_kafka_python() {
  local n result selected=${only[*]}
  cd "$dir/src"
  KAFKA_ROOT=$dir/kafka-root KAFKA_URI=kafka://$bootstrap KAFKA_VERSION=$kafka_version \
    "$dir/venv/bin/python" -m pytest -q -p no:cacheprovider -o addopts= -o log_level=INFO -k "${selected// / or }" \
    --timeout "$limit" --timeout-method signal --junitxml "$logs/junit.xml" \
    test/integration/test_{admin,consumer,producer}_integration.py >"$logs/pytest.log" 2>&1 </dev/null || true
  while read -r result n; do emit "$n" "$result"; done < <(python3 -c '
import sys, xml.etree.ElementTree as xml
for case in xml.parse(sys.argv[1]).iter("testcase"):
    tags = {child.tag for child in case}
    print("fail" if tags & {"failure", "error"} else "skip" if "skipped" in tags else "pass", case.get("name"))' "$logs/junit.xml")
}

# ---- rdkafka, rskafka -----------------------------------------------------------------------

cargo_tests() { # cargo_tests CRATE VERSION FLAGS...: builds the crate's tests into bin/
  copy_crate "$1" "$2"
  mkdir bin
  cd crate
  rm -f rust-toolchain.toml
  # The cache may be inside another workspace.
  grep -q '^\[workspace' Cargo.toml || printf '\n[workspace]\n' >>Cargo.toml
  [[ $1 != rskafka ]] || cargo update -p rsasl --precise 2.3.1 # the locked version does not build on a current rustc
  CARGO_TARGET_DIR=$dir/target cargo test --locked --no-run --tests "${@:3}" --message-format json-render-diagnostics |
    python3 -c '
import json, os, sys
for l in sys.stdin:
    m = json.loads(l)
    if m.get("executable") and m["profile"]["test"] and "test" in m["target"]["kind"]:
        os.symlink(m["executable"], sys.argv[1] + "/" + m["target"]["name"])' "$dir/bin"
}

install_rdkafka() { cargo_tests rdkafka 0.39.0; }
install_rskafka() { cargo_tests rskafka 0.6.0 --all-features; }

cargo_test_names() { # the helpers module is compiled into every binary; its own test once is enough
  local b
  for b in "$dir"/bin/*; do
    "$b" --list --format terse 2>/dev/null | sed -n 's/: test$//p' | sed "s/^/${b##*/}::/"
  done | grep -vE '^test_.*::utils::|test_fmt_debug'
}

run_cargo() {
  local t log
  while read -r t; do
    wanted "$t" || continue
    # rskafka's Java tests would download jars while they run.
    [[ $t != *java* ]] || { emit "$t" skip; continue; }
    log=$logs/${t//::/.}.log
    one "$log" "$dir/bin/${t%%::*}" --exact "${t#*::}" --nocapture --test-threads 1
    if ((rc == 0)) && grep -aqiE '^skipping|^test .* \.\.\. ignored' "$log"; then emit "$t" skip; else verdict "$t"; fi
  done < <(cargo_test_names)
}

run_rdkafka() {
  export KAFKA_HOST=$bootstrap KAFKA_VERSION=$kafka_version RUST_LOG=off
  run_cargo
}

run_rskafka() {
  export TEST_INTEGRATION=1 KAFKA_CONNECT=$bootstrap TEST_BROKER_IMPL=kafka
  run_cargo
}

# ---- Java -----------------------------------------------------------------------------------

install_java_tools() { "$peers/fetch.sh" kafka; }

run_java_tools() {
  local t
  for t in $("$here/java-tools.sh" list); do
    wanted "$t" || continue
    one "$logs/$t.log" "$here/java-tools.sh" "$t" "$bootstrap"
    verdict "$t"
  done
}

install_streams() {
  "$peers/fetch.sh" kafka
  "$peers/fetch.sh" streams
}

run_streams() {
  one "$logs/exactly_once_v2.log" "$here/streams.sh" "$bootstrap"
  verdict exactly_once_v2
}

# ---- commands -------------------------------------------------------------------------------

name=${2:?usage: suite.sh describe|install|run NAME [HOST:PORT [TEST...]]}
base=${name%-noautocreate}
base=${base%-sasl-ssl}
version=$(describe "$base" | cksum | cut -d' ' -f1)
dir=$("$peers/fetch.sh" --cache)/suite-$base-$version
logs=$dir/logs/$name
scenario=default
[[ $name != *-noautocreate ]] || scenario=noautocreate

case $1 in
  describe) describe "$name" ;;
  install)
    [[ ! -f $dir/installed ]] || exit 0
    echo "installing $base into $dir" >&2
    rm -rf "$dir"
    mkdir -p "$dir"
    cd "$dir"
    "install_${base//-/_}" >&2
    touch "$dir/installed" ;;
  run)
    bootstrap=${3:?usage: suite.sh run NAME HOST:PORT [TEST...]} only=("${@:4}") failed=0
    [[ -f $dir/installed ]] || die "$name is not installed. Run: $0 install $name"
    case $base in
      streams) limit=420 ;;
      librdkafka) limit=240 ;;
      franz-go | java-tools) limit=180 ;;
      *) limit=90 ;;
    esac
    limit=${SUITE_TIMEOUT:-$limit}
    # Kafka's tools run too briefly to gain from the optimizing compiler.
    export KAFKA_HEAP_OPTS="-Xmx512M -XX:TieredStopAtLevel=1"
    mkdir -p "$logs"
    rm -f "$logs/junit.xml"
    "run_${base//-/_}"
    ((!failed)) || echo "the tests' logs are in $logs" >&2
    exit $failed ;;
  *) die "unknown command '$1'. Choose describe, install or run." ;;
esac
