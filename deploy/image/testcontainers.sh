#!/bin/bash
# Stands in for the Kafka scripts that Testcontainers' modules call. The Dockerfile links each of their names to this file.
set -euo pipefail

case ${0##*/} in
run)
  /etc/confluent/docker/configure
  exec /etc/confluent/docker/launch
  ;;
launch)
  # pillion prints its address when it is ready. Each module waits for one of these lines of Kafka's log.
  exec pillion broker > >(
    read -r _ && printf 'pillion is ready: %s\n' \
      'Transitioning from RECOVERY to RUNNING' 'Kafka Server started' '[KafkaServer id=1] started'
  )
  ;;
kafka-storage)
  # pillion formats its data directory itself.
  if [[ $* == *--add-scram* ]]; then
    echo "error: this image cannot add SCRAM users with kafka-storage. Use a listener without SCRAM." >&2
    exit 1
  fi
  ;;
zookeeper-server-start)
  # pillion needs no ZooKeeper, but the Node.js module waits until its port accepts connections.
  exec perl -MIO::Socket::INET -e '$port = IO::Socket::INET->new(LocalPort => 2181, Listen => 16, ReuseAddr => 1) or die $!;
    1 while $port->accept'
  ;;
esac
