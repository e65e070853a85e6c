#!/usr/bin/env bash
# Kafka's own Java clients against one broker: java-tools.sh list | TEST HOST:PORT
set -euo pipefail

n=20000
id=$$-$RANDOM
topic=jt-$id
kafka=$(dirname "${BASH_SOURCE[0]}")/../peers/kafka.sh

tool() { "$kafka" "org.apache.kafka.tools.$1" "${@:2}"; }
create() { tool TopicCommand --bootstrap-server "$boot" --create --topic "$topic" --partitions "${1:-4}" --replication-factor 1; }
fill() { tool VerifiableProducer --bootstrap-server "$boot" --topic "$topic" --max-messages "$1" >"$tmp/produced"; }
same() { [[ $1 == "$2" ]] || { echo "mismatch: $3: $1, not $2"; exit 1; }; }
total() { # the end offsets of a topic, added up
  tool GetOffsetShell --bootstrap-server "$boot" --topic "$topic" | awk -F: '{ s += $3 } END { print s + 0 }'
}
consumed() { # the number of records that a verifiable consumer reported
  python3 -c 'import json, sys
events = (json.loads(line) for line in sys.stdin if line.startswith("{"))
print(sum(event["count"] for event in events if event["name"] == "records_consumed"))' <"$tmp/consumed"
}

t_api_versions() { tool BrokerApiVersionsCommand --bootstrap-server "$boot"; }

t_client_compatibility() {
  tool TopicCommand --bootstrap-server "$boot" --delete --if-exists --topic newtopic # the one name it creates
  tool ClientCompatibilityTest --bootstrap-server "$boot" --topic "$topic" --num-cluster-nodes "${SUITE_BROKERS:-1}" \
    --offsets-for-times-supported true --cluster-id-supported true --expect-record-too-large-exception false \
    --create-topics-supported true --describe-acls-supported true --describe-configs-supported true \
    --idempotent-producer-supported true
}

t_topics() {
  create 3
  tool TopicCommand --bootstrap-server "$boot" --alter --topic "$topic" --partitions 6
  same "$(tool TopicCommand --bootstrap-server "$boot" --describe --topic "$topic" | grep -c 'Partition: ')" 6 partitions
  tool TopicCommand --bootstrap-server "$boot" --delete --topic "$topic"
  ! tool TopicCommand --bootstrap-server "$boot" --list | grep -x "$topic" >/dev/null
}

t_configs() {
  create
  tool ConfigCommand --bootstrap-server "$boot" --alter --entity-type topics --entity-name "$topic" --add-config retention.ms=12345
  tool ConfigCommand --bootstrap-server "$boot" --describe --entity-type topics --entity-name "$topic" | grep retention.ms=12345 >/dev/null
}

t_delete_records() {
  create 1
  fill 1000
  printf '{"version":1,"partitions":[{"topic":"%s","partition":0,"offset":600}]}' "$topic" >"$tmp/o.json"
  tool DeleteRecordsCommand --bootstrap-server "$boot" --offset-json-file "$tmp/o.json"
  same "$(tool GetOffsetShell --bootstrap-server "$boot" --topic "$topic" --time earliest)" "$topic:0:600" 'log start'
}

t_verifiable_producer() {
  create
  fill $n
  same "$(grep -c producer_send_success "$tmp/produced")" $n acknowledged
  same "$(total)" $n 'end offsets'
}

# Reads everything through a group, then checks the committed offsets.
group_reads() {
  create
  fill $n
  tool VerifiableConsumer --bootstrap-server "$boot" --topic "$topic" --group-id "g-$id" --reset-policy earliest \
    --max-messages $n --enable-autocommit "$@" >"$tmp/consumed"
  same "$(consumed)" $n consumed
  tool consumer.group.ConsumerGroupCommand --bootstrap-server "$boot" --describe --group "g-$id" --offsets
}

t_consumer_classic() { group_reads --group-protocol classic; }
t_consumer_kip848() { group_reads --group-protocol consumer; }

t_share_consumer() {
  create
  tool ConfigCommand --bootstrap-server "$boot" --alter --entity-type groups --entity-name "s-$id" --add-config share.auto.offset.reset=earliest
  fill $n
  tool VerifiableShareConsumer --bootstrap-server "$boot" --topic "$topic" --group-id "s-$id" \
    --max-messages $n --acknowledgement-mode auto >"$tmp/consumed"
  (($(consumed) >= n))
}

# Copies one topic to another inside transactions; the copy read committed must be whole.
t_transactional_copier() {
  local src=$topic dst=$topic-copy
  create 1
  topic=$dst create 1
  topic=$src
  fill $n
  tool TransactionalMessageCopier --broker-list "$boot" --input-topic "$src" --input-partition 0 \
    --output-topic "$dst" --transactional-id "t-$id" --consumer-group "c-$id" --transaction-size 500 --max-messages $n
  same "$(tool consumer.ConsoleConsumer --bootstrap-server "$boot" --topic "$dst" --from-beginning --max-messages $n --timeout-ms 20000 \
    --command-property isolation.level=read_committed | wc -l)" $n copied
}

t_compressed() {
  create
  local c
  for c in none gzip snappy lz4 zstd; do
    tool ProducerPerformance --topic "$topic" --num-records 5000 --record-size 200 --throughput -1 \
      --bootstrap-server "$boot" --command-property compression.type=$c
  done
  same "$(total)" 25000 'end offsets'
  same "$(tool consumer.ConsoleConsumer --bootstrap-server "$boot" --topic "$topic" --from-beginning --max-messages 25000 \
    --timeout-ms 20000 | wc -l)" 25000 read
}

t_group_reset() {
  group_reads --group-protocol classic
  tool consumer.group.ConsumerGroupCommand --bootstrap-server "$boot" --group "g-$id" --topic "$topic" --reset-offsets --to-earliest --execute
  tool consumer.group.ConsumerGroupCommand --bootstrap-server "$boot" --delete --group "g-$id"
}

case $1 in
  list) declare -F | sed -n 's/^declare -f t_//p' ;;
  *)
    boot=$2 tmp=$(mktemp -d)
    trap 'rm -rf "$tmp"' EXIT
    "t_$1" ;;
esac
