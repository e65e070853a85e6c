import java.io.FileOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Semaphore;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java clients. clients.py describes the arguments and what each client does. */
public class Clients {
    static final List<String> TOPICS = List.of("source", "copies", "outbox.event.order", "outbox.event.payment");
    static final int PARTITIONS = 3;
    static final String VALUE = "x".repeat(100);
    static final Map<String, Object> COMMON = new HashMap<>();
    static Path folder;
    static FileOutputStream history;
    static int backoffMs;

    final String name;
    int numbers, transactions;

    Clients(String role) {
        name = "java-" + role;
    }

    public static void main(String[] arguments) throws IOException {
        folder = Path.of(arguments[1]);
        history = new FileOutputStream(folder.resolve("history").toFile(), true);
        backoffMs = Integer.parseInt(arguments[3]);
        COMMON.putAll(Map.of("bootstrap.servers", arguments[0], "request.timeout.ms", arguments[2],
            "metadata.max.age.ms", arguments[2], "retry.backoff.ms", backoffMs, "retry.backoff.max.ms", 4 * backoffMs,
            "reconnect.backoff.ms", backoffMs, "reconnect.backoff.max.ms", 4 * backoffMs));
        for (String role : List.of("producer", "copier", "classic", "consumer")) {
            new Thread(() -> new Clients(role).run(role)).start();
        }
    }

    void run(String role) {
        try {
            switch (role) {
                case "producer" -> produce();
                case "copier" -> copy();
                default -> read(role);
            }
        } catch (Exception error) {
            log("failed", error);
            error.printStackTrace();
        }
    }

    void produce() throws InterruptedException {
        var window = new Semaphore(100);
        int forever = Integer.MAX_VALUE;
        try (var producer = producer(Map.of("delivery.timeout.ms", forever, "max.block.ms", forever))) {
            while (!Files.exists(folder.resolve("drain"))) {
                for (int sent = 0; sent < 2 && window.tryAcquire(); sent++, numbers++) {
                    String key = name + ":" + numbers;
                    producer.send(new ProducerRecord<>("source", numbers % PARTITIONS, key, VALUE), (record, error) -> {
                        window.release();
                        if (error == null) {
                            log("ack", "source", record.partition(), record.offset(), key);
                        } else {
                            log("failed", key, error);
                        }
                    });
                }
                Thread.sleep(100);
            }
        }
        log("done");
    }

    void copy() throws InterruptedException {
        var consumer = consumer(Map.of("max.poll.records", 200));
        while (true) {
            var producer = producer(Map.of("transactional.id", name));
            try {
                copyUntilAbandoning(consumer, producer);
            } catch (KafkaException | IllegalStateException error) {
                log("error", error, error.getCause());
                if (isCorrupt(error)) {
                    consumer.close();
                    consumer = consumer(Map.of("max.poll.records", 200));
                }
                Thread.sleep(backoffMs);
            } finally {
                producer.close(Duration.ZERO);
            }
        }
    }

    void copyUntilAbandoning(KafkaConsumer<String, String> consumer, KafkaProducer<String, String> producer)
            throws InterruptedException {
        producer.initTransactions();
        rewind(consumer);
        while (true) {
            var records = consumer.poll(Duration.ofMillis(100));
            if (records.isEmpty()) {
                continue;
            }
            int transaction = ++transactions;
            log("begin", transaction, records.count());
            producer.beginTransaction();
            var ends = new HashMap<TopicPartition, OffsetAndMetadata>();
            for (var record : records) {
                String source = record.partition() + ":" + record.offset();
                String key = name + ":" + numbers++ + ":" + transaction + ":" + source;
                producer.send(new ProducerRecord<>("copies", (int) record.offset() % PARTITIONS, key, VALUE));
                ends.put(new TopicPartition("source", record.partition()), new OffsetAndMetadata(record.offset() + 1));
            }
            producer.sendOffsetsToTransaction(ends, consumer.groupMetadata());
            producer.flush();
            // Faults should find transactions open.
            Thread.sleep(50);
            if (transaction % 23 == 0) {
                return;
            }
            if (transaction % 5 == 2) {
                producer.abortTransaction();
                log("aborted", transaction);
                rewind(consumer);
                continue;
            }
            log("commit", transaction);
            producer.commitTransaction();
            log("committed", transaction);
            logOffsets("offset", ends);
        }
    }

    void rewind(KafkaConsumer<String, String> consumer) {
        Set<TopicPartition> partitions = IntStream.range(0, PARTITIONS)
            .mapToObj(index -> new TopicPartition("source", index)).collect(Collectors.toSet());
        consumer.assign(partitions);
        var offsets = consumer.committed(partitions);
        logOffsets("fetched", offsets);
        partitions.forEach(one -> consumer.seek(one, offsets.get(one) == null ? 0 : offsets.get(one).offset()));
    }

    /** The consumer keeps a corrupt batch, and would throw this again after the leader has healed. */
    static boolean isCorrupt(Exception error) {
        return String.valueOf(error.getMessage()).contains("seek past the record");
    }

    KafkaConsumer<String, String> subscribe(String protocol) {
        var consumer = consumer(protocol.equals("classic")
            ? Map.of("session.timeout.ms", 6000, "heartbeat.interval.ms", 500) : Map.of("group.protocol", protocol));
        consumer.subscribe(TOPICS, new ConsumerRebalanceListener() {
            public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                partitions.forEach(one -> log("assigned", one.topic(), one.partition()));
            }

            public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}
        });
        return consumer;
    }

    void read(String protocol) {
        var consumer = subscribe(protocol);
        var ends = new HashMap<TopicPartition, Long>();
        var uncommitted = new HashMap<TopicPartition, OffsetAndMetadata>();
        while (true) {
            try {
                for (long commitTime = System.nanoTime() + 200_000_000; System.nanoTime() < commitTime; ) {
                    for (var record : consumer.poll(Duration.ofMillis(100))) {
                        log("read", record.topic(), record.partition(), record.offset(), record.key());
                        var partition = new TopicPartition(record.topic(), record.partition());
                        long end = ends.merge(partition, record.offset() + 1, Math::max);
                        uncommitted.put(partition, new OffsetAndMetadata(end));
                    }
                }
                if (!uncommitted.isEmpty()) {
                    logOffsets("fetched", consumer.committed(Set.copyOf(uncommitted.keySet())));
                    consumer.commitSync(Map.copyOf(uncommitted));
                    logOffsets("offset", uncommitted);
                    uncommitted.clear();
                }
            } catch (KafkaException error) {
                log("error", error);
                if (isCorrupt(error)) {
                    consumer.close();
                    consumer = subscribe(protocol);
                }
            }
        }
    }

    KafkaProducer<String, String> producer(Map<String, Object> own) {
        var settings = settings(Map.of("enable.idempotence", true, "acks", "all"), own);
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    KafkaConsumer<String, String> consumer(Map<String, Object> own) {
        var settings = settings(Map.of("group.id", name, "isolation.level", "read_committed",
            "enable.auto.commit", false, "auto.offset.reset", "earliest", "fetch.min.bytes", 10_000,
            "fetch.max.wait.ms", 100), own);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    Map<String, Object> settings(Map<String, Object> ofKind, Map<String, Object> own) {
        var settings = new HashMap<>(COMMON);
        settings.put("client.id", name);
        settings.putAll(ofKind);
        settings.putAll(own);
        return settings;
    }

    void logOffsets(String kind, Map<TopicPartition, OffsetAndMetadata> offsets) {
        offsets.forEach((one, end) -> log(kind, one.topic(), one.partition(), end == null ? -1 : end.offset()));
    }

    /** One write per line, so that the lines of several processes do not mix. */
    void log(Object... words) {
        String line = Stream.of(words).map(String::valueOf).collect(Collectors.joining(" ")).replace('\n', ' ');
        try {
            history.write((Instant.now() + " " + name + " " + line + "\n").getBytes());
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
