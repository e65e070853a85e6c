import io.debezium.embedded.Connect;
import io.debezium.engine.ChangeEvent;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.RecordChangeEvent;
import io.debezium.engine.format.ChangeEventFormat;
import io.debezium.engine.format.Json;
import io.debezium.engine.format.KeyValueHeaderChangeEventFormat;
import io.debezium.engine.format.SimpleString;
import java.io.IOException;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.function.Function;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.header.internals.RecordHeaders;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.connect.json.JsonConverter;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.storage.Converter;
import org.apache.kafka.connect.storage.SimpleHeaderConverter;
import org.apache.kafka.connect.storage.StringConverter;

/**
 * Debezium's embedded engine, publishing public.outbox through the Outbox Event Router.
 *
 * <p>Like Debezium Server's Kafka sink, it sends a whole batch, waits for every acknowledgement and then finishes the
 * batch. {@code --sink kafka}, the default, uses the engine's own formats. {@code --sink connect} writes the bytes that
 * a Kafka Connect worker would, with StringConverter or, given {@code --value-converter json}, JsonConverter for values.
 * {@code --set} passes any engine, connector or {@code transforms.outbox.*} property, and with the prefix
 * {@code producer.} a producer property. All others keep their defaults.
 */
public final class OutboxEngine {
    public static void main(String[] arguments) {
        var options = new HashMap<>(Map.of("--publication", "pillion_outbox", "--sink", "kafka", "--value-converter", "string"));
        var overrides = new Properties();
        for (int at = 0; at + 1 < arguments.length; at += 2) {
            if (arguments[at].equals("--set")) {
                String[] pair = arguments[at + 1].split("=", 2);
                overrides.put(pair[0], pair[1]);
            } else {
                options.put(arguments[at], arguments[at + 1]);
            }
        }
        for (String name : List.of("--pg", "--bootstrap", "--slot", "--offsets")) {
            if (!options.containsKey(name)) {
                System.err.println(name + " is required");
                System.exit(2);
            }
        }
        Properties properties = properties(options);
        properties.putAll(overrides);
        var producerConfig = new HashMap<String, Object>(
            Map.of("bootstrap.servers", options.get("--bootstrap"), "acks", "all", "enable.idempotence", "true"));
        overrides.stringPropertyNames().stream().filter(name -> name.startsWith("producer."))
            .forEach(name -> producerConfig.put(name.substring("producer.".length()), overrides.get(name)));
        var producer = new KafkaProducer<>(producerConfig, new ByteArraySerializer(), new ByteArraySerializer());

        // notifying() reads the properties, so using() must come first.
        DebeziumEngine.Builder<?> builder = options.get("--sink").equals("connect")
            ? DebeziumEngine.create(ChangeEventFormat.of(Connect.class)).using(properties)
                .notifying(sink(producer, connectFormat(options.get("--value-converter").equals("json"))))
            : DebeziumEngine.create(KeyValueHeaderChangeEventFormat.of(SimpleString.class, SimpleString.class, Json.class))
                .using(properties).notifying(sink(producer, OutboxEngine::engineFormat));
        var exitCode = new CompletableFuture<Integer>();
        DebeziumEngine<?> engine = builder.using((succeeded, message, error) -> {
            if (!succeeded) {
                System.err.println("Debezium failed: " + message + ": " + error);
            }
            exitCode.complete(succeeded ? 0 : 3);
        }).build();
        // Closing the engine writes its offsets.
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            try {
                engine.close();
            } catch (IOException | IllegalStateException error) {
                System.err.println(error);
            }
        }));
        new Thread(engine, "engine").start();
        System.exit(exitCode.join());
    }

    private static Properties properties(Map<String, String> options) {
        URI postgres = URI.create(options.get("--pg"));
        String[] user = (postgres.getUserInfo() == null ? "postgres" : postgres.getUserInfo()).split(":", 2);
        var properties = new Properties();
        properties.put("name", "outbox");
        properties.put("connector.class", "io.debezium.connector.postgresql.PostgresConnector");
        properties.put("plugin.name", "pgoutput");
        properties.put("topic.prefix", "outbox");
        properties.put("database.hostname", postgres.getHost());
        properties.put("database.port", String.valueOf(postgres.getPort() < 0 ? 5432 : postgres.getPort()));
        properties.put("database.user", user[0]);
        properties.put("database.password", user.length > 1 ? user[1] : "");
        properties.put("database.dbname", postgres.getPath().substring(1));
        properties.put("table.include.list", "public.outbox");
        properties.put("publication.name", options.get("--publication"));
        properties.put("publication.autocreate.mode", "disabled");
        properties.put("slot.name", options.get("--slot"));
        properties.put("snapshot.mode", "no_data");
        properties.put("tombstones.on.delete", "false");
        properties.put("offset.storage", "org.apache.kafka.connect.storage.FileOffsetBackingStore");
        properties.put("offset.storage.file.filename", options.get("--offsets"));
        properties.put("transforms", "outbox");
        properties.put("transforms.outbox.type", "io.debezium.transforms.outbox.EventRouter");
        return properties;
    }

    private static <E> DebeziumEngine.ChangeConsumer<E> sink(
            KafkaProducer<byte[], byte[]> producer, Function<E, ProducerRecord<byte[], byte[]>> format) {
        return (events, committer) -> {
            var acknowledgements = new ArrayList<Future<?>>(events.size());
            for (E event : events) {
                acknowledgements.add(producer.send(format.apply(event)));
                committer.markProcessed(event);
            }
            for (Future<?> acknowledgement : acknowledgements) {
                try {
                    acknowledgement.get();
                } catch (ExecutionException error) {
                    throw new IllegalStateException("the broker did not accept a record", error.getCause());
                }
            }
            committer.markBatchFinished();
        };
    }

    private static ProducerRecord<byte[], byte[]> engineFormat(ChangeEvent<String, String> event) {
        var headers = new RecordHeaders();
        event.headers().forEach(header -> headers.add(header.getKey(), bytes(header.getValue())));
        return new ProducerRecord<>(event.destination(), event.partition(), bytes(event.key()), bytes(event.value()), headers);
    }

    private static Function<RecordChangeEvent<SourceRecord>, ProducerRecord<byte[], byte[]>> connectFormat(boolean json) {
        var keys = new StringConverter();
        Converter values = json ? new JsonConverter() : new StringConverter();
        values.configure(Map.of("schemas.enable", "false"), false);
        var headerValues = new SimpleHeaderConverter();
        return event -> {
            SourceRecord record = event.record();
            String topic = record.topic();
            var headers = new RecordHeaders();
            record.headers().forEach(header ->
                headers.add(header.key(), headerValues.fromConnectHeader(topic, header.key(), header.schema(), header.value())));
            return new ProducerRecord<>(topic, record.kafkaPartition(), record.timestamp(),
                keys.fromConnectData(topic, record.keySchema(), record.key()),
                values.fromConnectData(topic, record.valueSchema(), record.value()), headers);
        };
    }

    private static byte[] bytes(Object value) {
        return value == null ? null : value.toString().getBytes(StandardCharsets.UTF_8);
    }
}
