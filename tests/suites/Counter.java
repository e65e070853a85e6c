import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.Producer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.processor.internals.DefaultKafkaClientSupplier;
import org.apache.kafka.streams.state.Stores;

/** Counts the records of each key exactly once: {@code Counter BOOTSTRAP FOLDER}. It commits nothing while FOLDER/hold exists. */
public final class Counter {
    public static void main(String[] arguments) {
        var settings = new Properties();
        settings.put("application.id", "counter");
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("state.dir", arguments[1] + "/state");
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        settings.put("statestore.cache.max.bytes", 0);
        // A held instance leaves its group long before its transaction times out.
        settings.put("max.poll.interval.ms", 10_000);
        settings.put("heartbeat.interval.ms", 500);
        settings.put("producer.transaction.timeout.ms", 600_000);

        var builder = new StreamsBuilder();
        builder.<String, String>stream("input")
                .groupByKey()
                .count(Materialized.as(Stores.inMemoryKeyValueStore("counts")))
                .toStream()
                .mapValues(count -> count.toString())
                .to("output");
        var streams = new KafkaStreams(builder.build(), settings, new HoldingClients(Path.of(arguments[1], "hold")));
        streams.setStateListener((state, previous) -> System.out.println("state " + state));
        streams.start();
    }

    private static final class HoldingClients extends DefaultKafkaClientSupplier {
        private final Path hold;

        HoldingClients(Path hold) {
            this.hold = hold;
        }

        @Override
        public Producer<byte[], byte[]> getProducer(Map<String, Object> settings) {
            return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer()) {
                @Override
                public void commitTransaction() {
                    if (Files.exists(hold)) {
                        System.out.println("holding a commit");
                    }
                    while (Files.exists(hold)) {
                        LockSupport.parkNanos(20_000_000);
                    }
                    super.commitTransaction();
                }
            };
        }
    }
}
